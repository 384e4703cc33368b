"""This module says how long a leader waits for its own server, and when that has crashed too often. It does no I/O.

A crashed primary that recovers in place loses nothing, while a standby has only the WAL that it has received. So the agent
restarts the primary at once. It *gives way*, which means that it releases the leader lock, in these cases:

* The server failed to start MAX_STARTS times, or crashed MAX_CRASHES times within CRASH_WINDOW.
* It is not up within `primary_start_timeout`. If that is 0, no restart is tried.
* It is not up within SHORT_START_TIMEOUT, replication is synchronous, and a failover would do no harm.
* It is not up within SHORT_START_TIMEOUT, and its data was cloned or rewound and is not consistent yet. That happens when a
  standby cluster is promoted just after its leader was rewound.
* `failover_on_crash` is on, a standby is ready, a failover would do no harm, and recovery is slower. That is clear at once
  if there is much WAL to replay. Otherwise recovery gets FAILOVER_DURATION, because only a try shows how slow the disk is.
* Its data is stale, as after a snapshot of its host was restored, and another member has more of its WAL.

In each case the leader keeps waiting if no other member can take over. `giving_way` says what counts as harm, and when
repeated crashes are no reason for a failover.

A promotion also has `primary_start_timeout`, but never less than SHORT_START_TIMEOUT. It may have much to replay, and a
stopped server begins that replay again. So a promotion is given up only for a member that could accept writes at once.
"""

from typing import NamedTuple

from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.types.jobs import Owns, Promote, StartPrimary
from pgctl.ha.types.view import View
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import replay
from pgctl.primitives.units import Instant

MAX_STARTS = 3
MAX_CRASHES = 3
CRASH_WINDOW = 300.0
"""A leader gives way if its server crashes MAX_CRASHES times within this many seconds."""
SHORT_START_TIMEOUT = 10.0
"""A server has at most this many seconds to come up where a failover loses nothing."""
FAILOVER_DURATION = 0.7
"""A failover takes about this many seconds."""
MUCH_WAL = 64 * 1024**2
"""Bytes since the last checkpoint, which no server replays and writes out within FAILOVER_DURATION seconds."""
_SLIGHT_BACKLOG = 1024**2
"""A standby with fewer bytes than this to replay counts as quicker than any crash recovery."""
REACQUIRE_DELAY = 10.0
"""Seconds that others have to acquire the leader lock that this member released, before it may acquire it again."""
NOT_UP = (Phase.DOWN, Phase.STARTING)


class Downtime(NamedTuple):
    """The leader remembers when its server has crashed, and since when the server has not been a primary."""

    primary_up: bool = False
    """The server was a primary at the last probe."""
    since: Instant | None = None
    """The server has not been a primary since this time."""
    crashes: tuple[Instant, ...] = ()
    """The server crashed at these times within CRASH_WINDOW."""
    giving_way: bool = False
    """This member has stopped the server so that another member can take over."""
    gave_up_at: Instant | None = None
    """This member released the leader lock at this time, because its server failed. It is None once another leads."""
    needs_recovery: bool = False
    """The server went down as a primary without a shutdown checkpoint, and no job had stopped it."""
    stopped_by_job: bool = False


def observe(view: View) -> Downtime:
    """Returns the memory of the server's downtime and crashes for this cycle.

    A server that a job has stopped did not crash. No downtime is counted in a pause, or while the member is not the leader.
    """
    downtime = view.recall(Downtime)
    phase = view.server.phase
    if view.another_leads:
        downtime = downtime._replace(gave_up_at=None)
    is_leader = view.lease.held or view.leads
    if not is_leader or view.settings.pause:
        return Downtime(gave_up_at=downtime.gave_up_at)
    awaits_promotion = phase is Phase.STANDBY and remote_primary.standby_cluster(view) is None
    if phase in NOT_UP or awaits_promotion:
        return _observe_while_not_up(view, downtime, awaits_promotion=awaits_promotion)
    # A primary that hangs or is stopping still counts as up, so that its end is counted as a crash.
    is_ending_primary = downtime.primary_up and phase in (Phase.HUNG, Phase.STOPPING)
    return downtime._replace(
        primary_up=phase is Phase.PRIMARY or is_ending_primary,
        since=None,
        giving_way=downtime.giving_way and phase is not Phase.PRIMARY,
    )


