"""Starts pgctl's programs without importing them again each time, which is most of what a short-lived agent costs.

A server imports a program's modules once and forks for each run. The child gets its own session, arguments, environment,
working directory and output, calls the program's `main`, and exits as any Python program does. Nothing in it is patched.
"""

import atexit
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import IO, NamedTuple

from pgctl.primitives import linux
from tests import process


class Program(NamedTuple):
    """A program of pgctl: its name, the module with its `main`, and what else most of its runs import."""

    name: str
    module: str
    imports: tuple[str, ...] = ()


_STORES = ("pgctl.dcs.etcd3.store", "pgctl.dcs.sqlite.store")
AGENT = Program("pgctl-agent", "pgctl.agent.main", ("pgctl.agent.program", *_STORES))
COMMAND_LINE = Program("pgctl", "pgctl.cli.main", ("pgctl.cli.program", *_STORES, "tabulate", "psycopg2"))

_READ_AT_START = ("PYTHON", "LANG", "LC_", "TZ", "LD_", "COVERAGE")
"""An interpreter reads the variables that begin so only once. A test that changes one gets another server."""
_LONGEST_REQUEST = 2**17


class Forked:
    """A running program, with the methods of `subprocess.Popen` that tests use."""

    def __init__(
        self,
        program: Program,
        arguments: Sequence[str],
        stdout: IO,
        stderr: IO,
        *,
        stdin: IO | None = None,
        variables: Mapping[str, str] | None = None,
    ) -> None:
        """`variables` are added to the environment, too late for what the interpreter reads at its start."""
        self.args = [program.name, *map(os.fspath, arguments)]
        self.returncode: int | None = None
        server = _server(program, tuple(sorted(each for each in os.environ.items() if each[0].startswith(_READ_AT_START))))
        self._reports, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            request = json.dumps([self.args, {**os.environ, **(variables or {})}, os.getcwd()]).encode()
            socket.send_fds(server, [request], [each.fileno() for each in (theirs, stdout, stderr, stdin) if each])
        self.pid = self._report()
        self._process = process.identify(self.pid)

    def _report(self) -> int:
        number = self._reports.recv(32)
        assert number, f"the fork server of {self.args[0]} has ended; its standard error says why"
        return int(number)

    def wait(self, timeout: float | None = None) -> int:
        """Returns the exit code. Raises subprocess.TimeoutExpired."""
        if self.returncode is None:
            self._reports.settimeout(timeout)
            try:
                self.returncode = self._report()
            except (TimeoutError, BlockingIOError):
                raise subprocess.TimeoutExpired(self.args, timeout) from None
            self._reports.close()
        return self.returncode

    def poll(self) -> int | None:
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def send_signal(self, number: int) -> None:
        if self.poll() is None and self._process is not None:
            process.send(self._process, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def run(program: Program, arguments: Sequence[str], timeout: float) -> "subprocess.CompletedProcess[str]":
    """Runs the program to its end, as `subprocess.run` does when it captures text."""
    with ExitStack() as stack:
        outputs = [stack.enter_context(open(linux.memfd_create(name), "w+")) for name in ("stdout", "stderr")]
        running = Forked(program, arguments, *outputs)
        try:
            running.wait(timeout)
        finally:
            running.kill()
            running.wait()
        for output in outputs:
            output.seek(0)
        return subprocess.CompletedProcess(running.args, running.returncode, *(output.read() for output in outputs))


@cache
def _server(program: Program, _variables: object) -> socket.socket:
    """Starts a server, and returns the socket for requests. The server ends when that is closed."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-m", __name__, program.module, *program.imports]
        top = Path(__file__).parents[2]
        server = subprocess.Popen(command, cwd=top, stdin=theirs, stdout=subprocess.DEVNULL, start_new_session=True)
    atexit.register(server.wait)
    atexit.register(ours.close)
    return ours


def _serve() -> None:
    """Forks for each request on standard input. Returns only in a child that is to run the program."""
    requests = socket.socket(fileno=0)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        request, descriptors, _, _ = socket.recv_fds(requests, _LONGEST_REQUEST, 4)
        if not request:
            os._exit(0)
        if os.fork() == 0:
            requests.detach()
            _fork_and_report(request, *descriptors)
            return
        for descriptor in descriptors:
            os.close(descriptor)


def _fork_and_report(request: bytes, reports: int, stdout: int, stderr: int, stdin: int | None = None) -> None:
    """Reports the pid of a new child, and later its exit code. Returns only in that child."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.dup2(os.open(os.devnull, os.O_RDONLY) if stdin is None else stdin, 0)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    if pid := os.fork():
        try:
            os.write(reports, b"%d" % pid)
            os.write(reports, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        finally:
            os._exit(0)
    os.setsid()
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    sys.argv, environment, directory = json.loads(request)
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)


if __name__ == "__main__":
    entry_point, *_ = map(importlib.import_module, sys.argv[1:])
    gc.freeze()  # or each child's first collection would copy every page
    _serve()
    sys.exit(entry_point.main())
