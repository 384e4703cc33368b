"""Runs the real program `pgctl` as a simulated process on the operator's host, in virtual time.

It gets a list of arguments, and leaves an exit code and its output. Only its clock, the DCS, the network, its streams and
its signals are simulated. Each question is answered with yes. The `Caller` says when, and which trouble befalls the run.
"""

import errno
import io
import json
import math
import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any, TypeVar
from unittest.mock import patch
from urllib.parse import urlsplit

import click.globals
from greenlet import getcurrent

from pgctl.cli import context, program
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.procedures.consent import Proposal
from pgctl.config.layout import Layout
from pgctl.config.sections import CtlConfiguration, CtlSection, StoreSection
from pgctl.dcs import keys
from pgctl.dcs.store import Applied, Listener, Snapshot, Store, WriteResult
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored.cluster import Revision
from pgctl.primitives import signals
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.net import Response
from pgctl.primitives.units import Seconds
from pgctl.rest.client import MemberClient
from tests.inproc import InprocStore
from tests.sim import callers, dcs_model, fleet_model, network, patroni_member, request_kinds, scheduler, truth
from tests.sim.callers import Caller
from tests.sim.host_clock import HostClock
from tests.sim.network import OPERATOR, Fate
from tests.sim.record_procedures import NOTHING, Request, RequestAccepted
from tests.sim.scheduler import Event, Fiber, Process
from tests.sim.world import World

T = TypeVar("T")
DCS = "the DCS"
_GIVES_UP_EARLY = 0.5
"""With fewer seconds left until its deadline, a command for a fleet asks no further cluster."""
_LATER_ANSWERS_AFTER = 1.0
"""Seconds that a person takes for each question but the first."""


