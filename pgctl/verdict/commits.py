"""This module says whether commits wait for a synchronous standby, by the primary's own answer. It does no I/O."""

from collections.abc import Iterator

from pgctl.model.failover import sync_eligibility, ways_out
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_duration
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

_STALLED_AFTER_S = 2.0
"""A standby that confirms nothing for a shorter time may merely be slow."""


def standbys_needed(cluster: Cluster | None, primary: PeerStatus) -> int:
    """Returns how many standbys must confirm a commit.

    Patroni does not report that number, so for its primary it is derived from `/sync` and the settings.
    """
    published = primary.report.standbys_needed
    if published is not None:
        return published
    if cluster is None or not cluster.settings.synchronous or not primary.answered:
        return 0
    return 1 if cluster.sync.standbys or cluster.settings.synchronous_mode_strict else 0


def confirming_standbys(primary: PeerStatus, states: tuple[str, ...] = ("sync", "quorum")) -> list[str]:
    """Returns the names of the receivers that have one of these states in pg_stat_replication."""
    return [row.application_name for row in primary.report.replication or () if row.sync_state in states]


def why_waiting(cluster: Cluster | None, primary: PeerStatus) -> str | None:
    """Returns a message if commits are known to wait for a synchronous standby that is missing, or confirms nothing."""
    needed = standbys_needed(cluster, primary)
    present = len(confirming_standbys(primary))
    if present >= needed or not primary.has_listed_standbys:
        # A standby whose packets are dropped stays in pg_stat_replication until wal_sender_timeout.
        stalled_s = primary.report.commits_stalled_s or 0.0
        stall = f"commits wait for a synchronous standby, which has confirmed nothing for {show_duration(stalled_s)}"
        return stall if stalled_s >= _STALLED_AFTER_S else None
    if not present:
        return "commits wait for a synchronous standby, and none is there"
    return f"commits wait for {needed} synchronous standbys, and the primary has only {present}"


def may_wait_unseen(reading: Reading, primary: PeerStatus) -> bool:
    """Returns whether the primary's agent cannot see the synchronous standbys, and too few of them confirm a stream."""
    cluster = reading.known_cluster
    if cluster is None or primary.has_listed_standbys:
        return False
    streaming = [name for name in reading.picture.answering_followers if cluster.sync.is_standby(name)]
    return len(streaming) < standbys_needed(cluster, primary)


def would_wait_without(cluster: Cluster, primary: PeerStatus, *absent: str) -> bool:
    """Returns whether commits would hang without these standbys, by a synchronous_standby_names that was set by hand.

    In synchronous mode the answer is no, because then the agent adjusts that parameter.
    """
    listed = confirming_standbys(primary, ("sync", "quorum", "potential"))
    remaining = [name for name in listed if name not in absent]
    # If too few standbys are connected already, only the loss of a further one counts.
    return not cluster.settings.synchronous and len(remaining) < min(len(listed), standbys_needed(cluster, primary))


def strict_mode_without_standby(reading: Reading) -> Iterator[Finding]:
    """Reports commits that wait in strict mode, if no member is up that could become the synchronous standby."""
    cluster = reading.cluster
    primary = reading.leader_answer
    if cluster is None or cluster.leader is None or primary is None or not primary.primary:
        return
    if sync_eligibility.leaves_commits_waiting(cluster, primary.name) and (problem := why_waiting(cluster, primary)):
        remedy = (
            "bring back a standby that may be synchronous. Its agent must reach the DCS, or it does not learn of a new "
            f"primary. If you cannot wait, {ways_out.end_strict_mode(cluster.scope)}"
        )
        yield Finding(problem, "synchronous_mode_strict is on", remedy, primary.name)


def waiting_commits(reading: Reading) -> Iterator[Finding]:
    """Reports commits that wait although synchronous mode is off, so that no agent will release them."""
    cluster = reading.cluster
    primary = reading.leader_answer
    if cluster and primary and not cluster.settings.synchronous and (problem := why_waiting(cluster, primary)):
        show_names = reading.command("query", "-m", primary.name, "-c", "SHOW synchronous_standby_names")
        turn_on_sync_mode = reading.command("edit-config", "-s", "synchronous_mode=on")
        remedy = (
            f"start the standbys that `{show_names}` lists, or remove that parameter. "
            f"Or let pgctl manage it: `{turn_on_sync_mode}`"
        )
        yield Finding(problem, "synchronous_standby_names is set, and synchronous_mode is off", remedy, primary.name)
