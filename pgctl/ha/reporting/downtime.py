"""This module works out since when the cluster has accepted no writes, as far as this member can prove it.

Invariant. The downtime in an event is exact, or a range that contains it. It is exact only if the agent itself stopped a
primary that was serving. Otherwise it began between the last sign of a commit and the first sign of the failure. A
connection that still streams is no sign of a commit, as it outlives a lost host by many seconds.

A *stall* is a time in which a primary runs but acknowledges no commit, as when its disk hangs. A commit that waited in a
stall may reach a standby without ever being acknowledged. So the first commit after a silence proves no accepted write.

In each cycle `observe` updates the two bounds of the downtime's beginning (`Outage`), and `observe_commits` notes what a
standby has replayed. When a job has made the server writable, `ended_at` turns the bounds into the downtime for its event.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.failover import serving, succession
from pgctl.ha.lease import failsafe
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.view import View
from pgctl.model.event_history.events import WriteDowntime
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import sync
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant

MAX_UNNOTICED_STALL = 15.0
"""A stalled primary may seem healthy for this many seconds. One that commits nothing for longer counts as idle."""
MAX_UNCERTAINTY = 600.0
"""If the bounds are more seconds apart than this, the cluster was idle, and the upper bound is left out."""
QUIET_AFTER = 1.0
"""After this many seconds without a commit, the primary may have stalled."""


class Outage(NamedTuple):
    """Remembers the two times between which the present write downtime began. If they are equal, it is known exactly."""

    last_accepted_at: Instant | None = None
    """The last time at which writes are known to have been accepted."""
    refused_since: Instant | None = None
    """The first time from which they are known to have been refused; None while they may be accepted."""
    was_serving: bool = False
    """The server here was a healthy primary when it last ran."""
    was_failing_probes: bool = False
    """The primary here ran, but failed its probes. WAL that it wrote meanwhile does not show that a client could commit."""
    is_recovering: bool = False
    """The primary here is starting without a job, as after a backend's crash. It may serve and fail between two cycles."""
    may_have_served_until: Instant | None = None
    """Only the downtime since this time is certain.

    It is the first probe after the server was last seen recovering or was started, or the time of a commit in the outage.
    """

    @property
    def began_with_crash(self) -> bool:
        """Whether the primary here was seen to recover from a crash, and has not been seen to serve since."""
        return self.was_serving and (self.is_recovering or self.may_have_served_until is not None)


class Commits(NamedTuple):
    """Remembers the commits that this standby has replayed. The times are those of the primary's wall clock."""

    last: float | None = None
    """The time of the last commit that was replayed."""
    quiet: bool = False
    """No other commit has followed the last one for QUIET_AFTER seconds."""
    acknowledged: float | None = None
    """The last commit that a client has certainly seen acknowledged.

    One that ends a silence does not count: a primary that has stalled may send a commit, and be lost before it answers.
    """


def observe_commits(view: View) -> Commits:
    """Returns the memory of the replayed commits, updated with the last commit that this standby reports."""
    previous = view.recall(Commits)
    replayed, _ = json_values.timestamp(view.server.replay_timestamp)
    if replayed is None:
        return Commits()
    last_commit = replayed.timestamp()
    quiet = view.wall - last_commit > QUIET_AFTER
    return Commits(last=last_commit, quiet=quiet, acknowledged=_last_acknowledged(previous, last_commit, quiet=quiet))


def _last_acknowledged(previous: Commits, last_commit: float, *, quiet: bool) -> float | None:
    """Returns the latest time at which a client has certainly seen a commit acknowledged, or None if none is known."""
    if previous.last is None and quiet:
        # The commit is from before this agent watched, so the longest possible stall may have preceded it.
        return last_commit - MAX_UNNOTICED_STALL
    if last_commit == previous.last:  # no new commit has arrived
        return previous.acknowledged
    if previous.quiet:  # the commit ends a silence, so only the one before it is certain
        return previous.last
    return last_commit


