"""Every reason to refuse a switchover or failover, in the order in which Patroni checks them too. Pure.

`text` and `status` are those of the REST API; `hint` says more, in whole sentences. Nothing here asks a member: the caller
gives what the members answered.

There are three rounds of checks: those for any request, those for an immediate one, and then a trial election among the
members. A scheduled request gets only the first round until it is due. `/sync` is the DCS key that lists the synchronous
standbys.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

from pgctl.model.failover import (
    election,
    hazards,
    leader_contact,
    request_conflicts,
    sites,
    sync_candidate,
    sync_eligibility,
    ways_out,
)
from pgctl.model.failover.election import Assume, Election, Reason
from pgctl.model.members.member import Member, State, Tags
from pgctl.model.reports import agent_links
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import show_list

_NOT_UP = (State.STOPPED, State.STARTING, State.CRASHED, State.START_FAILED, Phase.DOWN)
"""A member reports one of these states. An agent's own status has the phase of its server instead."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why a request is refused: the status and text that the REST API answers, and a hint for people."""

    status: int
    text: str
    hint: str = ""
    own_text: str = ""
    """What pgctl's command line and status page show instead of `text`, which has Patroni's wording."""
    rests_on_answers: bool = False
    """The rejection follows from the state of the candidates, and not from the request alone."""


@dataclass(frozen=True, slots=True)
class _RequestFacts:
    """The request that is checked, together with all that the checks know about it."""

    cluster: Cluster
    request: FailoverRequest
    now: datetime
    is_failover: bool
    """Whether a failover was requested. A failover that names a leader is still judged as a switchover."""
    leader_runs_patroni: bool
    """Unlike pgctl, Patroni does not make the candidate of a switchover a synchronous standby."""

    @property
    def action(self) -> str:
        return "switchover" if self.request.switchover else "failover"

    @property
    def is_scheduled(self) -> bool:
        return self.request.scheduled_at is not None or bool(self.request.schedule_error)

    @property
    def needs_listed_candidate(self) -> bool:
        """Whether a switchover may promote only a member that `/sync` lists, as in synchronous mode without quorum."""
        settings = self.cluster.settings
        is_priority_mode = settings.synchronous and settings.synchronous_mode is SyncMode.ON
        # A leader that keeps no synchronous standbys has cleared the list: then any standby is as good as another.
        return is_priority_mode and self.cluster.sync.active

    @property
    def standbys_with_api(self) -> tuple[Member, ...]:
        """The members that have an API URL, except the leader."""
        leader = self.cluster.leader_name
        return tuple(member for member in self.cluster.members if member.name != leader and member.api_url)


def rejections(
    cluster: Cluster,
    request: FailoverRequest,
    *,
    now: datetime,
    statuses: Mapping[str, PeerStatus] | None = None,
    failover: bool | None = None,
    final: bool = False,
) -> tuple[Rejection, ...]:
    """Returns all reasons to refuse `request`, the most basic first.

    `now` has a time zone. `statuses` are the members' answers by name; if it is None, they were not asked and only the DCS
    counts. `failover` says whether a failover was requested; if it is None, a request without a leader is one.

    A leader waits a moment for a candidate that is catching up. With `final` no such wait is expected, and the candidate is
    judged as it is now.
    """
    leader = (statuses or {}).get(cluster.leader_name or "")
    leader_runs_patroni = leader is not None and leader.reachable and leader.patroni
    if request.scheduled_at is None and not failover:
        # A switchover to a site gets its candidate now. A scheduled one gets it when it is due.
        request = sites.with_candidate(cluster, request, statuses or {})
    if failover is None:
        failover = not request.switchover
    facts = _RequestFacts(cluster, request, now, is_failover=failover, leader_runs_patroni=leader_runs_patroni)
    if facts.is_scheduled:
        return tuple(_rejections_of_any_request(facts))
    basic_rejections = (
        *_rejections_of_any_request(facts),
        *_rejections_of_immediate_request(facts),
        *_rejections_of_stopped_leader(facts, leader),
        *_rejections_of_pause_without_dcs(facts, leader),
        *_rejections_of_former_primary(facts, statuses or {}),
        *(_rejections_of_unreachable_leader(facts, leader) if final else ()),
    )
    return basic_rejections or tuple(_rejections_by_trial_election(facts, statuses, final=final))


