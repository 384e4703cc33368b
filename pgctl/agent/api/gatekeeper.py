"""Chooses the checks of `access` that apply to a request, by its kind: a health check, a read, or a command.

An *access file* has a token that a client may send in place of an account.
"""

import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgctl.agent.api.access import Access, Requester
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.shared.command_queue import Reply
from pgctl.rest import schema
from pgctl.rest.operation import Level

log = logging.getLogger(__name__)


def may_resolve_names(request: HttpRequest, requester: Requester) -> bool:
    """Returns whether the access check may ask a name server, for members' addresses or for the full name of this host."""
    if request.is_health_check:
        return False
    asks_for_rights = request.endpoint in (schema.LOGIN, schema.PERMISSION)
    return bool(requester.host_asked_by_browser) or asks_for_rights or (request.is_command and not request.is_ping)


class Gatekeeper:
    """Decides what a client may do. Each `refusal_` method returns the reply that refuses, or None if the client may."""

    def __init__(self, access: Access, member_addresses: Callable[[], frozenset[str]]) -> None:
        self._access = access
        self._member_addresses = member_addresses

    def refusal_of_request(self, request: HttpRequest, requester: Requester) -> Reply | None:
        """Checks a request of any kind, and logs the refusal of a command. This may ask a name server."""
        if refusal := self._access.refusal_of_any_request(requester):
            return refusal
        # `/login` and `/permission` change nothing. They get the refusal that the command in question would get.
        if request.endpoint == schema.LOGIN:
            return self._refusal_of_web_login(requester)
        if request.endpoint == schema.PERMISSION:
            return self._refusal_of_command(request.asked_about, requester)
        if not request.is_command:
            return None if request.is_health_check else self._access.refusal_to_read(requester)
        refusal = self._refusal_of_command(request, requester)
        if refusal is not None:
            log.warning("refused %s %s to %s: %s", request.method, request.endpoint, requester.address, refusal.body)
        return refusal

    def is_trusted(self, requester: Requester) -> bool:
        """Returns whether a client that has passed the access check has logged in, or is on this host.

        Where a login is configured (`knows_requesters`), passing the check proves it. An access file is never trusted.
        """
        return requester.grant is None and (self._access.knows_requesters or requester.is_local)

    def web_page_permission(self, requester: Requester) -> str:
        """Returns what the client may do on the web page: `operate`, `read`, or `log in` if only an account is missing."""
        refusal = self._refusal_of_web_login(requester)
        if refusal is None:
            return "operate"
        return "log in" if refusal.status == 401 else "read"

    def _refusal_of_command(self, request: HttpRequest, requester: Requester) -> Reply | None:
        """Checks a command against the level that it needs. Some commands are also reserved for trusted clients."""
        if not request.is_command:  # `/permission` may ask about any path
            return Reply(404, "there is no such request")
        refusal = self._access.refusal(
            requester, self._member_addresses, failsafe=request.is_ping, level=request.level, endpoint=request.endpoint
        )
        needs_login = any(handler.operation.needs_login for handler in request.handlers)
        if refusal is None and needs_login and not self.is_trusted(requester):
            return Reply(403, "from another host, this request needs restapi.authentication")
        return refusal

    def _refusal_of_web_login(self, requester: Requester) -> Reply | None:
        """Checks a login to the web page, which succeeds if the client may request a switchover.

        A client whose account is too weak is refused as if it had sent none, so that a browser asks its user for another.
        """
        refusal_of_switchover = partial(
            self._access.refusal, members=self._member_addresses, level=Level.OPERATE, endpoint=schema.SWITCHOVER
        )
        if refusal_of_switchover(requester) is None:
            return None
        anonymous_requester = replace(requester, authorization="")
        return refusal_of_switchover(anonymous_requester)