def observe(view: View) -> Outage:
    """Returns what to remember of the outage. The first case that applies decides:

    1. A job runs during an outage. The outage is kept for the event that ends it, unless another server may be writable.
    2. The primary here runs, but fails its probes. Writes are known to have been accepted only before the failure.
    3. The primary here is healthy. There is no outage, and writes are accepted now.
    4. Some server may be accepting writes. No outage is certain, so only the time of the last accepted write is kept.
    5. No server accepts writes. The outage continues.
    """
    outage = _outage_so_far(view)
    server = view.server
    is_becoming_primary = view.job is not None and view.job.job.makes_writable
    if view.busy and outage.refused_since is not None and (is_becoming_primary or not _others_may_accept_writes(view)):
        return outage
    failure = serving.reported_failure(_with_present_probes(view))
    runs_as_primary = server.phase in (Phase.PRIMARY, Phase.HUNG) and not server.standby_signal
    if runs_as_primary and failure is not None:
        # The probe before the first failed one was at most a probe interval and a cycle earlier.
        last_good_probe_at = Instant(failure.since - view.settings.probe_interval - view.settings.loop_wait)
        return Outage(
            last_accepted_at=min(last_good_probe_at, outage.last_accepted_at or last_good_probe_at), was_failing_probes=True
        )
    if server.phase is Phase.PRIMARY and not server.problem and not server.is_read_only_subscriber:
        # If the probe hangs, the view has an earlier state of the server, which may have failed since.
        return Outage(last_accepted_at=Instant(min(view.now, server.read_at or view.now)), was_serving=True)
    may_accept_writes = server.phase in (Phase.PRIMARY, Phase.HUNG) or _others_may_accept_writes(view)
    if may_accept_writes:
        return Outage(last_accepted_at=outage.last_accepted_at)
    ended = view.ended
    # The server has failed again before this probe, or before its promotion was seen to end.
    if ended is not None and (ended.ok or ended.irrevocable) and ended.job.makes_writable:
        outage = outage._replace(may_have_served_until=server_seen_at(view))
    return outage._replace(is_recovering=server.phase is Phase.STARTING and not server.standby_signal and not view.busy)


def _with_present_probes(view: View) -> View:
    """Returns the view with this cycle's probes in its memory.

    By the last cycle's memory, a server that writes all the time would seem to have flushed no WAL since that cycle.
    """
    return replace(view, memory=view.memory.put(serving.observe(view)))


def ended_at(view: View, end: Instant) -> WriteDowntime | None:
    """Returns the write downtime that a job has ended at `end`, or None if none is known."""
    outage = _outage_so_far(view)
    last_accepted_at = outage.last_accepted_at
    refused_since = outage.refused_since
    if refused_since is None or refused_since > end:  # the server may have failed again, which is another outage
        return None
    certain_since = max(refused_since, outage.may_have_served_until or refused_since)
    min_s = round(max(0.0, end - certain_since), 3)
    if last_accepted_at is None or refused_since - last_accepted_at > MAX_UNCERTAINTY:
        return WriteDowntime(min_s, None)
    return WriteDowntime(min_s, max(min_s, round(end - last_accepted_at, 3)))


def server_seen_at(view: View) -> Instant:
    """Returns when the view's probe of the server ended. After a slow probe that is later than `view.now`."""
    return Instant(max(view.now, view.server.read_at or view.now))


def needs_standbys(view: View) -> bool:
    """Returns whether the primary here runs, and its commits need synchronous standbys."""
    server = view.server
    if server.phase is not Phase.PRIMARY or not server.queried or not sync.waits_for_standby(server.synchronous_commit):
        return False
    return sync.standbys_needed(server.sync_names) > 0


def lacks_standbys(view: View) -> bool:
    """Returns whether commits here wait for synchronous standbys that have not connected."""
    confirming = sum(sender.sync_state in ("sync", "quorum") for sender in view.server.senders)
    return needs_standbys(view) and confirming < sync.standbys_needed(view.server.sync_names)


def _outage_so_far(view: View) -> Outage:
    """Returns the remembered outage, updated with what this view shows about its beginning.

    If this agent's job has stopped a primary that was serving, the beginning is known exactly. Otherwise it lies between
    the last evidence of an accepted write and the first evidence that no primary runs.
    """
    remembered = view.recall(Outage)
    if remembered.is_recovering:
        remembered = remembered._replace(is_recovering=False, may_have_served_until=server_seen_at(view))
    job = view.job
    was_primary = remembered.was_serving or remembered.was_failing_probes  # the stop of a standby refuses no writes
    stopped_at = job.writes_refused_at if job is not None and was_primary else None
    if stopped_at is not None and _job_found_primary_serving(view, remembered):
        return Outage(last_accepted_at=stopped_at, refused_since=stopped_at)
    # A beginning that is remembered stays. Otherwise the earliest sign counts: a stop, a promotion, or this cycle's probe.
    refused_since = remembered.refused_since or stopped_at or _first_sign_of_outage(view, remembered)
    if refused_since is None or view.another_leads:
        return remembered
    last_accepted_at = remembered.last_accepted_at
    if not remembered.was_failing_probes:
        last_accepted_at = _last_accepted_by_evidence(view, remembered, refused_since)
    if last_accepted_at is not None:
        refused_since = max(refused_since, last_accepted_at)  # the outage cannot have begun before an accepted write
    return _with_late_commit(view, remembered._replace(last_accepted_at=last_accepted_at, refused_since=refused_since))


