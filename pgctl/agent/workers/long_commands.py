"""Runs long commands and periodic work in their own threads, while the cycles go on."""

import logging
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.agent.shared.command_queue import JSON, Command, Reply
from pgctl.backup.rules.catalog import write_backups
from pgctl.model.server_config import Upstream
from pgctl.model.values import json_values
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, RequestRefused, ServerError
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.upgrade.host_report import write_host_report

log = logging.getLogger(__name__)

Document = Mapping[str, object]

_MOST = 5
"""How many commands of one kind may run or wait. It is more than one so that an order repeated after Ctrl-C is accepted."""
_BACKUPS_EVERY = 600.0
"""Seconds between two checks for the last backup, while this member leads."""
_FIRST = 10.0


class LongCommands:
    """Used by the loop's thread. Each command has a thread; those of one kind run one after the other."""

    def __init__(self, server: Server, set_up: Callable[[Command], Document], clock: Clock) -> None:
        """`set_up` answers the commands of `pgctl setup` and `pgctl join`, and may raise PgctlError."""
        self._server = server
        self._clock = clock
        self._answers: dict[str, Callable[[Command], Document | str]] = {
            schema.BACKUPS: lambda command: write_backups(server.backups(self._stopped.is_set)),
            schema.UPGRADE_CHECK: self._check_upgrade,
            schema.UPGRADE: self._check_upgrade,
            schema.JOIN: set_up,
            schema.RESTART_ETCD: set_up,
        }
        self._turns = {answer: threading.Lock() for answer in self._answers.values()}
        self._threads: list[threading.Thread] = []
        self._stopped = threading.Event()

    def begin(self, command: Command) -> Reply | None:
        """Starts the command, which is answered when it is done. Returns a refusal if too many are running."""
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        if sum(thread.name == command.path for thread in self._threads) >= _MOST:
            return Reply(503, "too many of these commands are under way")
        try:
            self._start(command.path, lambda: self._run(command))
        except RuntimeError as error:  # there is no room for a thread
            return Reply(503, f"the command could not start: {error}")
        return None

    def repeat(self, seconds: float, work: Callable[[], object]) -> None:
        """Calls `work` periodically, and waits `seconds` before each call."""

        def run() -> None:
            while not self._stopped.wait(seconds):
                try:
                    work()
                except Exception:
                    log.exception("an unexpected error in periodic work")

        self._start("now and then", run)

    def watch_backups(self, leads: Callable[[], bool]) -> None:
        """Periodically reads the time of the last backup, while this member leads."""
        due = 0.0

        def look() -> None:
            nonlocal due
            if leads() and self._clock.now() >= due:
                due = self._clock.now() + _BACKUPS_EVERY
                with suppress(ServerError):  # the server's state reports the failure
                    self._server.backups(self._stopped.is_set)

        self.repeat(_FIRST, look)

    def stop(self, longest: Seconds) -> None:
        """Cancels all running work and its programs, and waits `longest` for that."""
        self._stopped.set()
        until = self._clock.now() + longest
        for thread in self._threads:
            thread.join(max(0.0, until - self._clock.now()))

    def _start(self, name: str, run: Callable[[], None]) -> None:
        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)

    def _run(self, command: Command) -> None:
        answer = self._answers[command.path]
        with self._turns[answer]:
            if self._stopped.is_set() or self._clock.now() >= command.deadline:  # the client has been answered
                return
            try:
                found = answer(command)
                reply = Reply(200, found) if isinstance(found, str) else Reply(200, json_values.dump(found), JSON)
            except PgctlError as error:
                reply = Reply(403 if isinstance(error, RequestRefused) else 503, error.with_hint)
            except Exception:
                log.exception("an unexpected error in %s", command.path)
                reply = Reply(500, "internal error: the member's log has the details")
            command.reply(reply)

    def _check_upgrade(self, command: Command) -> Document | str:
        """Reports whether this host can upgrade or go back, or removes what an upgrade has kept."""
        if command.method == "DELETE":
            removed = self._server.data_upgrade.remove_former()
            return f"removed {', '.join(map(str, removed))}" if removed else "nothing was kept"
        former = command.body.get("former")
        if isinstance(former, Upstream):
            self._server.live_upgrade.check_way_back(former, command.deadline)
            return "the cluster could go back"
        budget = Seconds(command.deadline - self._clock.now())
        major = json_values.integer(command.body.get("to"))
        return write_host_report(self._server.upgrade_report(major, budget, self._stopped.is_set))
