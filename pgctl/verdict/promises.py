"""The table of the conditions behind the two promises of `pgctl status`: a failover is ready, and it loses no data.

Both promises are about the loss of the leader's host, with all that runs on it. Each condition has a function that observes
whether it holds. `failover_forecast` makes a sentence of the results, and the checks at the end of this file make findings
of them. This module does no I/O.

An observation has one of four results. The condition *holds*, or *fails*. It is *unknown* if an answer is missing that
should have come. It is *not checked* if there is no way to ask, as with a member that runs Patroni.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from pgctl.model.failover import ambiguous_names, hazards, promotion_losses, sync_eligibility
from pgctl.model.failover.promotion_losses import Kind, Loss
from pgctl.model.overview import agent_advice
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.dcs_servers import Health
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.verdict import accepted, blockers, drained, failures, promotion, quorum, waits
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.observation import HOLDS, Observation, Seen, fails, not_checked, unknown
from pgctl.verdict.reading import Reading

_ROLE_SETTINGS_QUERY = "SELECT setdatabase, setrole, setconfig FROM pg_db_role_setting"


class Promise(StrEnum):
    """This is what `pgctl status` can promise about a failover. The values are published."""

    READY = "ready"
    NO_LOSS = "no data loss"


class Condition(NamedTuple):
    """This is a row of the table: something that must hold for a promise to be made."""

    id: str
    promise: Promise
    claim: str
    """What holds if the condition does."""
    topic: str
    """The condition's short name, which `pgctl status` lists if the condition was not checked."""
    observe: Callable[[Reading], Observation]
    denial: str | None = None
    """If the condition fails, this template is the whole text of the forecast. It may use `{why}` and `{leader}`.

    It is None if a standby would be promoted all the same. The forecast then adds the failure as a caveat.
    """


class Result(NamedTuple):
    """A condition, and what the reading shows of it."""

    condition: Condition
    seen: Seen
    why: str

    def to_mapping(self) -> dict[str, str]:
        condition = self.condition
        return {
            "id": condition.id,
            "promise": condition.promise,
            "claim": condition.claim,
            "seen": self.seen,
            "why": self.why,
        }


# --- a failover is ready ----------------------------------------------------------------------------------------------


def _observe_dcs(reading: Reading) -> Observation:
    if reading.cluster is not None:
        return HOLDS
    # Without the DCS a member of Patroni names no others, and those may well reach it.
    fails_all_members = reading.is_dcs_outage and reading.were_all_asked
    return fails(f"the DCS {reading.dcs_trouble}") if fails_all_members else unknown("this host cannot read the DCS")


def _lacks_settings(cluster: Cluster) -> bool:
    """Returns whether the DCS is new or has lost its keys. The agents then follow the settings on their own disks."""
    return cluster.config is None and not cluster.status.optime and cluster.leader is None


def _observe_automatic_failover(reading: Reading) -> Observation:
    if _lacks_settings(reading.picture.cluster):
        return _NO_SETTINGS
    return fails("the cluster is in maintenance mode") if reading.picture.cluster.settings.pause else HOLDS


def _observe_candidate(reading: Reading) -> Observation:
    """Observes whether a standby could be promoted. A *blocker* is the reason why a standby could not."""
    outcome = reading.outcome
    reporting_standbys = outcome.blockers.keys()  # an eligible standby has an entry too, without a blocker
    if not reporting_standbys:
        has_standby = bool(reading.picture.members.keys() - {reading.last_leader})
        return fails("no standby reports to the DCS" if has_standby else "there is no standby")
    if reading.answers and not any(answer.answered for answer in reading.answers):
        return unknown("the agents give no answer")
    if outcome.candidates:
        return HOLDS
    if reading.in_doubt:  # of these standbys it is unknown whether they could take part in an election
        return unknown("; ".join(reading.in_doubt.values()))
    reasons = []
    for name, blocker in sorted(outcome.blockers.items()):
        if blocker:
            reason = "is drained" if reading.picture.cluster.is_drained(name) else blocker.text
            reasons.append(f"{name} {reason}")
    return fails("; ".join(filter(None, (*reasons, _describe_partitioned_leader(reading)))))


