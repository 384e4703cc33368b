"""Says whether an automatic failover would work now, who would be promoted, and what could be lost. Pure."""

from typing import NamedTuple

from pgctl.model import hazards, promotion_losses
from pgctl.model.cluster import Cluster
from pgctl.model.failover_outcome import Outcome
from pgctl.model.promotion_losses import Kind, Loss
from pgctl.primitives.units import show_bytes, show_duration, show_list
from pgctl.verdict import failures
from pgctl.verdict.reading import Reading


class Failover(NamedTuple):
    """This names the candidates of an automatic failover, best first, and says whether it would lose nothing."""

    text: str
    candidates: tuple[str, ...] = ()
    lossless: bool = False


WITHOUT_ANSWERS = Failover("unknown: the agents give no answer")


def failover(reading: Reading) -> Failover:
    """Predicts what an automatic failover would do if the leader's host were lost now, with all that runs on it."""
    cluster = reading.cluster
    if cluster is None:
        # The DCS may be unreachable only from here. A member that reads it knows of a leader.
        unlocked = [answer.report.cluster_unlocked for answer in reading.answers if answer.answered]
        is_outage = bool(unlocked) and all(unlocked) and not reading.listening
        return Failover(
            "not possible while the DCS does not answer" if is_outage else "unknown: this host cannot read the DCS"
        )
    if cluster.settings.pause:
        return Failover("off: the cluster is in maintenance mode")
    outcome = reading.outcome
    if not outcome.blockers:  # every standby has an entry there, even an eligible one
        has_standby = bool(reading.picture.members.keys() - {reading.last_leader})
        return Failover(f"not possible: {'no standby reports to the DCS' if has_standby else 'there is no standby'}")
    if reading.answers and not any(answer.answered for answer in reading.answers):
        return WITHOUT_ANSWERS
    if not outcome.candidates and reading.in_doubt:
        return Failover("unknown: " + "; ".join(reading.in_doubt.values()))
    if not outcome.candidates:
        blockers = sorted(outcome.blockers.items())
        reasons = (f"{name} {'is drained' if cluster.is_drained(name) else why.text}" for name, why in blockers if why)
        return Failover("not possible: " + "; ".join(reasons))
    if cluster.alarms:
        return Failover(f"not possible: {cluster.alarms[0].problem}")
    if cluster.leader_name and (shortfall := reading.quorum_without(cluster.leader_name)):
        return Failover(f"not possible if the host of {cluster.leader_name} is lost: {shortfall}")
    if cluster.leader_name and reading.quorum_without(cluster.leader_name, *reading.votes_in_doubt):
        return Failover(f"unknown: it needs etcd on {' and '.join(reading.votes_in_doubt)}, whose host does not answer")
    if reading.votes and 2 * sum(not vote.problem for vote in reading.votes) <= len(reading.votes):
        return Failover("unknown: too few members of etcd answer for a quorum")
    return _ready_failover(reading, cluster, outcome)


def _ready_failover(reading: Reading, cluster: Cluster, outcome: Outcome) -> Failover:
    """Describes a failover that would work: who would be promoted, and what could be lost."""
    wal_source = f" with the last WAL of {outcome.source}" if outcome.source else ""
    awaited = f", unless {' or '.join(outcome.awaited)} comes up with more WAL" if outcome.awaited else ""
    ready = f"ready, to {' or '.join(outcome.candidates)}{wal_source}{awaited}"
    if unheard := [name for name in outcome.candidates if name in reading.by_name and not reading.by_name[name].answered]:
        ready += f", by what {show_list(unheard)} told the DCS up to {show_duration(cluster.settings.ttl)} ago"

    leader = reading.by_name.get(reading.last_leader)
    candidate = reading.statuses.get(outcome.candidates[0])
    hazard = candidate and (
        hazards.of_promotion(cluster, candidate, leader) or failures.of_promotion(reading, candidate.name)
    )
    losses = promotion_losses.of_failover(leader.report if leader else None, candidate, keeps_commits=outcome.lossless)
    loss = _describe_losses(cluster, losses, _known_loss(reading, outcome))
    caveat = f", but {candidate.name} {hazard}" if candidate is not None and hazard else ""
    return Failover(f"{ready} ({loss}){caveat}", outcome.candidates, lossless=not losses)


def _known_loss(reading: Reading, outcome: Outcome) -> int:
    """Returns the bytes that the winner is known to lack. The election may have compared positions of different ages."""
    lag = reading.picture.members[outcome.source or outcome.candidates[0]].lag
    return min(outcome.behind, max(lag.receive or 0, lag.at_least))


def _describe_losses(cluster: Cluster, losses: tuple[Loss, ...], behind: int) -> str:
    """Says what the failover could lose. `behind` are the bytes of WAL that the winner is known to lack."""
    if not losses:
        return "synchronous: no data loss"
    clauses = ", and ".join(_describe_loss(loss, behind) for loss in losses)
    if not any(loss.kind is Kind.COMMITS for loss in losses):
        return f"synchronous, but {clauses}"
    if cluster.synchronous and cluster.local_commits:
        return f"{cluster.local_commits} lowers synchronous_commit: {clauses}"
    return f"asynchronous: {clauses}"


def _describe_loss(loss: Loss, behind: int) -> str:
    if loss.kind is Kind.COMMITS and behind:
        return f"{show_bytes(behind)} of WAL would be lost"
    return "unlogged tables are emptied" if loss.kind is Kind.UNLOGGED_ROWS else f"{loss.what} may be lost"