def _with_late_commit(view: View, outage: Outage) -> Outage:
    """Returns the outage without certainty up to the last replayed commit, which a client may have seen acknowledged.

    Not every DCS shows that a leader lock has vanished early. Such a commit is then the only sign that its primary ran on.
    """
    last_commit = observe_commits(view).last
    if last_commit is None:
        return outage
    committed_at = _to_instant(view, last_commit)
    is_late = committed_at > max(outage.refused_since or 0, outage.may_have_served_until or 0)
    return outage._replace(may_have_served_until=committed_at) if is_late else outage


def _job_found_primary_serving(view: View, remembered: Outage) -> bool:
    """Returns whether the primary here was healthy when the view's job started, and has not crashed before its stop."""
    if remembered.began_with_crash:
        return False
    first_refused_at = view.now if remembered.refused_since is None else remembered.refused_since
    return remembered.was_serving and view.job is not None and first_refused_at >= view.job.started


def _first_sign_of_outage(view: View, remembered: Outage) -> Instant | None:
    """Returns when this member's promotion began, or else when this cycle found no primary here. None means no sign."""
    job = view.job
    is_no_primary = view.server.phase not in (Phase.PRIMARY, Phase.HUNG)
    # A server that was not the primary says something about the cluster only if no other one can be accepting writes.
    no_other_accepts_writes = view.cluster is not None and not _others_may_accept_writes(view)
    is_known_down = is_no_primary and (no_other_accepts_writes or remembered.was_serving)
    seen_down_at = server_seen_at(view) if is_known_down else None
    promotion_began_at = job.started if job is not None and isinstance(job.job, Promote) else None
    return promotion_began_at or seen_down_at


def _last_accepted_by_evidence(view: View, outage: Outage, refused_since: Instant) -> Instant | None:
    """Returns the last time at which a write is known to have been accepted, or None.

    The evidence is the last WAL that a crashed primary wrote, or the last commit that a standby has replayed.
    """
    server = view.server
    last_accepted_at = outage.last_accepted_at
    beginning_is_exact = last_accepted_at == refused_since
    if server.wal_written_at is not None and not beginning_is_exact:
        wal_written_at = _to_instant(view, server.wal_written_at)
        was_idle = last_accepted_at is not None and wal_written_at < last_accepted_at - MAX_UNNOTICED_STALL
        if was_idle or wal_written_at > refused_since:
            return last_accepted_at  # WAL from long before the outage, or from during it, does not show when it began
        # A primary that was not seen healthy may have stalled: it still writes WAL while its disk hangs, but flushes none.
        return wal_written_at if outage.was_serving else Instant(wal_written_at - MAX_UNNOTICED_STALL)
    if (commit := observe_commits(view).acknowledged) is not None:
        committed = _to_instant(view, commit)
        return committed if last_accepted_at is None else max(last_accepted_at, committed)
    return last_accepted_at


def _to_instant(view: View, wall: float) -> Instant:
    """Converts a time of the wall clock to the monotonic clock. The result is never later than the view."""
    return Instant(min(server_seen_at(view), view.now + (wall - view.wall)))


def _others_may_accept_writes(view: View) -> bool:
    """Returns whether another server may be accepting writes.

    That is possible without the leader lock too: in a pause, in failsafe mode, after the DCS has lost its keys or dropped
    the lock early, or in the remote cluster of a standby cluster.
    """
    former_lease_may_last = succession.lease_left(view) > 0
    primary_may_run_without_lock = view.settings.pause or failsafe.is_any_member_bound(view) or former_lease_may_last
    if view.another_leads or view.settings.standby_cluster is not None:
        return True
    return primary_may_run_without_lock and not view.leads