class Run(Process):
    """One run of the program. It begins at once, and `code` stays None if it is killed.

    On a terminal its first question is answered at `answers_at`. `on_consent` hears of each yes.
    """

    def __init__(
        self,
        world: World,
        arguments: Sequence[str],
        caller: Caller = Caller(),
        answers_at: float = 0.0,
        on_consent: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__(world, OPERATOR)
        self.label = f"run{len(world.processes)}"
        """The name of its host, as it tells the agents. So their work can be traced back to it."""
        self.command = arguments[0]
        self.caller = caller
        self.code: int | None = None
        self.ended = Event()
        self.output = io.StringIO()
        """All that it has written or tried to write, to both streams."""
        self.stdout = _Output(self, callers.OF_OUTPUT)
        self.stderr = _Output(self, (callers.OUTPUT_FAILS,))
        self.requests: list[Request] = []
        self.proposed = NOTHING
        """The latest announcement that it has made."""
        self.announcement = NOTHING
        """The one that got the last yes. If nobody was asked, it is that of its first request."""
        self.answered_at = 0.0
        self.troubled_at: float | None = None
        self._is_trouble_due = False
        self._on_consent = on_consent
        self._context = _Context(self)
        self._stdin = _Input(self, answers_at)
        self._click_contexts: list[click.Context] = []
        self._signal_state = signals.State()
        self._main: Fiber | None = None
        deadline = ("--timeout", f"{caller.delay:g}") if caller.trouble == callers.DEADLINE else ()
        self.spawn("main", lambda: self._run(["--debug", *caller.global_options, *deadline, *arguments]))

    def _run(self, arguments: list[str]) -> None:
        self._main = getcurrent()
        self._begin_step()
        deadline = self.world.now + self.caller.delay if self.caller.trouble == callers.DEADLINE else math.inf
        try:
            program.cli.main(args=arguments, prog_name="pgctl", obj=self._context)
        except SystemExit as end:
            self.code = end.code
            if self.world.now > deadline - _GIVES_UP_EARLY:
                self.troubled_at = deadline
        except KeyboardInterrupt as signal_error:  # which would end the tests
            raise AssertionError("a signal was not handled") from signal_error
        finally:
            self.kill()

    def kill(self) -> None:
        """Ends all threads. A request that has left still arrives."""
        self.alive = False
        self.ended.set()

    def consent(self) -> None:
        """Notes a yes to the latest announcement."""
        self.announcement = self.proposed
        self.answered_at = self.world.now
        self._on_consent()

    # --- troubles ---------------------------------------------------------------------------------------------------

    def _begin_step(self) -> None:
        caller = self.caller
        if not caller.trouble or len(self.requests) != caller.step:
            return
        if caller.delay or caller.trouble in (callers.KILLED, *callers.SIGNALS):
            self.world.in_thread(caller.delay, self._bring_trouble)
        else:
            self._is_trouble_due = True

    def _bring_trouble(self) -> None:
        trouble = self.caller.trouble
        if not self.alive:
            return
        self._is_trouble_due = True
        if self.suffers((callers.KILLED,)):
            self.kill()
        elif trouble in callers.SIGNALS:
            self._signal(signal.Signals[trouble])
        else:
            self.suffers((callers.DEADLINE,))

    def suffers(self, troubles: Sequence[str]) -> bool:
        """Returns whether one of these troubles is due, and if so notes that it has struck."""
        is_due = self._is_trouble_due and self.caller.trouble in troubles
        if is_due and self.troubled_at is None:
            self.troubled_at = self.world.now
            self.world.tell(f"{OPERATOR}: TROUBLE {self.caller.trouble}")
        return is_due

    def _signal(self, number: int) -> None:
        """Runs the program's own handler, and raises its exception in the main thread."""
        with self._own_globals(), patch.object(signals, "_raise_again_in"):  # which would set a real timer
            try:
                signals._interrupt(number, None)
            except KeyboardInterrupt as interruption:
                self.suffers(callers.SIGNALS)
                self._main.turn += 1
                self._main.throw(interruption)

    def send(self, world: World, recipient: str, what: str | None) -> Fate:
        """Notes a request that leaves now, and returns its fate. `what` is None if it can change nothing."""
        if what is not None:
            if self.announcement is NOTHING:
                self.announcement = self._context.outbox.announcement or NOTHING
            self.requests.append(Request(world.now, recipient, what))
            self._begin_step()
        if self.troubled_at is not None or not self.suffers(callers.OF_REQUESTS):
            return Fate()
        fates = {
            callers.REQUEST_LOST: Fate(late_by=math.inf),
            callers.REQUEST_LATE: Fate(late_by=self.caller.late_by),
            callers.ANSWER_LOST: Fate(loses_answer=True),
        }
        return fates[self.caller.trouble]

    # --- what a real process would have for itself ------------------------------------------------------------------

    def resume(self, fiber: Fiber) -> None:
        with self._own_globals():
            super().resume(fiber)

    def discard(self) -> None:
        with self._own_globals():
            super().discard()

    @contextmanager
    def _own_globals(self) -> Iterator[None]:
        of_click = vars(click.globals._local)
        former = (sys.stdin, sys.stdout, sys.stderr, of_click.get("stack", []), signals.state)
        sys.stdin, sys.stdout, sys.stderr, of_click["stack"] = self._stdin, self.stdout, self.stderr, self._click_contexts
        signals.state = self._signal_state
        try:
            yield
        finally:
            sys.stdin, sys.stdout, sys.stderr, of_click["stack"], signals.state = former


class _Output(io.StringIO):
    """A stream whose disk is full from the time of one of these troubles."""

    def __init__(self, run: Run, troubles: Sequence[str]) -> None:
        super().__init__()
        self._run = run
        self._troubles = troubles

    def write(self, text: str) -> int:
        self._run.output.write(text)
        if self._run.suffers(self._troubles):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return super().write(text)


class _Input(io.StringIO):
    """Either a pipe from yes(1), or a terminal with a person who says yes."""

    def __init__(self, run: Run, answers_at: float) -> None:
        super().__init__()
        self._run = run
        self._answers_at: float | None = answers_at

    def isatty(self) -> bool:
        return self._run.caller.has_terminal

    def fileno(self) -> int:
        return -1  # `select` is simulated, and `open` refuses it

    def wait(self, longest: float = math.inf) -> bool:
        """Waits at most so many seconds for the answer. Returns whether it is there."""
        now = self._run.world.now
        if self._answers_at is None:
            self._answers_at = now + _LATER_ANSWERS_AFTER
        seconds = self._answers_at - now if self.isatty() else 0.0
        scheduler.sleep(min(seconds, longest))
        return seconds <= longest

    def readline(self, _size: int = -1) -> str:
        self.wait()
        self._answers_at = None
        self._run.world.tell(f"{OPERATOR}: yes")
        self._run.consent()
        self._run.output.write("y\n")
        return "y\n"


def _select(readers: list[int], _writers: list[int], _errors: list[int], timeout: float) -> tuple[list[int], ...]:
    return (readers if sys.stdin.wait(timeout) else [], [], [])


def _note_proposal(kind: type, announcement: Announcement, plan: object) -> Proposal:
    """Makes a `Proposal`, as every question and nearly every dry run does first."""
    getcurrent().process.proposed = announcement
    return tuple.__new__(kind, (announcement, plan))


SUBSTITUTES = (
    (Proposal, "__new__", _note_proposal),
    (prompt, "select", SimpleNamespace(select=_select)),
    (context, "pwd", SimpleNamespace(getpwuid=lambda _: SimpleNamespace(pw_name=OPERATOR))),
    (context, "socket", SimpleNamespace(gethostname=lambda: getcurrent().process.label)),
)


class _Context(CommandContext):
    def __init__(self, run: Run) -> None:
        world = run.world
        super().__init__(HostClock(lambda: world.now, world.clock.wall))
        self._run = run
        options = {"cacert": Layout().ca_certificate} if world.voters else {}
        self._configuration = CtlConfiguration(world.scope, StoreSection("etcd3", options), source="pgctl.yaml")

    def _open_client(self) -> MemberClient:
        client = MemberClient(CtlSection(), clock=self.clock, requester=context.local_user())
        client._http = _Http(self._run)
        client._http_for_polls = client._http
        client.listens = self._server_listens
        return client

    def _server_listens(self, conn_url: str, patience: float) -> bool:
        node = fleet_model.nodes(self._run.world).get(urlsplit(conn_url).hostname)
        return node is not None and node.server.running and not node.server.still and not node.server.postmaster_hangs

    def _open_store(self, scope: str) -> Store:
        first = self._run.world
        if not scope:
            return _Namespace(self._run, first, self.clock)
        world = next((each for each in first.fleet if each.scope == scope), None) or World(0, first.clock)
        return _Store(self._run, world, self.clock)


class _Http:
    """It reaches the members of all clusters, and notes the requests that can change something."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def request(self, method: str, url: str, *, body: bytes | None, **options: Any) -> Response:
        run = self._run
        parts = urlsplit(url)
        node = fleet_model.nodes(run.world).get(parts.hostname)
        world = run.world if node is None else node.world
        document = json.loads(body or "{}")
        what = f"{method} {parts.path}" if request_kinds.may_change_something(method, parts.path, document) else None
        fate = run.send(world, parts.hostname, what)
        if what is not None:
            world.tell(f"{OPERATOR}: {what} to {parts.hostname} {(body or b'').decode()}")
            request_kinds.note_call(world, run.command, parts.hostname, what, document, fate.late_by)
            fate = fate._replace(tell_answer=partial(self._note_answer, run.requests[-1]))
        return network.Http(world, OPERATOR, fate).request(method, url, body=body, **options)

    def _note_answer(self, request: Request, arrived_at: float, response: Response) -> None:
        world = self._run.world
        if response.status < 300:
            world.note(RequestAccepted(world.now, self._run.label, request, arrived_at))
        else:
            world.tell(f"{request.recipient} answers {request.what}: {response.status} {response.text[:200]}")

    def close(self) -> None:
        pass


class _Store(InprocStore):
    """The keys of one cluster. The DCS may be down, and the way to it has only the caller's troubles."""

    def __init__(self, run: Run, world: World, clock: HostClock) -> None:
        super().__init__(world.shared_store, OPERATOR, clock)
        self._run = run
        self._world = world

    def _call(self, verb: str, budget: Seconds, apply: Callable[[], T], fate: Fate | None = None) -> T:
        """`fate` is that of a write."""
        first = self._run.world
        if _is_dcs_down(first):
            scheduler.sleep(budget)
            raise StoreUnreachable("could not reach the DCS")
        no_answer = StoreUnreachable("no answer") if fate is None else OutcomeUnknown("no answer")
        fate = fate or self._run.send(self._world, DCS, None)
        answers: list[T] = []
        answered = Event()

        def serve() -> None:
            answers.append(InprocStore._call(self, verb, budget, apply))
            if not fate.loses_answer:
                first.in_thread(first.random.uniform(*dcs_model.ONE_WAY), answered.set)

        if fate.late_by < math.inf:
            first.in_thread(first.random.uniform(*dcs_model.ONE_WAY) + fate.late_by, serve)
        if not answered.wait(budget):
            raise no_answer
        return answers[0]

    def _snapshot(self) -> Snapshot:
        return patroni_member.as_seen(self._world, super()._snapshot())

    def _write(self, key: str, value: str | None, expect: Revision | None, ttl: None, budget: Seconds) -> WriteResult:
        run, world = self._run, self._world
        apply = partial(self._apply_write, key, value, expect, ttl, self._clock.now())
        if key == keys.EVENTS:  # it only tells of another write
            return self._call("put", budget, apply, run.send(world, DCS, None))
        fate = run.send(world, DCS, f"{'DELETE' if value is None else 'PUT'} /{key}")
        request = run.requests[-1]
        world.tell(f"{OPERATOR}: {request.what} to {DCS} {(value or '')[:200]}")
        request_kinds.note_write(world, run.command, key, value, fate.late_by)

        def apply_and_note() -> WriteResult:
            result = apply()
            if isinstance(result, Applied):
                run.world.note(RequestAccepted(world.now, run.label, request, world.now))
            return result

        return self._call("put", budget, apply_and_note, fate)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        shared_store = self._shared_store
        ends_at = self._world.now + budget
        while (left := ends_at - self._world.now) > 0:
            if names := self._call("watch", Seconds(min(left, 1.0)), lambda known=since: shared_store.changed_since(known)):
                since = shared_store.revision
                changed(names)
            elif not shared_store.changed_since(since):
                self._await_change(ends_at - self._world.now)

    def _await_change(self, longest: float) -> None:
        has_changed = Event()

        def listener(_names: frozenset[str]) -> None:
            has_changed.set()

        self._shared_store.listeners.append(listener)
        has_changed.wait(longest)
        self._shared_store.listeners.remove(listener)


class _Namespace(_Store):
    """The keys of all clusters, each behind its cluster's name."""

    def _snapshot(self) -> Snapshot:
        snapshots = {each.scope: _Store(self._run, each, self._clock)._snapshot() for each in self._world.fleet}
        items = {f"{scope}/{key}": item for scope, snapshot in snapshots.items() for key, item in snapshot.items.items()}
        return Snapshot(items, max(snapshot.revision for snapshot in snapshots.values()))


def _is_dcs_down(world: World) -> bool:
    if world.voters and not any(truth.etcd_members(world).values()):
        return True
    return len(world.nodes) > 1 and all(node.cut_from_store for node in world.nodes.values())
