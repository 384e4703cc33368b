"""Since when the cluster has accepted no writes, as far as this member can prove it. Pure.

Invariant. The downtime in an event is exact, or a range that contains it. It is exact only if the agent itself stopped a
primary that was serving. Otherwise it began between the last sign of a commit and the first sign of the failure. A
connection that still streams is no sign of a commit, as it outlives a lost host by many seconds. A commit from before
this agent watched may have ended a stall, so it counts as MAX_UNNOTICED_STALL earlier.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.failover import failsafe, serving
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.view import View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.event_history.events import WriteDowntime
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import sync
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant

MAX_UNNOTICED_STALL = 15.0
"""Seconds for which a primary may seem well and commit nothing. One that is quiet for longer counts as idle."""
MAX_UNCERTAINTY = 600.0
"""Seconds between the bounds, beyond which the upper one says nothing: the cluster was idle."""
QUIET_AFTER = 1.0
"""Seconds without a commit, after which the primary may have stalled."""
_BETWEEN_PROBES = 0.5


class Outage(NamedTuple):
    accepted_at: Instant | None = None
    """The last time at which writes are known to have been accepted."""
    refused_since: Instant | None = None
    """The first time from which they are known to have been refused; None while they may be accepted."""
    served: bool = False
    """The server here was a healthy primary when it last ran."""
    failed_probe: bool = False
    """It ran and did not serve, so WAL that it wrote meanwhile does not show that a new client could commit."""


class Commits(NamedTuple):
    """The commits that this standby has replayed, by the calendar time of the primary."""

    last: float | None = None
    quiet: bool = False
    """No other one has followed it for a while."""
    acknowledged: float | None = None
    """The last one, unless that ended a silence: a primary that stalled may send a commit, and be lost before it answers."""


def observe_commits(view: View) -> Commits:
    known, (replayed, _) = view.recall(Commits), json_values.timestamp(view.server.replay_timestamp)
    if replayed is None:
        return Commits()
    last = replayed.timestamp()
    quiet = view.wall - last > QUIET_AFTER
    if known.last is None and quiet:
        return Commits(last, quiet, last - MAX_UNNOTICED_STALL)
    return Commits(last, quiet, known.acknowledged if last == known.last else known.last if known.quiet else last)


def observe(view: View) -> Outage:
    """An outage ends only after the job that ends it, as that one's event needs it."""
    found, server = _outage_so_far(view), view.server
    if view.busy and found.refused_since is not None:
        return found
    # An observer sees the last cycle's memory, by which a busy server would seem to have flushed no WAL since.
    failure = serving.reported_failure(replace(view, memory=view.memory.put(serving.observe(view))))
    if server.phase in (Phase.PRIMARY, Phase.HUNG) and not server.standby_signal and failure is not None:
        last_passed = Instant(failure.since - view.settings.probe_interval - view.settings.loop_wait)
        return Outage(min(last_passed, found.accepted_at or last_passed), failed_probe=True)
    if server.phase is Phase.PRIMARY and not server.problem:
        return Outage(view.now, served=True)
    unknown = server.phase in (Phase.PRIMARY, Phase.HUNG) or _others_may_accept_writes(view)
    return Outage(found.accepted_at) if unknown else found


def ended_at(view: View, end: Instant) -> WriteDowntime | None:
    """The downtime that a job has ended at `end`; None if there was none."""
    accepted_at, refused_since, *_ = _outage_so_far(view)
    if refused_since is None:
        return None
    least = round(max(0.0, end - refused_since), 3)
    if accepted_at is None or refused_since - accepted_at > MAX_UNCERTAINTY:
        return WriteDowntime(least, None)
    return WriteDowntime(least, max(least, round(end - accepted_at, 3)))


def seen_at(view: View) -> Instant:
    """Returns the time by which the server was in the state that the view has."""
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


def plus_standby_wait(refused: WriteDowntime, waited: WriteDowntime) -> WriteDowntime:
    """Adds the wait for the standbys to a downtime. An exact one stays a single figure if two close probes saw its end."""
    least = refused.min_s + waited.min_s
    if refused.max_s is None or waited.max_s is None:
        return WriteDowntime(round(least, 3), None)
    most = refused.max_s + waited.max_s
    if refused.min_s == refused.max_s and most - least <= _BETWEEN_PROBES:
        middle = round((least + most) / 2, 3)
        return WriteDowntime(middle, middle)
    return WriteDowntime(round(least, 3), round(most, 3))


def _outage_so_far(view: View) -> Outage:
    """What is remembered, with this view's signs of when the outage began."""
    last, job, server = view.recall(Outage), view.job, view.server
    cut_off = job.cut_off if job is not None else None
    if job is not None and cut_off is not None and last.served and view.began(last.refused_since) >= job.started:
        return Outage(cut_off, cut_off)
    known_down = server.phase not in (Phase.PRIMARY, Phase.HUNG) and (view.cluster is not None or last.served)
    promoting = job.started if job is not None and isinstance(job.job, Promote) else None
    since = last.refused_since or cut_off or promoting or (seen_at(view) if known_down else None)
    if since is None or view.another_leads:
        return last
    accepted_at = last.accepted_at if last.failed_probe else _last_write_accepted_at(view, last, since)
    return last._replace(accepted_at=accepted_at, refused_since=max(since, accepted_at or since))


def _last_write_accepted_at(view: View, last: Outage, refused_since: Instant) -> Instant | None:
    """By the last WAL that a crashed primary wrote, or by the last commit that a standby has replayed."""
    server, known = view.server, last.accepted_at
    if server.wal_written_at is not None and known != refused_since:
        written = _to_instant(view, server.wal_written_at)
        idle = known is not None and written < known - MAX_UNNOTICED_STALL
        if idle or written > refused_since:
            return known
        # WAL is still written while a disk hangs, though no commit is flushed.
        return written if last.served else Instant(written - MAX_UNNOTICED_STALL)
    if (commit := observe_commits(view).acknowledged) is not None:
        committed = _to_instant(view, commit)
        return committed if known is None else max(known, committed)
    return known


def _to_instant(view: View, wall: float) -> Instant:
    return Instant(min(seen_at(view), view.now + (wall - view.wall)))


def _others_may_accept_writes(view: View) -> bool:
    """Also without the leader lock: in a pause, in failsafe mode, after the DCS has lost its keys, or in another cluster."""
    unlocked = view.settings.pause or failsafe.promised(view) or view.now < (view.recall(Vacancy).former_lease_until or 0)
    return view.another_leads or view.settings.standby_cluster is not None or (unlocked and not view.leads)
