"""Whether the server here serves, that is, whether a new client could connect and commit; and what helps if not. Pure.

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
MAX_FAILOVERS, RECENT_WINDOW = 2, 3600.0
"""So many failovers by that rule within so many seconds. Within them a restart is tried first only once, too."""
WRITE_STALLED_AFTER = 2.0
"""Seconds after which a write that has not ended is the likely reason for whatever else hangs."""


class Serving(NamedTuple):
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
    last, server = view.recall(Serving), view.server
    if server.lsn not in (None, last.lsn):
        last = last._replace(lsn=server.lsn, moved_at=view.now)
    waits = server.waits_for_disk and not server.problem  # without a session it is only the last known value
    job_runs_server = view.busy and view.running is not None and not isinstance(view.running.job, Stop)
    is_silent = server.phase is Phase.HUNG and not server.lost_data and not job_runs_server
    return last._replace(
        waiting_since=view.began(last.waiting_since) if waits else None,
        silent_since=view.began(last.silent_since) if is_silent else None,
    )


def failure(view: View) -> FailedProbe | None:
    """Why the server does not serve at present, however short that has been so."""
    probe, known = view.server.probe, view.recall(Serving)
    if not view.settings.primary_probe_timeout:
        return None
    waiting = None if known.waiting_since is None else FailedProbe(Cause.DISK, known.waiting_since)
    disk = min(filter(None, (probe.write, waiting)), key=lambda each: each.since, default=None)
    if disk is not None and view.since(since := max(disk.since, known.moved_at)) >= WRITE_STALLED_AFTER:
        return disk._replace(since=since)
    # No login is tried while a write hangs, so the last one says nothing of the present.
    login = probe.login if probe.write is None or view.since(probe.write.since) < WRITE_STALLED_AFTER else None
    if known.silent_since is None:
        return login
    if login is None:
        return FailedProbe(Cause.QUERIES, known.silent_since)
    return login._replace(since=min(login.since, known.silent_since))


def reported_failure(view: View) -> FailedProbe | None:
    """The failure, once it has lasted long enough to keep clients away and to tell people."""
    found = failure(view)
    return found if found is not None and view.since(found.since) >= view.settings.probe_interval else None


def problem(view: View) -> str | None:
    """The same for the member key."""
    return f"it does not serve: {found}" if (found := reported_failure(view)) else None


def time_left(view: View) -> float:
    """Seconds until this member acts on the failure. After a restart the server has the whole time again."""
    found, restarted_recently = failure(view), view.recall(Serving).restarted_at
    return view.settings.primary_probe_timeout - view.since(found and max(found.since, restarted_recently or found.since))


def time_over(view: View) -> bool:
    """Returns whether the server has not served for all of `primary_probe_timeout`."""
    return failure(view) is not None and time_left(view) <= 0


def overdue(view: ReadView) -> bool:
    """Whether this member has to act. It does not in a pause."""
    return view.cluster.leader is not None and not view.settings.pause and time_over(view)


def disk_stalled(view: View) -> bool:
    """A server that is stopped now could not start again, and its start would hang where nothing can end it."""
    found = failure(view)
    return found is not None and found.cause is Cause.DISK


def restarted_recently(view: View) -> bool:
    at = view.recall(Serving).restarted_at
    return at is not None and view.since(at) < RECENT_WINDOW


def why_no_restart(view: View) -> str | None:
    """Why a restart cannot help. It would only end the sessions that still work."""
    found = failure(view)
    if found is None or found.cause in (Cause.POSTMASTER, Cause.QUERIES):
        return None
    if found.cause is Cause.DISK:
        return "the server would hang on the same disk"
    if alike := [peer.name for peer in view.peers or () if peer.probe_failure == found.cause]:
        return f"new sessions also fail on {', '.join(alike)}"
    return "it was tried a short while ago" if restarted_recently(view) else None


def recent_failovers(view: ReadView) -> int:
    """How often a leader has lately given way because its server did not serve, by the event history."""
    times = (
        json_values.timestamp(event.at)[0] for event in view.cluster.event_history.events if event.rule == FAILOVER_RULE
    )
    return sum(at is not None and view.wall - at.timestamp() < RECENT_WINDOW for at in times)
