"""This module judges whether a new client could connect to the server and commit, and what helps if not. It does no I/O.

Invariant: a server that makes progress has not failed, however slow it is. A disk fails only while no WAL at all is flushed,
a postmaster only while it starts no process, and queries only while the server shows no other sign of work (`Phase.HUNG`).
Waits for locks and for standbys are never measured. No other rule stops a server only because it is slow or silent.

A failure is reported after a third of `primary_probe_timeout`, and the agent acts after all of it. Standbys are probed too,
as often, so one that has the same trouble has withdrawn from the election by then. Trouble that only a primary has, as it
comes with the load, cannot be seen on them: for that the number of failovers is limited.
"""

from typing import NamedTuple

from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_state import Phase
from pgctl.model.server.serving import Cause, FailedProbe
from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

FAILOVER_RULE = "lead.25"
"""The rule by which a leader whose server does not serve releases the leader lock."""
MAX_FAILOVERS = 2
RECENT_WINDOW = 3600.0
"""Within this many seconds that rule makes at most MAX_FAILOVERS failovers, and a restart is tried first only once."""
WRITE_STALLED_AFTER = 2.0
"""Seconds after which a write that has not ended is the likely reason for whatever else hangs."""


class Serving(NamedTuple):
    """The agent remembers these signs of whether its server makes progress."""

    lsn: Lsn | None = None
    moved_at: Instant = Instant(0)
    """When the WAL was first seen at that position."""
    waiting_since: Instant | None = None
    """Since when every reading has found a process that waits for a write of WAL."""
    restarted_at: Instant | None = None
    """When this member last killed its server to start it again."""
    silent_since: Instant | None = None
    """Since when every reading has found the server hung."""


def observe(view: View) -> Serving:
    """Returns the memory of the server's progress for this cycle."""
    last = view.recall(Serving)
    server = view.server
    if server.lsn not in (None, last.lsn):
        last = last._replace(lsn=server.lsn, moved_at=view.now)
    waits_for_disk = server.waits_for_disk and not server.problem  # without a session it is only the last known value
    job_runs_server = view.busy and view.running is not None and not isinstance(view.running.job, Stop)
    is_silent = server.phase is Phase.HUNG and not server.lost_data and not job_runs_server
    return last._replace(
        waiting_since=view.began(last.waiting_since) if waits_for_disk else None,
        silent_since=view.began(last.silent_since) if is_silent else None,
    )


def failure(view: View) -> FailedProbe | None:
    """Returns why the server does not serve at present, even if that has only just begun. Returns None if it serves."""
    if not view.settings.primary_probe_timeout:
        return None
    if (disk_failure := _disk_failure(view)) is not None:
        return disk_failure
    probe = view.server.probe
    # No login is tried while a write hangs, so the last one says nothing of the present.
    write_hangs = probe.write is not None and view.since(probe.write.since) >= WRITE_STALLED_AFTER
    login_failure = None if write_hangs else probe.login
    silent_since = view.recall(Serving).silent_since
    if silent_since is None:
        return login_failure
    if login_failure is None:
        return FailedProbe(Cause.QUERIES, silent_since)
    return login_failure._replace(since=min(login_failure.since, silent_since))


def _disk_failure(view: View) -> FailedProbe | None:
    """Returns a failure if a write of the probe or of the server hangs, and the WAL has not advanced meanwhile."""
    remembered = view.recall(Serving)
    server_write = None if remembered.waiting_since is None else FailedProbe(Cause.DISK, remembered.waiting_since)
    oldest = min(filter(None, (view.server.probe.write, server_write)), key=lambda write: write.since, default=None)
    if oldest is None:
        return None
    stalled_since = max(oldest.since, remembered.moved_at)
    return oldest._replace(since=stalled_since) if view.since(stalled_since) >= WRITE_STALLED_AFTER else None


def reported_failure(view: View) -> FailedProbe | None:
    """Returns the failure once it has lasted long enough to keep clients away and to tell people."""
    found = failure(view)
    return found if found is not None and view.since(found.since) >= view.settings.probe_interval else None


def problem(view: View) -> str | None:
    """Returns the reported failure as a message for the member key."""
    return f"it does not serve: {found}" if (found := reported_failure(view)) else None


def time_left(view: View) -> float:
    """Returns the seconds until this member acts on the failure. After a restart the server has the whole time again."""
    found = failure(view)
    restarted_at = view.recall(Serving).restarted_at
    failing_since = None if found is None else max(found.since, restarted_at or found.since)
    return view.settings.primary_probe_timeout - view.since(failing_since)


def has_timed_out(view: View) -> bool:
    """Returns whether the server has not served for all of `primary_probe_timeout`."""
    return failure(view) is not None and time_left(view) <= 0


def must_act_on_failure(view: ReadView) -> bool:
    """Returns whether this member must act on the failure now. It never does in a pause, or without a leader."""
    return view.cluster.leader is not None and not view.settings.pause and has_timed_out(view)


def is_disk_stalled(view: View) -> bool:
    """Returns whether the server does not serve because its disk hangs.

    If it were stopped now it could not start again, and its start would hang where nothing can end it.
    """
    found = failure(view)
    return found is not None and found.cause is Cause.DISK


def was_restarted_recently(view: View) -> bool:
    """Returns whether this member has killed its server within RECENT_WINDOW, to start it again."""
    restarted_at = view.recall(Serving).restarted_at
    return restarted_at is not None and view.since(restarted_at) < RECENT_WINDOW


def why_no_restart(view: View) -> str | None:
    """Returns why a restart cannot help, or None if it may. A useless restart would end the sessions that still work."""
    found = failure(view)
    if found is None or found.cause in (Cause.POSTMASTER, Cause.QUERIES):
        return None
    if found.cause is Cause.DISK:
        return "the server would hang on the same disk"
    if also_failing := [peer.name for peer in view.peers or () if peer.probe_failure == found.cause]:
        return f"new sessions also fail on {', '.join(also_failing)}"
    return "it was tried a short while ago" if was_restarted_recently(view) else None


def recent_failovers(view: ReadView) -> int:
    """Returns how often the event history shows that a leader has lately given way because its server did not serve."""
    times = (
        json_values.timestamp(event.at)[0] for event in view.cluster.event_history.events if event.rule == FAILOVER_RULE
    )
    return sum(at is not None and view.wall - at.timestamp() < RECENT_WINDOW for at in times)
