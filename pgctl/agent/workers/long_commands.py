"""Runs long commands and periodic work in their own threads, while the cycles continue."""

import logging
import threading
from collections.abc import Callable, Mapping
from typing import NamedTuple

from pgctl.agent.shared.command_queue import JSON, Command, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import Configuration
from pgctl.ha.types.view import View
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

Document = Mapping[str, object]
Answer = Callable[["LongCommands", Command], Document | str]
"""Does the work of a long command. Raises PgctlError. Paths with the same function run one after the other."""

_MOST = 5
"""How many commands of one kind may run or wait. It is more than one so that a command repeated after Ctrl-C is accepted."""


class OwnConfiguration(NamedTuple):
    """`read` returns the configuration that the agent runs with. `ask_reload` has the loop read its file again."""

    read: Callable[[], Configuration]
    ask_reload: Callable[[], None]


class LongCommands:
    """Used by the loop's thread. Each command has a thread; those of one kind run one after the other."""

    def __init__(self, services: SharedServices, answers: Mapping[str, Answer], own: OwnConfiguration) -> None:
        """`answers` has the function for each path."""
        self.services = services
        self.own = own
        self.server = services.server
        self.clock = services.clock
        self._answers = answers
        self._turns = {answer: threading.Lock() for answer in self._answers.values()}
        self._threads: list[threading.Thread] = []
        self._stopped = threading.Event()
        self._alarms: list[threading.Event] = []
        """Each event ends the sleep of one piece of periodic work."""

    def begin(self, command: Command) -> Reply | None:
        """Starts the command, which is answered when it is done. Returns a refusal if too many are running."""
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        if sum(thread.name == command.path for thread in self._threads) >= _MOST:
            return Reply(503, "too many of these commands are under way")
        try:
            self.start(command.path, lambda: self._run(command))
        except RuntimeError as error:  # no thread can be created
            return Reply(503, f"the command could not start: {error}")
        return None

    def repeat(self, seconds: float, work: Callable[[], object], *, needed: Callable[[View], object] | None = None) -> None:
        """Calls `work` periodically, and waits `seconds` before each call.

        While the loop's views say that it is not `needed`, its thread sleeps. Before that it is called once more, so
        that it can clean up.
        """
        alarm = threading.Event()
        self._alarms.append(alarm)

        def run() -> None:
            while not self._stopped.wait(seconds):
                view = self.services.published_state.last_view
                try:
                    work()
                    if needed is not None and not needed(view):
                        self._sleep_until(needed, alarm)
                except Exception:
                    log.exception("an unexpected error in periodic work")

        self.start("now and then", run)

    def _sleep_until(self, condition: Callable[[View], object], alarm: threading.Event) -> None:
        alarm.clear()
        if not self._stopped.is_set():
            self.services.published_state.wake_when(condition, alarm)
            alarm.wait()

    def stopped(self) -> bool:
        """Whether the agent is stopping, so that running work must end."""
        return self._stopped.is_set()

    def stop(self, longest: Seconds) -> None:
        """Cancels all running work and its programs, and waits `longest` for that."""
        self._stopped.set()
        for alarm in tuple(self._alarms):
            alarm.set()
        until = self.clock.now() + longest
        for thread in self._threads:
            thread.join(max(0.0, until - self.clock.now()))

    def start(self, name: str, run: Callable[[], None]) -> None:
        """Runs work in a thread of its own. It must end once `stopped` says so."""
        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)

    def _run(self, command: Command) -> None:
        answer = self._answers[command.path]
        with self._turns[answer]:
            if self._stopped.is_set() or self.clock.now() >= command.deadline:  # the client has been answered
                return
            try:
                found = answer(self, command)
                reply = Reply(200, found) if isinstance(found, str) else Reply(200, json_values.dump(found), JSON)
            except PgctlError as error:
                reply = Reply(403 if isinstance(error, RequestRefused) else 503, error.with_hint)
            except Exception:
                log.exception("an unexpected error in %s", command.path)
                reply = Reply(500, "internal error: the member's log has the details")
            command.reply(reply)
