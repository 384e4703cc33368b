"""Keeps a command's result from depending on how busy the machine is.

pgctl gives an agent a few seconds for an answer, and a busy machine can hold a test up for longer. So here the command waits
for each answer of a fake agent, as if it took no time. A test that is about a late answer names the member as *slow*.
"""

import os
import sys
import time
from collections.abc import Collection, Mapping
from email.utils import formatdate
from urllib.parse import urlsplit

from pgctl.cli import invocation
from pgctl.cli import main as entry_point
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.patronictl import PatronictlContext
from pgctl.primitives.clock import Clock
from pgctl.primitives.net import Response
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall
from pgctl.rest.client import MemberClient
from pgctl.rest.pending import PendingCall

PATIENCE = Seconds(120.0)
"""Only a hang takes so long."""
SLOW_VARIABLE = "TEST_SLOW_AGENTS"
VIRTUAL_TIME_VARIABLE = "TEST_VIRTUAL_TIME"
_SHORTEST_WHOLE_BUDGET = 0.5
"""A shorter budget is the remainder of a --timeout. It stays as it is, so that a test notices a call that got too little."""


class VirtualClock:
    """Time passes only while the command sleeps, and that takes none."""

    def __init__(self) -> None:
        self.skipped = 0.0

    def now(self) -> float:
        return self.skipped

    def wall(self) -> float:
        return time.time() + self.skipped

    def sleep(self, duration: float) -> None:
        self.skipped += duration


class _DirectHttp:
    """Hands a request to its fake agent without a socket, which would cost as much as the command. Others go by `http`."""

    def __init__(self, agents, http):
        self._agents = agents
        self._http = http
        self.close = http.close

    def request(self, method, url, **options):
        address = urlsplit(url).netloc
        for agent in tuple(self._agents.values()):
            if urlsplit(agent.url).netloc == address and not agent.closed.is_set():
                status, body = agent.reply(method, url.partition(address)[2], options["body"])
                return Response(status, {"date": formatdate(usegmt=True)}, body)
        return self._http.request(method, url, **options)


class PatientClient(MemberClient):
    slow: Collection[str] = ()

    def begin(self, call: ApiCall, *, budget: Seconds) -> PendingCall:
        if budget < _SHORTEST_WHOLE_BUDGET or call.name in self.slow:
            return super().begin(call, budget=budget)
        pending = super().begin(call, budget=max(budget, PATIENCE))
        if call.name + (call.path or "") not in self.slow:
            answer = pending.answer
            pending.answer = lambda _wait: answer(PATIENCE)
        return pending


class PatientContext(CommandContext):
    """`slow` has the names of members, such as `b`, or of their routes, such as `b/restart`.

    `agents` are the fake agents in this process, by name.
    """

    def __init__(self, slow: Collection[str], agents: Mapping[str, object], clock: Clock | None = None) -> None:
        super().__init__(clock)
        self._slow = slow
        self._agents = agents

    def _open_client(self) -> MemberClient:
        client = PatientClient(self.configuration().ctl, clock=self.clock, requester=local_user())
        client.slow = self._slow
        client._http = _DirectHttp(self._agents, client._http)
        client._http_for_polls = _DirectHttp(self._agents, client._http_for_polls)
        return client


class PatientPatronictl(PatientContext, PatronictlContext):
    """The same for the program under the name `patronictl`."""


def main() -> str:
    """Runs `pgctl` with that context, in a process of its own."""
    clock = VirtualClock() if os.environ.get(VIRTUAL_TIME_VARIABLE) else None
    invocation.new_context = lambda _name: PatientContext(os.environ[SLOW_VARIABLE].split(), {}, clock)
    sys.modules["__main__"].__package__ = ""  # or click would name the fork server in its usage line
    return entry_point.main()