def _observe_election(reading: Reading) -> Observation:
    """Observes whether an election that is under way waits for something that may take a person. Only its winner knows."""
    if partition := _describe_partitioned_leader(reading):
        return fails(partition)
    if reading.picture.cluster.leader is not None or (candidate := _best_candidate(reading)) is None:
        return HOLDS
    if waits.way_out(reading, candidate.name) is None:
        return HOLDS
    return fails(f"{candidate.name} {waits.reason(reading, candidate.name)}")


def _describe_partitioned_leader(reading: Reading) -> str | None:
    """Returns a text with the way out if the leader has its lock, although nobody has reached it for longer than a lease."""
    cluster = reading.picture.cluster
    if cluster.leader is None or reading.has_answered(cluster.leader.name) or cluster.leader.name in reading.listening:
        return None
    unreached = (agent for answer in reading.answers for agent in answer.report.unreached_agents or ())
    has_renewed_lock = any(agent.name == cluster.leader.name and agent.for_s > cluster.settings.ttl for agent in unreached)
    if not has_renewed_lock or any(map(membership.is_streaming, cluster.members)):
        return None
    way_out = f"if clients do not either, run `{reading.command('failover')}`"
    return f"{cluster.leader.name} keeps the leader lock, although no standby reaches it; {way_out}"


def _observe_dcs_alarms(reading: Reading) -> Observation:
    if alarms := reading.picture.cluster.alarms:
        return fails(alarms[0].problem)
    standbys = [answer.name for answer in reading.answers if answer.name != reading.last_leader]
    are_all_refused = standbys and all(map(reading.lacks_writes, standbys))
    return fails(f"the DCS accepts no writes from {show_list(standbys)}") if are_all_refused else HOLDS


def _observe_quorum(reading: Reading) -> Observation:
    return quorum.survives_loss_of(reading, reading.picture.cluster.leader_name or "")


def _observe_hazards(reading: Reading) -> Observation:
    """Observes whether the best candidate has a *hazard*: a reason why it would be a bad primary even with all WAL."""
    if (candidate := _best_candidate(reading)) is None:
        return _NO_CANDIDATE
    leader = reading.leader_answer
    hazard = hazards.of_promotion(reading.picture.cluster, candidate, leader)
    hazard = hazard or failures.promotion_warning(reading, candidate.name)
    return fails(f"{candidate.name} {hazard}") if hazard else HOLDS


def _observe_strict_mode(reading: Reading) -> Observation:
    """Observes whether the new primary would have the synchronous standby that synchronous_mode_strict requires."""
    settings = reading.picture.cluster.settings
    if not settings.synchronous or not settings.synchronous_mode_strict:
        return HOLDS
    if (candidate := _best_candidate(reading)) is None:
        return _NO_CANDIDATE
    others = (
        standby for standby in reading.picture.members.values() if standby.name not in (reading.last_leader, candidate.name)
    )
    reporting_members = (standby.member for standby in others if standby.source is not Source.NONE)
    if any(sync_eligibility.may_confirm(reading.picture.cluster, member, candidate.name) for member in reporting_members):
        return HOLDS
    return fails("commits would then wait for a standby, because synchronous_mode_strict is on")


_NO_SETTINGS = unknown("the DCS does not have the cluster's settings")
_NO_CANDIDATE = not_checked("no member could take over")


def _best_candidate(reading: Reading) -> PeerStatus | None:
    return next((reading.statuses.get(name) for name in reading.outcome.candidates), None)


# --- it loses no data -------------------------------------------------------------------------------------------------


def _observe_sync_standby(reading: Reading) -> Observation:
    cluster = reading.picture.cluster
    if _lacks_settings(cluster):
        return _NO_SETTINGS
    if not cluster.settings.synchronous:
        return fails("replication is asynchronous")
    if ambiguous_names.voids_sync(cluster, reading.leader_answer):
        return fails("another receiver has the name of a synchronous standby")
    is_standby_listed = cluster.synchronous and bool(cluster.sync.standbys)
    has_sync_standby = is_standby_listed and not promotion.primary_with_only_copy(reading)
    return HOLDS if has_sync_standby else fails("no standby is synchronous")


