"""Sends the clients of a drained member away. `pgctl drain` repeats the request until none is left."""

from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.drains import Closing
from pgctl.primitives import net
from pgctl.rest.operations import Clients, EndSessions


def end_sessions(services: SharedServices, command: Command[EndSessions]) -> Clients:
    """Ends the client sessions that the request selects, and reports what is left. Raises Refused or ServerError."""
    request = command.body
    view = services.published_state.last_view
    if not view.host.is_drained:
        raise Refused(409, f"{view.me} is not a drained standby")
    proxy = view.settings.proxy
    # The answer also says whether this host still has the cluster's virtual IP address.
    holds_address = proxy is not None and bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
    if view.server.phase is not Phase.STANDBY:
        return Clients(left=0, interrupted=0, holds_address=holds_address)
    # A client that is sent away too early comes back through its load balancer.
    balancers = services.role_checks.balancers_still_sending(services.clock.now()) if request.after_balancers else ()
    sessions = services.server.end_client_sessions(Closing.NONE if balancers else _sessions_to_close(request))
    if sessions.newest_at is not None:
        services.role_checks.note_session(sessions.newest_at)
    # `sessions.interrupted` has the age, in seconds, of each transaction that was interrupted.
    interrupted_within_grace = sum(age < request.grace for age in sessions.interrupted)
    return Clients(
        left=sessions.left,
        interrupted=len(sessions.interrupted),
        holds_address=holds_address,
        balancers=balancers,
        short=interrupted_within_grace,
        cut=sessions.cut,
    )


def _sessions_to_close(request: EndSessions) -> Closing:
    if request.in_use:
        return Closing.ALL
    return Closing.JUST_BEGUN if request.just_begun else Closing.IDLE