def rejections_when_due(cluster: Cluster, now: datetime, statuses: Mapping[str, PeerStatus] | None) -> tuple[Rejection, ...]:
    """Returns why the switchover that is scheduled for later would be refused if it were due now."""
    request = cluster.failover_request
    if request is None or request.scheduled_at is None or request.scheduled_at <= now:
        return ()
    return rejections(cluster, request._replace(scheduled_at=None), now=now, statuses=statuses)


def hazard_warnings(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> tuple[str, ...]:
    """Returns a warning for each member that the request could promote, and that has a hazard or may have one.

    A *hazard* makes a standby a bad primary although it has all WAL, as a missing library does.
    """
    trial_election = election.from_answers(cluster, statuses, request)
    members = election.candidates(cluster, statuses)
    names = (request.candidate,) if request.candidate else election.eligible(trial_election, members)
    warnings = []
    for member in members:
        if member.name not in names:
            continue
        if hazard := hazards.of_promotion(cluster, member, trial_election.leader) or hazards.why_unknown(member):
            warnings.append(f"{member.name} {hazard}")
    return tuple(warnings)


def _rejections_by_trial_election(
    facts: _RequestFacts, statuses: Mapping[str, PeerStatus] | None, *, final: bool
) -> Iterator[Rejection]:
    """Yields a rejection if no member could win the election that the request would cause.

    Unless the check is `final`, the blockers that the agents would wait out are ignored.
    """
    assume = Assume.NOTHING
    if statuses is None:
        # Only the members' keys are known. They may be outdated, so lag and a server that is down do not count.
        statuses = {member.name: election.stored_status(member) for member in facts.standbys_with_api}
        assume = Assume.RETURNS
    elif final and facts.request.switchover:
        statuses = _answers_that_leader_gets(facts.cluster, statuses)
    elif not facts.request.switchover and facts.cluster.leader is None:
        statuses = _answers_once_named(facts.request.candidate, statuses)
    elif final and not facts.request.switchover:
        statuses = _answers_for_failover_from_leader(facts.cluster, statuses)
    trial_election = election.from_answers(facts.cluster, statuses, facts.request)
    members = election.candidates(facts.cluster, statuses)
    if not facts.leader_runs_patroni:  # a leader that runs pgctl first makes its candidate synchronous
        trial_election = election.after_waiting(trial_election)
    if not final and trial_election.cluster.leader is None:
        # The request stays open until the members' promises to a leader in failsafe mode have ended.
        trial_election = trial_election._replace(promises_over=True)
    elif not final and assume is Assume.NOTHING and _shows_pgctl_agent(statuses):
        # Only pgctl waits for a candidate to catch up.
        assume = Assume.CATCHES_UP
    if not election.eligible(trial_election, members, assume):
        reasons = election.explain(trial_election, members, assume) or (f"{facts.request.candidate} is the leader already",)
        text = f"{facts.action} is not possible: no good candidates have been found"
        candidate = facts.request.candidate
        ways_around = _ways_around(trial_election, members, leader_waits=not facts.leader_runs_patroni)
        hint = " ".join(f"{sentence}." for sentence in (*reasons, *ways_around))
        own_text = f"{candidate} is not eligible" if candidate else "no standby is eligible"
        yield Rejection(412, text, hint, own_text, rests_on_answers=True)


def _ways_around(trial_election: Election, members: Collection[PeerStatus], *, leader_waits: bool) -> Iterator[str]:
    """Yields a sentence on the members that are eligible instead of the candidate, and one on how it can be promoted."""
    assert trial_election.request is not None
    open_election = trial_election._replace(request=trial_election.request._replace(candidate=None), made_synchronous=False)
    if others := election.eligible(open_election, members):
        yield f"{show_list(others)} {'is' if len(others) == 1 else 'are'} eligible"
    elif leader_waits and (name := _eligible_once_synchronous(trial_election, members)):
        yield f"Name {name} as the candidate, and it is made synchronous first"
    ways = (_way_to_promote(trial_election, member) for member in election.ranked(trial_election, members))
    if way := next(filter(None, ways), None):
        yield way


def _way_to_promote(trial_election: Election, member: PeerStatus) -> str | None:
    """Returns a sentence on how that member can still become the primary, unless its blocker says so itself."""
    cluster = trial_election.cluster
    name = member.name
    blocker = election.blocker(trial_election, member)
    if blocker is None or blocker.reason in (Reason.HAZARD, Reason.SLOT_NOT_READY, Reason.SLOT_NOT_COPIED):
        return None
    if blocker.reason is Reason.NOFAILOVER:
        return f"If {name} is to take over, first {ways_out.allow_promotion(cluster, name)}"
    may_catch_up = election.blocker(trial_election, member, Assume.CATCHES_UP) is None
    first_way = f"Try again when {name} streams and has caught up" if may_catch_up and cluster.leader else ""
    if election.blocker(trial_election._replace(request=FailoverRequest(None, name)), member) is None:
        return f"{first_way}. {_failover_hint(cluster, name)}".removeprefix(". ")
    return first_way or f"`{ways_out.command(cluster.scope, 'status')}` says what {name} needs"


def _failover_hint(cluster: Cluster, name: str) -> str:
    return f"`{ways_out.command(cluster.scope, 'failover', name)}` promotes it now, and may lose commits"


def _eligible_once_synchronous(trial_election: Election, members: Collection[PeerStatus]) -> str | None:
    """Returns a standby that is eligible only if the request names it, because the leader then makes it synchronous."""
    assert trial_election.request is not None
    for member in members:
        request = trial_election.request._replace(candidate=member.name)
        named_election = election.after_waiting(trial_election._replace(request=request))
        if named_election.made_synchronous and election.eligible(named_election, members):
            return member.name
    return None


def _shows_pgctl_agent(statuses: Mapping[str, PeerStatus]) -> bool:
    """Returns whether a status cannot be from Patroni, which queries its server for each answer and so is always `live`."""
    return not all(status.live for status in statuses.values())


def _answers_that_leader_gets(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> Mapping[str, PeerStatus]:
    """Marks the members that the leader cannot reach as unreachable, because it is the leader that decides a switchover."""
    answers = dict(statuses)
    for agent in agent_links.unreached_by(cluster.leader_name or "", cluster, statuses):
        answers[agent.name] = PeerStatus(
            agent.name, reachable=False, problem=f"the leader gets no answer from {agent.address}"
        )
    return answers


def _answers_for_failover_from_leader(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> Mapping[str, PeerStatus]:
    """Marks the members that the leader cannot reach, unless that is all of them: it then judges a candidate by its key.

    If the leader does not answer the caller, the members' own attempts to reach it show which connections work.
    """
    leader = cluster.leader_name or ""
    if leader in statuses and statuses[leader].answered:
        answers = _answers_that_leader_gets(cluster, statuses)
        return answers if any(answer.answered for name, answer in answers.items() if name != leader) else statuses
    reaching, cut_off = agent_links.split_by_contact(leader, cluster, statuses)
    problem = f"it has no connection to the leader, unlike {show_list(reaching)}"
    return {**statuses, **{name: PeerStatus(name, reachable=False, problem=problem) for name in cut_off if reaching}}


def _answers_once_named(candidate: str | None, statuses: Mapping[str, PeerStatus]) -> Mapping[str, PeerStatus]:
    """Lets the candidate of a failover back in if it keeps out of elections, unless its server does not serve.

    The request itself overrules a foreign timeline (`ha.replication.foreign_timeline`). A member that keeps out of
    elections always reports the tag nofailover, so only its agent can check that tag.
    """
    answer = statuses.get(candidate or "")
    if answer is None or not answer.withdrawn or answer.probe_failure:
        return statuses
    return {**statuses, answer.name: replace(answer, withdrawn="", tags=Tags())}


def _leader_hint(facts: _RequestFacts) -> str:
    name = facts.cluster.leader_name
    return f"The leader is {name}." if name else "The cluster has no leader now."


def _sync_standbys_hint(facts: _RequestFacts) -> str:
    names = ", ".join(facts.cluster.sync.standbys)
    return f"Synchronous standbys are {names}." if names else "There is no synchronous standby now."


def _asynchronous_hint(facts: _RequestFacts) -> str:
    """Returns the ways to a new leader if the candidate cannot be synchronous."""
    cluster = facts.cluster
    name = facts.request.candidate or ""
    member = cluster.member(name)
    if member is not None and member.tags.nofailover:
        way = f"If {name} is to take over, first {ways_out.allow_promotion(cluster, name)}"
    else:
        way = f"If it has to be {name}, {_failover_hint(cluster, name)}"
    return f"{_sync_standbys_hint(facts)} {way}."


def _other_members_hint(facts: _RequestFacts) -> str:
    names = ", ".join(member.name for member in facts.cluster.members if member.name != facts.cluster.leader_name)
    return f"Other members are {names}." if names else "The cluster has no other member."


def _rejections_of_any_request(facts: _RequestFacts) -> Iterator[Rejection]:
    """Yields the reasons that apply to a request whether it is scheduled or immediate."""
    request = facts.request
    paused = facts.cluster.settings.pause
    if facts.is_failover and not request.candidate:
        text = "Failover could be performed only to a specific candidate"
        yield Rejection(400, text, _other_members_hint(facts), "a failover needs a candidate")
    if not facts.is_failover and not request.leader:
        text = "Switchover could be performed only from a specific leader"
        yield Rejection(400, text, _leader_hint(facts), "there is no leader to switch over from")
    yield from _rejections_of_schedule(facts)
    if paused and request.switchover and not request.candidate:
        yield Rejection(
            400, "Switchover is possible only to a specific candidate in a paused state", _other_members_hint(facts)
        )
    if request.switchover and request.leader == request.candidate:
        own_text = f"{request.candidate} is the leader already"
        yield Rejection(400, "Switchover target and source are the same", _other_members_hint(facts), own_text)
    if request.site is not None and request.switchover and not facts.is_failover:
        yield from _rejections_of_site(facts, request.site)
    if conflict := request_conflicts.against_change_of_leader(facts.cluster, request, facts.now):
        yield Rejection(409, conflict, "Wait until it has ended; `pgctl list` shows it.")


def _rejections_of_schedule(facts: _RequestFacts) -> Iterator[Rejection]:
    """Yields the reasons why the request cannot be scheduled, or why its time is invalid."""
    request = facts.request
    paused = facts.cluster.settings.pause
    scheduled_at = request.scheduled_at
    lacks_time_zone = request.schedule_lacks_zone or (scheduled_at is not None and scheduled_at.tzinfo is None)
    if facts.is_failover and facts.is_scheduled:
        yield Rejection(400, "Failover can't be scheduled", "Schedule a switchover instead.")
    if not facts.is_failover and facts.is_scheduled and paused:
        yield Rejection(400, "Can't schedule switchover in the paused state", "Resume the cluster first.")
    if lacks_time_zone:
        text = "Timezone information is mandatory for the scheduled switchover"
        yield Rejection(400, text, "Add an offset, such as +00:00.")
    if scheduled_at is not None and not lacks_time_zone and scheduled_at < facts.now:
        now = facts.now.isoformat(timespec="seconds")
        yield Rejection(422, "Cannot schedule switchover in the past", f"It is {now} now.")
    if request.schedule_error and not lacks_time_zone:
        text = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"
        yield Rejection(422, text)


def _rejections_of_site(facts: _RequestFacts, site: str) -> Iterator[Rejection]:
    """Yields the reasons to refuse a switchover to a site, for which no candidate has been named."""
    cluster = facts.cluster
    leader = cluster.leader_member
    known_sites = sorted({member.site for member in cluster.members if member.site})
    if not sites.standbys_in(cluster, site):
        hint = f"The members are in these sites: {', '.join(known_sites)}." if known_sites else "No member has a site."
        if leader is not None and leader.site == site:
            hint = f"The leader, {leader.name}, is in that site already."
        yield Rejection(412, f"switchover is not possible: site {site} has no standby", hint, "that site has no standby")
    elif leader is not None and leader.site is None:
        # An agent that knows no sites would hand over to any standby when the request is due.
        text = f"the leader, {leader.name}, has no site, so its agent may not know sites"
        yield Rejection(412, text, "Give it a site, or name a candidate.")


def _why_stays_asynchronous(facts: _RequestFacts) -> str | None:
    """Returns why the candidate is not synchronous, and will not be made so."""
    member = sync_candidate.requested_standby(facts.cluster, facts.request)
    if member is None or facts.cluster.sync.is_standby(member.name):
        return None
    if facts.leader_runs_patroni:
        return f"{member.name} is not a synchronous standby, and the leader runs Patroni, which does not make it one"
    obstacle = sync_eligibility.obstacle(facts.cluster, member)
    return f"{member.name} cannot be made a synchronous standby: it {obstacle}" if obstacle else None


def _rejections_of_stopped_leader(facts: _RequestFacts, leader: PeerStatus | None) -> Iterator[Rejection]:
    """Refuses a new switchover while pgctl's leader has no server to hand over from. It would follow at an unknown time."""
    is_new_switchover = facts.request.switchover and facts.cluster.failover_request is None
    if is_new_switchover and leader is not None and not leader.patroni and leader.has_probed and leader.state in _NOT_UP:
        text = f"the server of the leader {leader.name} is not up"
        yield Rejection(
            412, f"switchover is not possible: {text}", "Wait until it is, or until a standby has taken over.", text
        )


def _rejections_of_unreachable_leader(facts: _RequestFacts, leader: PeerStatus | None) -> Iterator[Rejection]:
    """Refuses a switchover from a leader that does not answer, if no standby streams and so could get its last WAL."""
    cluster = facts.cluster
    is_switchover_of_primary = facts.request.switchover and cluster.settings.standby_cluster is None
    if not is_switchover_of_primary or leader is None or leader.reachable or leader.state:
        return
    standbys = facts.standbys_with_api
    if standbys and not any(membership.is_streaming(member) or membership.omits_stream(member) for member in standbys):
        text = f"the leader {leader.name} does not answer, and no standby streams from it"
        way = ways_out.command(cluster.scope, "failover", *filter(None, [facts.request.candidate]))
        hint = f"Restore its network. Or `{way}` replaces it, and may lose commits."
        yield Rejection(412, f"switchover is not possible: {text}", hint, text)


def _rejections_of_pause_without_dcs(facts: _RequestFacts, leader: PeerStatus | None) -> Iterator[Rejection]:
    """Refuses a request that the leader cannot read. In a pause no standby passes it on, so it would wait for `resume`."""
    cluster = facts.cluster
    is_leader_paused = leader is not None and bool(leader.report.pause)
    if (cluster.settings.pause or is_leader_paused) and leader_contact.lacks_dcs(cluster, leader):
        text = f"the leader {cluster.leader_name} cannot reach the DCS, and maintenance mode is on"
        if is_leader_paused:  # it would not learn of the end of maintenance mode either
            way = f"stop its server and its agent, and run `{ways_out.command(cluster.scope, 'failover')}`"
        else:
            way = f"run `{ways_out.command(cluster.scope, 'resume')}` first"
        yield Rejection(412, f"{facts.action} is not possible: {text}", f"Restore that connection, or {way}.", text)


def _rejections_of_former_primary(facts: _RequestFacts, statuses: Mapping[str, PeerStatus]) -> Iterator[Rejection]:
    """Refuses a request that would wait for the last leader's primary to stop (`ha.failover.succession`)."""
    if facts.cluster.leader is None and any(status.report.sees_former_primary for status in statuses.values()):
        text = f"{membership.last_leader(facts.cluster) or 'the last leader'} has just been seen to run as a primary"
        hint = "Let its agent run and reach the DCS. Or stop that server, and try again."
        yield Rejection(412, f"{facts.action} is not possible: {text}", hint, text)


def _rejections_of_immediate_request(facts: _RequestFacts) -> Iterator[Rejection]:
    """Yields the reasons to refuse an immediate request. A scheduled one gets these checks when it is due."""
    request = facts.request
    cluster = facts.cluster
    impossible = f"{facts.action} is not possible"
    sync_standbys = [member.name for member in cluster.members if cluster.sync.is_standby(member.name)]
    if request.switchover and request.leader != cluster.leader_name:
        yield Rejection(412, "leader name does not match", _leader_hint(facts), f"{request.leader} is not the leader")
    if request.switchover and facts.needs_listed_candidate and (own_text := _why_stays_asynchronous(facts)):
        yield Rejection(412, "candidate name does not match with sync_standby", _asynchronous_hint(facts), own_text)
    if request.candidate and not cluster.member(request.candidate):
        is_silent_member = request.candidate in membership.silent_members(cluster)
        own_text = f"{request.candidate} {'does not report to the DCS' if is_silent_member else 'is not a member'}"
        yield Rejection(412, "candidate does not exists", _other_members_hint(facts), own_text)
    if facts.needs_listed_candidate and not request.candidate and not sync_standbys:
        yield Rejection(
            412, f"{impossible}: can not find sync_standby", _sync_standbys_hint(facts), "no standby is synchronous"
        )
    if not facts.standbys_with_api:
        text = f"{impossible}: cluster does not have members except leader"
        yield Rejection(412, text, _leader_hint(facts), "the cluster has no other member")