def _observe_synchronous_commit(reading: Reading) -> Observation:
    """Observes whether commits wait for the synchronous standby, or a lowered synchronous_commit lets them skip it.

    Only pgctl's agent sees what ALTER SYSTEM, a database or a role sets, and it publishes that in the DCS.
    """
    cluster = reading.picture.cluster
    if cluster.local_commits:
        return fails(f"{cluster.local_commits} lowers synchronous_commit")
    return _not_reported_by_leader(reading) if _may_run_patroni(reading) else HOLDS


def _observe_losses(kinds: tuple[Kind, ...], report_field: str, reading: Reading) -> Observation:
    """Observes whether a promotion would lose nothing of these kinds.

    The condition counts as not checked if the leader's report lacks `report_field`, from which such a loss would be known.
    """
    if lost := [loss.what for loss in losses(reading, keeps_commits=True) if loss.kind in kinds]:
        return fails(f"{' and '.join(lost)} may be lost")
    leader = reading.leader_answer
    if leader is None or getattr(leader.report, report_field) is None:
        return _not_reported_by_leader(reading)
    if Kind.UNLOGGED_ROWS in kinds and leader.report.untried_databases:
        return not_checked(f"{leader.name} has not tried all of its databases")
    return HOLDS


def losses(reading: Reading, *, keeps_commits: bool) -> tuple[Loss, ...]:
    """Returns what a failover is known to lose. `keeps_commits` assumes that the new primary has every commit."""
    leader = reading.leader_answer
    return promotion_losses.of_failover(
        leader.report if leader else None, _best_candidate(reading), keeps_commits=keeps_commits
    )


def _may_run_patroni(reading: Reading) -> bool:
    return agent_advice.PATRONI in agent_advice.programs(reading.cluster, reading.last_leader, reading.answers)


def _not_reported_by_leader(reading: Reading) -> Observation:
    """Returns "not checked", with the reason why the leader has not reported what a condition needs."""
    leader = reading.leader_answer
    if leader is None or not leader.answered:
        return not_checked("the leader gives no answer")
    return not_checked("Patroni does not report that" if leader.patroni else "the leader's agent has not reported that")


# --- the table --------------------------------------------------------------------------------------------------------

_READY = Promise.READY
_NO_LOSS = Promise.NO_LOSS
_IMPOSSIBLE = "not possible: {why}"

DCS = Condition("dcs", _READY, "the DCS answers", "the DCS", _observe_dcs, "not possible while {why}")
CANDIDATE = Condition("candidate", _READY, "a standby could be promoted", "the standbys", _observe_candidate, _IMPOSSIBLE)
QUORUM = Condition("quorum", _READY, "the DCS keeps its quorum without the leader's host", "the DCS's quorum",
                   _observe_quorum, "not possible if the host of {leader} is lost: {why}")  # fmt: skip
STRICT = Condition("strict", _READY, "synchronous_mode_strict would not make commits wait", "strict mode",
                   _observe_strict_mode)  # fmt: skip
SYNCHRONOUS = Condition("synchronous", _NO_LOSS, "a standby is synchronous", "replication", _observe_sync_standby)
COMMITS_WAIT = Condition("synchronous-commit", _NO_LOSS, "neither the server nor a database or role lowers "
                         "synchronous_commit", "synchronous_commit", _observe_synchronous_commit)  # fmt: skip

CONDITIONS = (
    DCS,
    Condition("automatic", _READY, "automatic failover is on", "maintenance mode",
              _observe_automatic_failover, "off: {why}"),
    Condition("dcs-writes", _READY, "the DCS has raised no alarm", "the DCS's alarms", _observe_dcs_alarms, _IMPOSSIBLE),
    CANDIDATE,
    QUORUM,
    Condition("election", _READY, "no election is held up", "the election", _observe_election, "held up: {why}"),
    Condition("hazard", _READY, "no hazard of its promotion is known", "hazards", _observe_hazards),
    STRICT,
    SYNCHRONOUS,
    COMMITS_WAIT,
    Condition("subscriptions", _NO_LOSS, "no subscription confirms rows before a standby has them", "subscriptions",
              partial(_observe_losses, (Kind.SUBSCRIBED_ROWS,), "async_subscriptions")),
    Condition("unlogged", _NO_LOSS, "no table is unlogged", "unlogged tables",
              partial(_observe_losses, (Kind.UNLOGGED_ROWS,), "unlogged_tables")),
    Condition("slots", _NO_LOSS, "the standby has the leader's replication slots", "slots",
              partial(_observe_losses, (Kind.UNREADY_SLOTS, Kind.UNGUARDED_SLOTS, Kind.UNMANAGED_SLOTS), "unmanaged_slots")),
)  # fmt: skip


