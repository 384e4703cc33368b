"""`POST /stop`: shuts the server down in maintenance mode, as an operator would by pg_ctl. No rule starts it again then."""

from collections.abc import Callable

from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.workers.job_kinds import planned_stop
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.ha.requests import premises
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import JobState, RequestedStop
from pgctl.model.failover import holdups
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase
from pgctl.primitives.errors import OutcomeUnknown, ServerError
from pgctl.rest.operation import DryRun

_CHECKPOINT_WITHIN = 120.0
"""The checkpoint, and then the shutdown, may each go so many seconds without progress."""


def stop(services: SharedServices, command: Command[DryRun]) -> str:
    """Prepares the stop and makes a fast shutdown, if the server runs. Raises ServerError, Refused or OutcomeUnknown."""
    server = services.server
    published = services.published_state
    if not server.is_running():
        return "stopped"
    # This is set before the checkpoint, so that a cycle which finds the server down has begun after it.
    published.requested_stop = RequestedStop(command.requested_by)
    steps = _steps(services)
    try:
        end_holdups = _prepare(services, steps, command)
    except (Refused, ServerError):
        published.requested_stop = None
        raise

    def note_writes_refused() -> None:
        published.requested_stop = RequestedStop(command.requested_by, services.clock.now())

    try:
        deadline = steps.after(_CHECKPOINT_WITHIN)
        server.stop(StopMode.FAST, deadline=deadline, on_closed=note_writes_refused, meanwhile=end_holdups, patient=True)
    except ServerError as error:  # a shutdown that has begun goes on
        was_not_seen_to_begin = published.requested_stop == RequestedStop(command.requested_by)
        if was_not_seen_to_begin:  # or a later crash would be recorded as this stop
            published.requested_stop = None
        raise OutcomeUnknown(error.message, detail=error.detail, hint=error.hint) from error
    return "stopped"


def _steps(services: SharedServices) -> Steps:
    """Returns the steps of a job. This stop runs beside the loop, so no cycle sees its state."""
    state = JobState(Stop(), services.clock.now())

    def change(update: Callable[[JobState], JobState]) -> None:
        nonlocal state
        state = update(state)

    server = services.server
    return Steps(
        server, PoolerWorker(server), None, services.clock, may_write=lambda: False, wake=lambda: None, change=change
    )


def _prepare(services: SharedServices, steps: Steps, command: Command[DryRun]) -> Callable[[], None]:
    """Prepares the shutdown, and returns its watcher. Raises Refused if the stop is no longer right then."""
    is_primary = services.published_state.last_view.server.phase is Phase.PRIMARY
    planned_stop.prepare(steps, _CHECKPOINT_WITHIN, optional=False, dispensable=None if is_primary else ())
    # The server may stay down for long, so the standbys and the archiver get the last WAL unless they have stalled.
    end_holdups = steps.handover_watcher("", wait_for_candidate=True, archiver_grace=holdups.ARCHIVER_WITHIN)
    premise_check.require_now(services, command, premises.against_stop)
    if not services.published_state.last_view.settings.pause:
        raise Refused(409, "the server was not stopped, because maintenance mode has ended meanwhile")
    return end_holdups
