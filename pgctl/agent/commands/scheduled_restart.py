"""Checks the conditions and the schedule of a restart against a view. Pure.

A restart may require a role, a server version below a given one, or a pending restart. A *rolling* restart
(`in_turn`) is scheduled for several members, which take turns (`restart_turns`); a *single* one is for this member alone.
"""

from enum import Enum, auto
from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.members.member import ScheduledRestart, Stage, State
from pgctl.model.overview import restarts
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.premises import Premises
from pgctl.model.values import json_values
from pgctl.primitives.units import Wall, version_number
from pgctl.rest.operations import Restart

MAX_LOOPS_LATE = 1.5
"""A scheduled restart is dropped when it is late by this many times loop_wait."""
_RESTARTED_MEANWHILE = "the server was restarted meanwhile"


class Timing(Enum):
    """A scheduled restart that is not dropped either keeps waiting, or is to begin now."""

    WAITS = auto()
    DUE = auto()


class Dropped(NamedTuple):
    """The scheduled restart will not be done, for this reason."""

    why: str


def from_request(request: Restart, view: View, by: str) -> ScheduledRestart:
    """Returns the restart that is requested. Its `schedule` is empty for an immediate one."""
    postmaster = view.server.postmaster
    start_time = postmaster.start_time if postmaster else None
    if request.in_turn and request.restart_pending:
        # A scheduled restart is dropped if the server's start time changes. A rolling restart for pending settings must not
        # be: settings may still be pending after another restart, and the leader would then get them before this server.
        start_time = None
    scheduled_at, _ = json_values.timestamp(request.schedule)
    return ScheduledRestart(
        schedule=scheduled_at.isoformat() if scheduled_at else "",
        postmaster_start_time=start_time,
        role=request.role,
        postgres_version=request.postgres_version,
        restart_pending=request.restart_pending,
        timeout=json_values.seconds(request.timeout),
        by=by,
        stage=Stage.WAITING if request.in_turn else None,
    )


def with_premises(restart: ScheduledRestart, premises: Premises | None, view: View) -> ScheduledRestart:
    """Returns a single restart that was announced for a standby with the condition that this is still one when it is due."""
    is_for_standby = premises is not None and premises.leader not in ("", view.me) and restart.stage is None
    return restart._replace(role="replica") if is_for_standby and not restart.role else restart


def unmet_condition(restart: ScheduledRestart, view: View) -> str | None:
    """Returns a sentence about the first condition of the restart that does not hold, or None if all hold."""
    server = view.server
    if restart.role and restart.role != member_role(view):
        return f"the role is {member_role(view)}, not {restart.role}"
    if restart.postgres_version and server.version >= version_number(restart.postgres_version):
        return f"the server's version is not below {restart.postgres_version}"
    if restart.restart_pending and not server.pending_restart:
        return "no restart is pending" if server.queried else "the server cannot be asked whether a restart is pending"
    # A standby cannot lower a limit such as max_connections before the primary has, so a restart would change nothing.
    if restart.restart_pending and restarts.are_all_blocked(server.pending_restart):
        return "the lowered limits wait for the primary's"
    return None


def failed_start_blocker(restart: ScheduledRestart, view: View) -> str | None:
    """Returns why a restart for pending settings is refused: some server has failed to start with them. Otherwise None.

    A restart without the condition `restart_pending` is never refused for that reason.
    """
    if not restart.restart_pending:
        return None
    if view.server.failed_start is not None:
        return f"{view.server.failed_start}; take that change back"
    return restarts.blocker(view.cluster, except_member=view.me) if view.cluster is not None else None


def decide_single_restart(
    restart: ScheduledRestart, view: View, wall: Wall, busy_reason: str | None = None
) -> Timing | Dropped:
    """Returns whether a restart that is scheduled for this member alone waits, is due, or is dropped.

    In maintenance mode, and while the member is busy, it waits, and is dropped once it is too late.
    """
    seconds_late = wall - restarts.due_at(restart)
    if was_restarted_meanwhile(restart, view.server):
        return Dropped(_RESTARTED_MEANWHILE)
    if seconds_late < 0:
        return Timing.WAITS
    if seconds_late > MAX_LOOPS_LATE * view.settings.loop_wait:
        return Dropped(f"it was missed by {seconds_late:.0f} s" + (f": {busy_reason}" if busy_reason else ""))
    if view.settings.pause or busy_reason:
        return Timing.WAITS
    reason = reason_to_drop(restart, view)
    return Timing.DUE if reason is None else Dropped(reason)


def reason_to_drop(restart: ScheduledRestart, view: View) -> str | None:
    """Returns why a restart whose time has come is not done, or None."""
    if was_restarted_meanwhile(restart, view.server):
        return _RESTARTED_MEANWHILE
    reason = unmet_condition(restart, view) or failed_start_blocker(restart, view)
    return reason or _why_untried(restart, view) or why_clone_would_end(view)


def _why_untried(restart: ScheduledRestart, view: View) -> str | None:
    """Keeps the leader from trying a change first. A single restart names only the leader, which waives that rule."""
    if restart.stage is None or view.cluster is None:
        return None
    serving = [member.name for member in view.cluster.members if member.state == State.RUNNING]
    return restarts.why_untried(view.cluster, view.me, serving, tried={})


def clone_in_progress(view: View) -> str | None:
    """Returns a phrase that names the clone which a restart of the server here would end, or None."""
    return None if view.last_read is None else restarts.clone_in_progress(view.last_read, view.me, view.server.senders)


def why_clone_would_end(view: View) -> str | None:
    clone = clone_in_progress(view)
    return None if clone is None else f"the restart would have ended {clone}"


def was_restarted_meanwhile(restart: ScheduledRestart, server: ServerState) -> bool:
    """Returns whether the server was restarted after this restart was scheduled."""
    start_time = server.postmaster.start_time if server.postmaster else None
    return bool(restart.postmaster_start_time and start_time and restart.postmaster_start_time != start_time)


def member_role(view: View) -> str:
    """Returns this member's role as the conditions of a restart name it: `primary`, `standby_leader` or `replica`."""
    if view.server.phase is Phase.PRIMARY:
        return "primary"
    is_leader = view.cluster is not None and view.cluster.leader_name == view.me
    return "standby_leader" if is_leader and view.settings.standby_cluster is not None else "replica"
