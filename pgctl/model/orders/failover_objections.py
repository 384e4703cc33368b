"""Every objection to a switchover or failover, in the order in which Patroni checks them too. Pure.

`text` and `status` are those of the REST API; `hint` says more, in whole sentences. Nothing here asks a member: the caller
gives what the members answered.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.member import Member
from pgctl.model.peer_status import PeerStatus
from pgctl.model.settings import SyncMode
from pgctl.model.values import json_values
from pgctl.units import show_bytes


@dataclass(frozen=True, slots=True)
class Objection:
    """Why a request is refused: the status and text that the REST API answers, and a hint for people."""

    status: int
    text: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class _Case:
    cluster: Cluster
    request: FailoverRequest
    now: datetime
    statuses: Mapping[str, PeerStatus] | None
    failover: bool
    """Whether a failover was ordered. A failover that names a leader is still judged as a switchover."""

    @property
    def action(self) -> str:
        return "switchover" if self.request.switchover else "failover"

    @property
    def scheduled(self) -> bool:
        return self.request.scheduled_at is not None or bool(self.request.schedule_fault)

    @property
    def plain_sync(self) -> bool:
        """Synchronous mode without quorum: only listed members may be promoted by a switchover."""
        settings = self.cluster.settings
        wanted = settings.synchronous and settings.synchronous_mode is SyncMode.ON
        # A leader that keeps no synchronous standbys has cleared the list: then any standby is as good as another.
        return wanted and self.cluster.sync.active

    @property
    def others(self) -> tuple[Member, ...]:
        """The members that have an API URL, except the leader."""
        leader = self.cluster.leader_name
        return tuple(member for member in self.cluster.members if member.name != leader and member.api_url)

    @property
    def candidates(self) -> tuple[Member, ...]:
        """The members of `others` that may be promoted: the named one, else the synchronous ones, else all."""
        if self.request.candidate:
            return tuple(member for member in self.others if member.name == self.request.candidate)
        sync = self.cluster.sync
        return tuple(member for member in self.others if not self.plain_sync or sync.is_standby(member.name))


def objections(
    cluster: Cluster,
    request: FailoverRequest,
    *,
    now: datetime,
    statuses: Mapping[str, PeerStatus] | None = None,
    failover: bool | None = None,
) -> tuple[Objection, ...]:
    """All objections to `request`, the most basic first.

    `now` has a time zone. `statuses` are the members' answers by name; a candidate without one is unreachable. If it is
    None, the members were not asked and only the store counts. `failover` says whether a failover was ordered; if it is
    None, the request decides.
    """
    case = _Case(cluster, request, now, statuses, not request.switchover if failover is None else failover)
    result = [*_at_any_time(case), *(() if case.scheduled else _at_once(case))]
    if not result and not case.scheduled and not any(_unfit(case, member) == "" for member in case.candidates):
        text = f"{case.action} is not possible: no good candidates have been found"
        result.append(Objection(412, text, _reasons(case)))
    return tuple(result)


def unfit_members(cluster: Cluster, now: datetime, statuses: Mapping[str, PeerStatus]) -> Mapping[str, str]:
    """For each member except the leader, why it could not take the lead now; "" if it could."""
    case = _Case(cluster, FailoverRequest(cluster.leader_name or "the former leader"), now, statuses, failover=False)
    able = {member.name for member in case.candidates}
    return {
        member.name: _unfit(case, member) or ("" if member.name in able else "is not synchronous")
        for member in cluster.members
        if member.name != cluster.leader_name
    }


def _leader_is(case: _Case) -> str:
    name = case.cluster.leader_name
    return f"The leader is {name}." if name else "The cluster has no leader now."


def _sync_are(case: _Case) -> str:
    names = ", ".join(case.cluster.sync.standbys)
    return f"Synchronous standbys are {names}." if names else "There is no synchronous standby now."


def _known(case: _Case) -> str:
    names = ", ".join(member.name for member in case.cluster.members if member.name != case.cluster.leader_name)
    return f"Other members are {names}." if names else "The cluster has no other member."


def _at_any_time(case: _Case) -> Iterator[Objection]:
    request, paused, at = case.request, case.cluster.settings.pause, case.request.scheduled_at
    zoneless = request.schedule_fault.endswith(json_values.NO_ZONE) or (at is not None and at.tzinfo is None)
    if case.failover and not request.candidate:
        yield Objection(400, "Failover could be performed only to a specific candidate", _known(case))
    if not case.failover and not request.leader:
        yield Objection(400, "Switchover could be performed only from a specific leader", _leader_is(case))
    if case.failover and case.scheduled:
        yield Objection(400, "Failover can't be scheduled", "Schedule a switchover instead.")
    if not case.failover and case.scheduled and paused:
        yield Objection(400, "Can't schedule switchover in the paused state", "Resume the cluster first.")
    if zoneless:
        text = "Timezone information is mandatory for the scheduled switchover"
        yield Objection(400, text, "Add an offset, such as +00:00.")
    if at is not None and not zoneless and at < case.now:
        now = case.now.isoformat(timespec="seconds")
        yield Objection(422, "Cannot schedule switchover in the past", f"It is {now} now.")
    if request.schedule_fault and not zoneless:
        text = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"
        yield Objection(422, text)
    if paused and request.switchover and not request.candidate:
        yield Objection(400, "Switchover is possible only to a specific candidate in a paused state", _known(case))
    if request.switchover and request.leader == request.candidate:
        yield Objection(400, "Switchover target and source are the same", _known(case))


def _at_once(case: _Case) -> Iterator[Objection]:
    """The objections to an immediate request. A scheduled one gets these checks when it is due."""
    request, cluster, impossible = case.request, case.cluster, f"{case.action} is not possible"
    listed = [member.name for member in cluster.members if cluster.sync.is_standby(member.name)]
    if request.switchover and request.leader != cluster.leader_name:
        yield Objection(412, "leader name does not match", _leader_is(case))
    if request.switchover and case.plain_sync and request.candidate and not cluster.sync.is_standby(request.candidate):
        yield Objection(412, "candidate name does not match with sync_standby", _sync_are(case))
    if request.candidate and not cluster.member(request.candidate):
        yield Objection(412, "candidate does not exists", _known(case))
    if case.plain_sync and not request.candidate and not listed:
        yield Objection(412, f"{impossible}: can not find sync_standby", _sync_are(case))
    if not case.others:
        yield Objection(412, f"{impossible}: cluster does not have members except leader", _leader_is(case))


def _reasons(case: _Case) -> str:
    """One sentence for each candidate."""
    if case.request.candidate and case.request.candidate == case.cluster.leader_name:
        return f"{case.request.candidate} is the leader already."
    reasons = [f"{member.name} {_unfit(case, member)}." for member in case.candidates]
    return " ".join(reasons) or f"{case.request.candidate or 'No candidate'} has published no address of its API."


def _unfit(case: _Case, member: Member) -> str:
    """Why a candidate is not healthy; empty if it is. Lag and timeline count only if the leader will check them too.

    They also count only in a live answer. An older one is no reason to refuse, because the leader sees its standbys'
    positions itself. Without a leader no member changes timeline, so any answer counts.
    """
    answer = case.statuses.get(member.name) if case.statuses is not None else None
    if (answer.tags if answer else member.tags).nofailover:
        return "has the tag nofailover"
    if case.statuses is None:
        return ""
    if answer is None or not answer.reachable:
        return f"does not answer ({answer.problem})" if answer and answer.problem else "does not answer"
    if answer.watchdog_failed:
        return "has no working watchdog, which it requires"
    if not answer.live and case.cluster.leader_name:
        return ""
    behind = case.cluster.status.optime - answer.lsn if answer.lsn else 0
    if case.request.switchover and behind > case.cluster.settings.maximum_lag_on_failover:
        return f"is {show_bytes(behind)} behind, more than maximum_lag_on_failover"
    timeline = case.cluster.history.timeline
    settings = case.cluster.settings
    if settings.check_timeline and settings.standby_cluster is None and (answer.timeline or 0) < timeline:
        return f"is on timeline {answer.timeline}, and the cluster on {timeline}"
    return ""
