"""The network between the simulated hosts: requests to the REST API, and the handshakes that probe a host's kernel.

Both ends of a request are the agent's own code, `MemberClient` and `RequestHandler`. Only HTTP and the sockets are left out.
"""

import errno
import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from email.utils import formatdate
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from greenlet import getcurrent

from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.api.validation import request as validation
from pgctl.agent.api.waits import Steps
from pgctl.agent.shared.command_queue import Refused, Reply
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import CtlSection, RestSection
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Response
from pgctl.rest import schema
from pgctl.rest.client import MemberClient
from tests.sim import patroni_api, scheduler
from tests.sim.scheduler import Event

ONE_WAY = (0.001, 0.02)
"""Seconds that a message takes."""
_CLOSES_WITHIN = 0.5
"""Seconds from the end of an agent until a command notices that its connection is closed."""
OPERATOR = "operator"
"""The name of the operator's host, which no fault cuts off."""


class RestServer:
    """Takes the place of the agent's `RestServer`. Each request is served by a thread of its own."""

    def __init__(self, section: RestSection, services: SharedServices, *, handlers: Handlers) -> None:
        self.handler = RequestHandler(ApiOptions.of(section), services, handlers)
        self.listens = False

    def start(self) -> None:
        self.listens = True

    def stop(self) -> None:
        self.listens = False

    def serve(self, method: str, target: str, body: bytes | None, sender: str, headers: Mapping[str, str]) -> Response:
        lowercase_headers = {name.lower(): value for name, value in headers.items()}
        return respond(self._answer(method, target, body, sender, lowercase_headers), self.handler.clock)

    def _answer(self, method: str, target: str, body: bytes | None, sender: str, headers: Mapping[str, str]) -> Steps[Reply]:
        requester = Requester(sender, claimed_name=headers.get("from", ""), is_local=True)  # as if it had logged in
        request = self.handler.parse(method, target)
        refusal = yield from self.handler.refusal(request, requester)
        if request.is_command:
            request = replace(request, body=body, premises=validation.read_premises(headers.get(schema.PREMISES.lower())))
        return refusal or (yield from self.handler.answer(request, requester))


def respond(steps: Steps[Reply], clock: Any) -> Response:
    """Resumes a handler whenever its wait is over, and returns its reply."""
    try:
        wait = next(steps)
        while True:
            over = Event()
            wait.begin(over.set)
            wait = next(steps) if over.wait(wait.until - clock.now()) else steps.throw(TimeoutError())
    except StopIteration as end:
        reply = end.value
    except Refused as refused:
        reply = refused.reply
    headers = {name.lower(): value for name, value in reply.headers.items()}
    return Response(reply.status, {"date": formatdate(clock.wall(), usegmt=True), **headers}, reply.body.encode())


class Fate(NamedTuple):
    """What befalls a request on its way, besides the faults of the hosts."""

    late_by: float = 0.0
    """Infinity if it is lost."""
    loses_answer: bool = False
    tell_answer: Callable[[float, Response], None] = lambda arrived_at, response: None
    """Hears of the answer, whether or not that reaches the sender."""


class Http:
    """Takes the place of `net.Http` on the host `sender`. What was sent arrives, whether or not its sender still waits."""

    def __init__(self, world: Any, sender: str, fate: Fate = Fate()) -> None:
        self._world = world
        self._sender = sender
        self._fate = fate

    def request(
        self, method: str, url: str, *, timeout: float, body: bytes | None, headers: Mapping[str, str], limit: int
    ) -> Response:
        world = self._world
        parts = urlsplit(url)
        own, other = world.nodes.get(self._sender), world.nodes.get(parts.hostname)
        if other is None or other.is_rest_blocked or not other.answers_probes(self._sender):
            scheduler.sleep(timeout)
            raise NotSent("could not connect in time")
        if not other.listens:
            scheduler.sleep(world.random.uniform(*ONE_WAY))
            raise NotSent("the connection was refused") from ConnectionRefusedError()
        agent, responses, answered = other.agent, [], Event()
        answer = partial(patroni_api.serve, other.patroni) if other.patroni and own is None else agent.rest.serve

        def serve() -> None:
            scheduler.sleep(way)
            if not world.reaches(self._sender, other.name):
                return
            arrived_at = world.now
            response = answer(method, f"{parts.path}?{parts.query}", body, self._sender, headers)
            self._fate.tell_answer(arrived_at, response)
            lost = own is not None and own.lose_replies and method != "GET" and world.random.random() < own.lose_replies
            if not (lost or self._fate.loses_answer) and world.reaches(other.name, self._sender):
                responses.append(response)
                world.in_thread(world.random.uniform(*ONE_WAY), answered.set)

        def close_if_agent_ends() -> None:
            """The kernel closes the connections of a process that ends, but a host that is lost sends nothing."""
            if agent.process.alive and not responses and world.now < sent_at + timeout:
                world.in_thread(_CLOSES_WITHIN, close_if_agent_ends)
            elif not agent.process.alive and not responses and other.answers_probes(self._sender):
                answered.set()

        sent_at = world.now
        way = world.random.uniform(*ONE_WAY) + (own.lateness() if own is not None and method != "GET" else 0.0)
        way += self._fate.late_by
        if way < math.inf:
            agent.process.spawn("rest", serve)
        if own is None and method != "GET":  # only a command waits for minutes
            world.in_thread(_CLOSES_WITHIN, close_if_agent_ends)
        if not answered.wait(timeout):
            raise NoReply("no answer in time")
        if not responses:
            raise NoReply("the connection was closed")
        return responses[0]


def client(world: Any, sender: str, clock: Any) -> MemberClient:
    """The real client, on the simulated network."""
    member_client = MemberClient(CtlSection(), clock=clock)
    member_client._http = Http(world, sender)
    member_client._http_for_polls = member_client._http
    return member_client


class ProbeSocket:
    """A handshake is answered at once or never: a round trip is short beside the time between two probes."""

    def __init__(self, address: tuple[str, int]) -> None:
        pass

    def fileno(self) -> int:
        return id(self)

    def connect_ex(self, address: tuple[str, int]) -> int:
        process = getcurrent().process
        nodes = process.world.nodes
        other = nodes.get(address[0])
        answered = other is not None and other.answers_probes(process.name) and not nodes[process.name].suspects
        return 0 if answered else errno.EINPROGRESS

    def close(self) -> None:
        pass


class Poll:
    """`select.poll` for sockets that are never ready."""

    def register(self, file: object, events: int) -> None:
        pass

    def unregister(self, file: object) -> None:
        pass

    def poll(self, milliseconds: float) -> tuple[()]:
        getcurrent().wait(milliseconds / 1000)
        return ()
