"""Plays a command against the fakes while something goes wrong at the caller's end, or the world changes at its question.

Time is virtual: a wait takes none. So the fake agents must have done their work by the time they answer.
"""

import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple
from unittest.mock import patch

from click.testing import CliRunner

from pgctl.cli.output import messages, prompt
from pgctl.cli.program import cli
from pgctl.dcs import keys
from pgctl.primitives import signals
from pgctl.primitives.errors import OutcomeUnknown
from pgctl.rest.calls import CallResult
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.cli.patience import PATIENCE, PatientContext, VirtualClock

SIGNALS = ("SIGINT", "SIGTERM", "SIGHUP")
LOSSES = ("request lost", "request late", "answer lost")
TROUBLES = (*LOSSES, *SIGNALS, "signal after the answer", "deadline", "output fails")
TIMEOUT = 10_000
OPEN = ("requested, and may still happen", "requested, and may still be under way")


class Script(NamedTuple):
    """A command line, what makes the fakes carry it out, and how to tell that it has had its whole effect."""

    words: str
    prepare: Callable[[FakeCluster], object]
    is_done: Callable[[FakeCluster], bool]
    preparations: int = 0
    """So many requests at its start change nothing that a user could notice, and are spared the trouble."""


@dataclass
class Run:
    """One run, in which `trouble` befalls the request with that `number`, counted from 1."""

    trouble: str = ""
    number: int = 0
    requests: list[str] = field(default_factory=list)
    premises: dict[str, object] = field(default_factory=dict)
    """Those of the last request to each path."""
    has_struck: bool = False
    code: int | None = None
    stdout: str = ""
    stderr: str = ""
    questions: int = 0
    clock: VirtualClock = field(default_factory=VirtualClock)
    late: list[Callable[[], object]] = field(default_factory=list)
    ended: threading.Event = field(default_factory=threading.Event)

    def send(self, name, deliver, unanswered):
        """Delivers a request that can change something, and returns its answer, unless the trouble is due."""
        self.requests.append(name)
        if len(self.requests) != self.number:
            return deliver()
        self.has_struck = True
        if self.trouble in ("request late", *SIGNALS):
            self.late.append(deliver)
        if self.trouble in SIGNALS:
            main_thread = threading.main_thread().ident
            signal.pthread_kill(main_thread, getattr(signal, self.trouble))
            # Python notices a signal that comes just before a thread blocks only when that thread wakes up.
            while not self.ended.wait(0.05):
                signal.pthread_kill(main_thread, signal.SIGURG)
        if self.trouble in ("request lost", "request late", *SIGNALS):
            return unanswered()
        answer = deliver()
        if self.trouble == "deadline":
            self.clock.skipped += TIMEOUT
        return unanswered() if self.trouble == "answer lost" else answer


class _Context(PatientContext):
    def __init__(self, cluster, run):
        super().__init__(cluster.slow, cluster.agents, run.clock)
        self._run = run
        self._is_signal_due = run.trouble == "signal after the answer"

    def _open_client(self):
        client = super()._open_client()
        make_call = client._call_with_logins

        def call_with_trouble(call, _deadline):
            def deliver():
                return make_call(call, self.clock.now() + PATIENCE)

            if not call.may_change_something:
                return deliver()
            self._run.premises[call.path] = call.premises
            unanswered = CallResult(call, problem="the connection broke", unknown=True)
            return self._run.send(f"{call.method} {call.path} to {call.name}", deliver, lambda: unanswered)

        client._call_with_logins = call_with_trouble
        return client

    def _open_store(self, scope):
        store = super()._open_store(scope)
        write = store._write
        snapshot = store.snapshot

        def unanswered():
            raise OutcomeUnknown("the DCS did not answer")

        def write_with_trouble(key, *rest):
            if key == keys.EVENTS:
                return write(key, *rest)
            return self._run.send(f"write {key}", lambda: self._write_anew(scope, key, *rest[:-1]), unanswered)

        def snapshot_or_signal(*, budget):
            is_main = threading.current_thread() is threading.main_thread()
            if self._is_signal_due and self._run.has_struck and is_main:
                self._is_signal_due = False
                signal.raise_signal(signal.SIGTERM)
            return snapshot(budget=PATIENCE)

        store._write = write_with_trouble
        store.snapshot = snapshot_or_signal
        return store

    def _write_anew(self, scope, *arguments):
        """Writes by a connection of its own, because a late request outlives the command's."""
        store = super()._open_store(scope)
        try:
            return store._write(*arguments, PATIENCE)
        finally:
            store.close()

    def wait_for_change(self, cluster, longest, *, key=None):
        self.clock.sleep(max(longest, 2.0))
        return False


