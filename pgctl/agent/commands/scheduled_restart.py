"""Checks the conditions and the schedule of a restart against a view. Pure.

A restart may require a role, a server version below a given one, or a pending restart.
"""

from enum import Enum, auto
from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.members.member import ScheduledRestart, Stage
from pgctl.model.overview import restarts
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.values import json_values
from pgctl.primitives.units import Wall, version_number
from pgctl.rest.operations import Restart

MAX_LOOPS_LATE = 1.5
"""A scheduled restart is dropped when it is late by this many times loop_wait."""
_OBSOLETE = "the server was restarted meanwhile"


class Turn(Enum):
    WAITS = auto()
    DUE = auto()


class Dropped(NamedTuple):
    why: str


def from_request(request: Restart, view: View, by: str) -> ScheduledRestart:
    """Returns the restart that is asked for. Its `schedule` is empty for an immediate one."""
    postmaster = view.server.postmaster
    started = postmaster.start_time if postmaster else None
    if request.in_turn and request.restart_pending:
        started = None  # another restart may leave settings pending, and the leader must not get them first
    at, _ = json_values.timestamp(request.schedule)
    conditions = (request.role, request.postgres_version, request.restart_pending)
    stage = Stage.WAITING if request.in_turn else None
    return ScheduledRestart(
        at.isoformat() if at else "", started, *conditions, json_values.seconds(request.timeout), by, stage
    )


def unmet_condition(restart: ScheduledRestart, view: View) -> str | None:
    """The condition that does not hold, in words; None when all hold."""
    server = view.server
    if restart.role and restart.role != member_role(view):
        return f"the role is {member_role(view)}, not {restart.role}"
    if restart.postgres_version and server.version >= version_number(restart.postgres_version):
        return f"the server's version is not below {restart.postgres_version}"
    if restart.restart_pending and not server.pending_restart:
        return "no restart is pending" if server.queried else "the server cannot be asked whether a restart is pending"
    if restart.restart_pending and restarts.are_all_blocked(server.pending_restart):
        return "the lowered limits wait for the primary's"
    return None


def failed_start_blocker(restart: ScheduledRestart, view: View) -> str | None:
    """Why no restart for pending settings is done: a server has failed to start with them. Any other restart insists."""
    if not restart.restart_pending:
        return None
    if view.server.failed_start is not None:
        return f"{view.server.failed_start}; take that change back"
    return restarts.blocker(view.cluster, apart_from=view.me) if view.cluster is not None else None


def decide_single_restart(restart: ScheduledRestart, view: View, wall: Wall) -> Turn | Dropped:
    """What becomes of a scheduled restart of this member alone. In maintenance mode it waits until it is too late."""
    late = wall - restarts.due_at(restart)
    if was_restarted_meanwhile(restart, view.server):
        return Dropped(_OBSOLETE)
    if late < 0:
        return Turn.WAITS
    if late > MAX_LOOPS_LATE * view.settings.loop_wait:
        return Dropped(f"it was missed by {late:.0f} s")
    if view.settings.pause:
        return Turn.WAITS
    why = reason_to_drop(restart, view)
    return Turn.DUE if why is None else Dropped(why)


def reason_to_drop(restart: ScheduledRestart, view: View) -> str | None:
    """Returns why a restart whose time has come is not done, or None."""
    return (
        _OBSOLETE
        if was_restarted_meanwhile(restart, view.server)
        else unmet_condition(restart, view) or failed_start_blocker(restart, view)
    )


def was_restarted_meanwhile(restart: ScheduledRestart, server: ServerState) -> bool:
    """Whether the server was restarted after this restart was scheduled."""
    now = server.postmaster.start_time if server.postmaster else None
    return bool(restart.postmaster_start_time and now and restart.postmaster_start_time != now)


def member_role(view: View) -> str:
    """This member's role as restart conditions name it: `primary`, `standby_leader` or `replica`."""
    if view.server.phase is Phase.PRIMARY:
        return "primary"
    leads = view.cluster is not None and view.cluster.leader_name == view.me
    return "standby_leader" if leads and view.settings.standby_cluster is not None else "replica"
