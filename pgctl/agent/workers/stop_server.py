"""`POST /stop`: shuts the server down in maintenance mode, as an operator would by pg_ctl. No rule starts it again then."""

from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.ha import premises
from pgctl.model.server.server_config import StopMode
from pgctl.primitives.errors import OutcomeUnknown, ServerError
from pgctl.primitives.units import Instant
from pgctl.rest.operation import DryRun

_CHECKPOINT_WITHIN = 120.0
"""The checkpoint, and then the shutdown, may each go so many seconds without progress."""


def stop(services: SharedServices, command: Command[DryRun]) -> str:
    """Makes a checkpoint and a fast shutdown, if the server runs. Raises ServerError, Refused or OutcomeUnknown."""
    server = services.server
    if not server.is_running():
        return "stopped"
    server.checkpoint(deadline=Instant(services.clock.now() + _CHECKPOINT_WITHIN))  # so that the shutdown's own is short
    premise_check.require_now(services, command, premises.against_stop)
    if not services.published_state.last_view.settings.pause:
        raise Refused(409, "the server was not stopped, because maintenance mode has ended meanwhile")
    try:
        server.stop(StopMode.FAST, deadline=Instant(services.clock.now() + _CHECKPOINT_WITHIN), patient=True)
    except ServerError as error:  # a shutdown that has begun goes on
        raise OutcomeUnknown(error.message, detail=error.detail, hint=error.hint) from error
    return "stopped"
