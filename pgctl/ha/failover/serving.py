"""This module judges whether a new client could connect to the server and commit, and what helps if not. It does no I/O.

A server *serves* if such a client could. The agent finds out by two probes: one logs in, and one writes to the disk.
`probe.login` and `probe.write` in the server's state are None while they succeed, and otherwise say since when they fail.

Invariant: a server that makes progress has not failed, however slow it is. There are three kinds of stall:

* The disk has failed only while no WAL at all is flushed.
* The postmaster has failed only while it starts no process.
* Queries have failed only while the server shows no other sign of work (`Phase.HUNG`).

Waits for locks and for standbys are never measured. No other rule stops a server only because it is slow or unresponsive.

A failure is reported after a third of `primary_probe_timeout`, and the agent acts after all of it. Standbys are probed as
often, so one with the same failure keeps out of the election by then. A failure that comes with the primary's load
cannot be seen on a standby, and may follow each failover. So the number of failovers is limited.
"""

from typing import NamedTuple

from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_state import Phase
from pgctl.model.server.serving import Cause, FailedProbe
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
    """The WAL was first seen at `lsn` at this time."""
    awaits_disk_since: Instant | None = None
    """Since this time every reading has found a process that waits for a write of WAL."""
    restarted_at: Instant | None = None
    """At this time this member last killed its server to start it again."""
    silent_since: Instant | None = None
    """Since this time every reading has found the server hung."""


def observe(view: View) -> Serving:
    """Returns the memory of the server's progress for this cycle."""
    serving = view.recall(Serving)
    server = view.server
    if server.lsn not in (None, serving.lsn):
        serving = serving._replace(lsn=server.lsn, moved_at=view.now)
    # With a `problem` the agent has no session on its server, and `waits_for_disk` is only the last known value.
    waits_for_disk = server.waits_for_disk and not server.problem
    job_owns_server = view.busy and view.running is not None and not isinstance(view.running.job, Stop)
    is_silent = server.phase is Phase.HUNG and not server.lost_data and not job_owns_server
    return serving._replace(
        awaits_disk_since=view.began(serving.awaits_disk_since) if waits_for_disk else None,
        silent_since=view.began(serving.silent_since) if is_silent else None,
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
    # A failed login names the cause. If the server also answers no queries, the failure counts from the earlier of the two.
    silent_since = view.recall(Serving).silent_since
    if silent_since is None:
        return login_failure
    if login_failure is None:
        return FailedProbe(Cause.QUERIES, silent_since)
    return login_failure._replace(since=min(login_failure.since, silent_since))


def _disk_failure(view: View) -> FailedProbe | None:
    """Returns a failure if a write of the probe or of the server hangs, and the WAL has not advanced meanwhile."""
    serving = view.recall(Serving)
    hanging_server_write = None if serving.awaits_disk_since is None else FailedProbe(Cause.DISK, serving.awaits_disk_since)
    hanging_writes = [write for write in (view.server.probe.write, hanging_server_write) if write is not None]
    oldest = min(hanging_writes, key=lambda write: write.since, default=None)
    if oldest is None:
        return None
    stalled_since = max(oldest.since, serving.moved_at)
    return oldest._replace(since=stalled_since) if view.since(stalled_since) >= WRITE_STALLED_AFTER else None


def reported_failure(view: View) -> FailedProbe | None:
    """Returns the failure once it has lasted long enough to keep clients away and to tell people."""
    failed_probe = failure(view)
    if failed_probe is not None and view.since(failed_probe.since) >= view.settings.probe_interval:
        return failed_probe
    return None


def time_until_report(view: View) -> float | None:
    """Returns the seconds until the present failure is reported, or None if there is none, or it is reported already."""
    failed_probe = failure(view)
    if failed_probe is None or reported_failure(view) is not None:
        return None
    return view.settings.probe_interval - view.since(failed_probe.since)


def problem(view: View) -> str | None:
    """Returns the reported failure as a message for the member key."""
    failed_probe = reported_failure(view)
    return f"it does not serve: {failed_probe}" if failed_probe else None


def time_left(view: View) -> float:
    """Returns the seconds until this member acts on the failure. After a restart the server has the whole time again."""
    failed_probe = failure(view)
    restarted_at = view.recall(Serving).restarted_at
    failing_for = 0.0
    if failed_probe is not None:
        failing_since = max(failed_probe.since, restarted_at) if restarted_at else failed_probe.since
        failing_for = view.since(failing_since)
    return view.settings.primary_probe_timeout - failing_for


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
    failed_probe = failure(view)
    return failed_probe is not None and failed_probe.cause is Cause.DISK


def was_restarted_recently(view: View) -> bool:
    """Returns whether this member has killed its server within RECENT_WINDOW, to start it again."""
    restarted_at = view.recall(Serving).restarted_at
    return restarted_at is not None and view.since(restarted_at) < RECENT_WINDOW


def why_no_restart(view: View) -> str | None:
    """Returns why a restart cannot help, or None if it may. A useless restart would end the sessions that still work."""
    failed_probe = failure(view)
    if failed_probe is None or failed_probe.cause in (Cause.POSTMASTER, Cause.QUERIES):
        return None  # a restart replaces the processes that hang
    if failed_probe.cause is Cause.DISK:
        return "the server would hang on the same disk"
    if also_failing := [peer.name for peer in view.peers or () if peer.probe_failure == failed_probe.cause]:
        return f"new sessions also fail on {', '.join(also_failing)}"
    return "it was tried a short while ago" if was_restarted_recently(view) else None


def recent_failovers(view: ReadView) -> int:
    """Returns how often the event history shows that a leader has lately given way because its server did not serve."""
    return sum(event.rule == FAILOVER_RULE for event in view.cluster.event_history.recent(view.wall, RECENT_WINDOW))
