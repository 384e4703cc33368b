"""Runs long commands in threads of their own, while the cycles continue."""

import logging
import threading
from collections.abc import Callable, Mapping
from functools import partial

from pgctl.agent.shared.command_queue import JSON, Command, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.threads import Call

log = logging.getLogger(__name__)

Document = Mapping[str, object]
Answer = Callable[[SharedServices, Command], Document | str]
"""Does the work of a long command. Raises PgctlError. Paths with the same function run one after the other."""

_MOST = 5
"""How many commands of one kind may run or wait. It is more than one so that a command repeated after Ctrl-C is accepted."""


class LongCommands:
    """The loop's thread uses this. Each command has a thread; those of one kind run one after the other."""

    def __init__(self, services: SharedServices, answers: Mapping[str, Answer]) -> None:
        """`answers` has the function for each path."""
        self._services = services
        self._answers = answers
        self._turns = {answer: threading.Lock() for answer in answers.values()}
        self._calls: list[Call[None]] = []

    def begin(self, command: Command) -> Reply | None:
        """Starts the command, which is answered when it is done. Returns a refusal if too many are running."""
        self._calls = [call for call in self._calls if not call.ended.is_set()]
        if sum(call.name == command.path for call in self._calls) >= _MOST:
            return Reply(503, "too many of these commands are under way")
        try:
            self._calls.append(self._services.tasks.spawn(command.path, partial(self._run, command)))
        except RuntimeError as error:  # no thread can be created
            return Reply(503, f"the command could not start: {error}")
        return None

    def _run(self, command: Command) -> None:
        services = self._services
        answer = self._answers[command.path]
        with self._turns[answer]:
            if services.tasks.stopped() or services.clock.now() >= command.deadline:  # the client has been answered
                return
            try:
                found = answer(services, command)
                reply = Reply(200, found) if isinstance(found, str) else Reply(200, json_values.dump(found), JSON)
            except PgctlError as error:
                reply = Reply(403 if isinstance(error, RequestRefused) else 503, error.with_hint)
            except Exception:
                log.exception("an unexpected error in %s", command.path)
                reply = Reply(500, "internal error: the member's log has the details")
            command.reply(reply)
