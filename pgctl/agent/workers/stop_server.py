"""`POST /stop`: shuts the server down in maintenance mode, as an operator would by pg_ctl. No rule starts it again then."""

from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.ha import premises
from pgctl.ha.types.view import RequestedStop
from pgctl.model.server.server_config import StopMode
from pgctl.primitives.errors import OutcomeUnknown, ServerError
from pgctl.primitives.units import Instant
from pgctl.rest.operation import DryRun

_CHECKPOINT_WITHIN = 120.0
"""The checkpoint, and then the shutdown, may each go so many seconds without progress."""


def stop(services: SharedServices, command: Command[DryRun]) -> str:
    """Makes a checkpoint and a fast shutdown, if the server runs. Raises ServerError, Refused or OutcomeUnknown."""
    server = services.server
    published = services.published_state
    if not server.is_running():
        return "stopped"
    # This is set before the checkpoint, so that a cycle which finds the server down has begun after it.
    published.requested_stop = RequestedStop(command.requested_by)
    try:
        _prepare(services, command)
    except (Refused, ServerError):
        published.requested_stop = None
        raise

    def note_writes_refused() -> None:
        published.requested_stop = RequestedStop(command.requested_by, services.clock.now())

    try:
        deadline = Instant(services.clock.now() + _CHECKPOINT_WITHIN)
        server.stop(StopMode.FAST, deadline=deadline, on_closed=note_writes_refused, patient=True)
    except ServerError as error:  # a shutdown that has begun goes on
        was_not_seen_to_begin = published.requested_stop == RequestedStop(command.requested_by)
        if was_not_seen_to_begin:  # or a later crash would be recorded as this stop
            published.requested_stop = None
        raise OutcomeUnknown(error.message, detail=error.detail, hint=error.hint) from error
    return "stopped"


def _prepare(services: SharedServices, command: Command[DryRun]) -> None:
    """Makes a checkpoint, so that the shutdown's own is short. Raises Refused if the stop is no longer right then."""
    services.server.checkpoint(deadline=Instant(services.clock.now() + _CHECKPOINT_WITHIN))
    premise_check.require_now(services, command, premises.against_stop)
    if not services.published_state.last_view.settings.pause:
        raise Refused(409, "the server was not stopped, because maintenance mode has ended meanwhile")