def _observe_while_not_up(view: View, downtime: Downtime, *, awaits_promotion: bool) -> Downtime:
    """Returns the memory of a leader whose server is down, starts, or awaits its promotion. A new crash is added."""
    stopped_by_job = _may_job_have_stopped_server(view)
    crashes = tuple(at for at in downtime.crashes if view.now - at <= CRASH_WINDOW)
    if downtime.primary_up and not stopped_by_job and not awaits_promotion:
        crashes = (*crashes, view.now)
    if downtime.since is None:  # the downtime begins, and only now does pg_control show how the server went down
        control = view.server.control
        primary_stopped_uncleanly = control is not None and divergence.was_primary(control) and not control.cleanly_stopped
        needs_recovery = primary_stopped_uncleanly and not stopped_by_job and not view.server.standby_signal
        downtime = downtime._replace(needs_recovery=needs_recovery, stopped_by_job=stopped_by_job)
    return downtime._replace(primary_up=False, since=view.began(downtime.since), crashes=crashes)


def _may_job_have_stopped_server(view: View) -> bool:
    """Returns whether a job that runs, or has just ended, owns the server for anything but its start or its promotion."""
    state = view.job
    return state is not None and state.owns is not Owns.NOTHING and not isinstance(state.job, StartPrimary | Promote)


def start_timeout(view: View) -> float:
    """Returns the seconds that the server has to come up, or to be promoted."""
    limit = view.settings.primary_start_timeout
    if view.server.phase is Phase.STANDBY:
        return max(SHORT_START_TIMEOUT, view.settings.start_timeout)
    if view.recall(Downtime).stopped_by_job and remote_primary.standby_cluster(view) is not None:
        limit = limit or SHORT_START_TIMEOUT  # a demotion is no crash, so its server is started
    control = view.server.control
    is_inconsistent_clone = view.server.standby_signal and control is not None and control.incomplete
    return min(limit, SHORT_START_TIMEOUT) if view.settings.synchronous or is_inconsistent_clone else limit


def is_start_overdue(view: View) -> bool:
    """Returns whether the server should be up by now."""
    since = view.recall(Downtime).since
    return since is not None and view.now - since >= start_timeout(view)


def time_until_failover_is_quicker(view: View) -> float | None:
    """Returns the seconds until a failover counts as quicker than the crash recovery here, or None if it never will."""
    downtime = view.recall(Downtime)
    server = view.server
    is_restored_backup = bool(server.to_recover)
    is_recovering = downtime.needs_recovery and server.phase in NOT_UP and not is_restored_backup
    if not (view.settings.failover_on_crash and view.settings.synchronous and view.leads and is_recovering):
        return None
    return 0.0 if has_much_to_recover(view) else max(0.0, FAILOVER_DURATION - view.since(downtime.since))


def has_much_to_recover(view: View) -> bool:
    """Returns whether crash recovery has so much WAL to replay that a failover is certainly quicker."""
    return _wal_to_recover(view) >= MUCH_WAL


def replays_sooner(view: View, standby: PeerStatus) -> bool:
    """Returns whether the standby has less WAL to replay than the crash recovery here, and not much."""
    backlog = replay.backlog(standby.lsn, standby.replayed)
    is_quicker = backlog < _wal_to_recover(view) or backlog < _SLIGHT_BACKLOG
    return is_quicker and backlog < replay.BACKLOG_STEP


def _wal_to_recover(view: View) -> int:
    """Returns the bytes of WAL from the last checkpoint's redo point to the end, which crash recovery must replay."""
    server = view.server
    return replay.backlog(server.wal_end.lsn if server.wal_end else None, server.redo_lsn)


def is_promotion_overdue(view: View) -> bool:
    """Returns whether this member is the leader, and its promotion takes too long or has failed too often."""
    awaits_promotion = view.server.phase is Phase.STANDBY and view.recall(Downtime).since is not None
    return awaits_promotion and (is_start_overdue(view) or view.recall(Retries).start_failures >= MAX_STARTS)


def lets_others_lead(view: View) -> bool:
    """Returns whether this member has just released the leader lock because its server did not come up.

    The other members see the tag nofailover meanwhile, so they do not wait for it.
    """
    gave_up_at = view.recall(Downtime).gave_up_at
    return gave_up_at is not None and view.now - gave_up_at < REACQUIRE_DELAY