def observe(condition: Condition, reading: Reading) -> Result:
    """Returns what the reading shows of one condition. Without the DCS, only the condition about the DCS is checked."""
    is_observable = condition is DCS or reading.cluster is not None
    observation = condition.observe(reading) if is_observable else not_checked("the DCS was not read")
    return Result(condition, observation.seen, observation.why)


def evaluate(reading: Reading) -> tuple[Result, ...]:
    """Returns what the reading shows of each condition, in the order of the table."""
    return tuple(observe(condition, reading) for condition in CONDITIONS)


def unchecked_assumptions(results: Sequence[Result]) -> list[Result]:
    """Returns the conditions that were not checked, and that the forecast therefore only assumes.

    A promise that is not made assumes nothing. So the result is empty if a failover is impossible or in doubt, and it has
    no conditions about data loss if one of those has failed.
    """
    failed = [result.condition for result in results if result.seen is Seen.FAILS]
    is_unknown = any(result.seen is Seen.UNKNOWN for result in results)
    is_impossible = any(condition.denial for condition in failed)
    if is_unknown or is_impossible:
        return []
    may_lose_data = any(condition.promise is _NO_LOSS for condition in failed)
    unchecked = (result for result in results if result.seen is Seen.NOT_CHECKED)
    return [result for result in unchecked if result.condition.promise is _READY or not may_lose_data]


# --- the findings that no other check has -----------------------------------------------------------------------------


def no_candidate(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports that no standby could take over if the leader failed now. For a cluster of one member it is a warning."""
    if cluster.leader_name is None or observe(CANDIDATE, reading).seen is not Seen.FAILS:
        return
    problem = f"no member could take over from {cluster.leader_name}"
    # Any finding of the check `standby` explains this one, and hides it. So does a name that cannot be synchronous.
    ambiguous = (("standby-name", name) for name in reading.outcome.blockers if cluster.settings.synchronous)
    follows = (("standby", ANY_MEMBER), *ambiguous)
    if len(cluster.members) < 2 and not membership.silent_members(cluster):
        remedy = f"{agent_advice.how_to_start(cluster, '', reading.answers)}. {accepted.how_to_accept(reading, 'successor')}"
        yield Finding(problem, "it is the only member", remedy, severity=Severity.WARNING, follows=follows)
        return
    evidence = " ".join(f"{name} {blocker.text}." for name, blocker in sorted(reading.outcome.blockers.items()) if blocker)
    yield Finding(problem, evidence or "no other member reports to the DCS", blockers.fix_for_any(reading), follows=follows)


def no_quorum(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports that the DCS would lose its quorum with the leader's host, so that a ready standby could not take over."""
    result = observe(QUORUM, reading)
    down_servers = (*reading.dcs_servers.with_health(Health.DOWN), *reading.dcs_servers.removed)
    is_due_to_drain = any(server.is_lost_with(drained.may_be_absent(reading)) for server in down_servers)
    if result.seen is Seen.FAILS and reading.outcome.candidates and not is_due_to_drain:
        problem = f"{reading.dcs_servers.product} would not survive the loss of the host of {cluster.leader_name}"
        yield Finding(problem, result.why, quorum.how_to_add_redundancy(reading), follows=(("vote", ANY_MEMBER),))


def local_commits(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports commits that do not wait for the synchronous standby, because synchronous_commit is lowered."""
    result = observe(COMMITS_WAIT, reading)
    if result.seen is Seen.FAILS and observe(SYNCHRONOUS, reading).seen is Seen.HOLDS:
        list_settings = reading.command("query", "-r", "leader", "-c", _ROLE_SETTINGS_QUERY)
        remedy = f"set it to `on` wherever every commit matters. `{list_settings}` lists the settings of databases and roles"
        yield Finding(result.why, "it is `local` or `off`, so those commits wait for no standby", remedy)
