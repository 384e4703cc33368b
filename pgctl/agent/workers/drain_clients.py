"""Sends the clients of a drained member away. `pgctl drain` repeats the request until none is left."""

from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.model.server import Phase
from pgctl.postgresql.operations import client_sessions
from pgctl.primitives import net
from pgctl.rest.operations import Clients, EndSessions


def end_sessions(services: SharedServices, command: Command[EndSessions]) -> Clients:
    """Raises Refused, ServerError."""
    view = services.published_state.last_view
    if not view.host.is_drained:
        raise Refused(409, f"{view.me} is not a drained standby")
    proxy = view.settings.proxy
    holds_address = proxy is not None and bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
    if view.server.phase is not Phase.STANDBY:
        return Clients(0, 0, holds_address)
    left, interrupted = client_sessions.end(services.instance(), in_use=command.body.in_use)
    return Clients(left, interrupted, holds_address)