def run_command(cluster, words, run=None, *, at_question=None, is_terminal=False):
    """Runs the command. The first question is answered with yes after `at_question`, and any later one with no."""
    run = run or Run()
    write = messages.write

    def write_or_fail(stream, text):
        if run.trouble == "output fails" and run.has_struck:
            raise OSError(28, "No space left on device")
        write(stream, text)

    def answer():
        run.questions += 1
        if run.questions == 1 and at_question is not None:
            at_question()
        return "y\n" if run.questions == 1 else "n\n"

    timeout = ("--timeout", str(TIMEOUT)) if run.trouble == "deadline" else ()
    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            stack.callback(signal.signal, number, signal.signal(number, signal.SIG_DFL))
        stack.callback(signal.signal, signal.SIGURG, signal.signal(signal.SIGURG, lambda *_: None))
        stack.enter_context(patch.object(sys, "unraisablehook"))
        signals.install_handlers()
        stack.enter_context(patch.object(messages, "write", write_or_fail))
        stack.enter_context(patch.multiple(prompt, _read_line=answer, is_interactive=lambda: is_terminal))
        stack.callback(run.ended.set)
        arguments = ["-c", str(cluster.config), *timeout, *words.split()]
        result = CliRunner().invoke(cli, arguments, prog_name="pgctl", obj=_Context(cluster, run), catch_exceptions=False)
    run.code = result.exit_code
    run.stdout = result.stdout
    run.stderr = result.stderr
    return run


_request_counts = {}
"""How many requests a script has sent in its run without trouble, which is the same for all troubles but the deadline."""


def play_at_each_request(directory, script, trouble):
    """Plays the trouble at each request of the command in turn, each on a new cluster, and checks how the command ends."""
    key = (script.words, script.is_done, trouble == "deadline")
    for number in count(1 + script.preparations):
        if number > _request_counts.get(key, number):
            return
        (directory / str(number)).mkdir()
        cluster = FakeCluster(directory / str(number))
        try:
            cluster.create()
            script.prepare(cluster)
            run = run_command(cluster, script.words, Run(trouble, number))
            if not run.has_struck:
                assert number > 1 + script.preparations and run.code == 0 and script.is_done(cluster), run
                _request_counts[key] = len(run.requests)
                return
            _check_ending(cluster, script, run)
        finally:
            cluster.close()


def _check_ending(cluster, script, run):
    said = run.stdout + run.stderr
    assert "a bug in pgctl" not in said and "nothing was changed" not in said.lower(), run
    assert run.code != 0 or script.is_done(cluster), f"status 0, and the world is not as it said: {run}"
    names_what_is_open = any(label in run.stderr for label in OPEN)
    if run.late and run.code != 0:
        assert names_what_is_open, f"it does not name what happens later: {run}"
    if run.trouble == "answer lost" and script.is_done(cluster):
        assert run.code in (0, 3), f"what has happened is called a failure: {run}"
    if run.trouble == "output fails":
        assert run.code == 0, f"lost output has stopped or failed the change: {run}"
    if run.trouble == "deadline":
        # Requests to several members leave together, so those of the same kind may have passed before the deadline.
        kinds = {request.partition(" to ")[0] for request in run.requests[run.number - 1 :]}
        assert len(kinds) == 1 and run.clock.skipped < TIMEOUT + 60, f"it went on after the deadline: {run}"
    if run.code == 3:
        has_stopped_waiting = run.trouble in ("deadline", "signal after the answer")
        assert names_what_is_open or has_stopped_waiting, f"status 3, and nothing is unknown: {run}"
    for deliver in run.late:
        with suppress(OutcomeUnknown):
            deliver()
    assert run.code != 0 or script.is_done(cluster), f"a late request has undone the result: {run}"
