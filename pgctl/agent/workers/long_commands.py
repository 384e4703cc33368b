"""Runs long commands in threads of their own, while the cycles continue."""

import logging
import threading
from collections import defaultdict
from functools import partial

from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import INTERNAL_ERROR, JSON, Command, Refused, Reply
from pgctl.agent.shared.handlers import Handler
from pgctl.agent.shared.services import SharedServices
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.threads import Call
from pgctl.rest.operation import A, Q

log = logging.getLogger(__name__)


_MAX_COMMANDS_PER_PATH = 5
"""How many commands of one kind may run or wait. It is more than one so that a command repeated after Ctrl-C is accepted."""


class LongCommands:
    """Starts a thread for each command that it is given. Commands with the same URL path run one after the other."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._lock_by_path: defaultdict[str, threading.Lock] = defaultdict(threading.Lock)
        self._calls: list[Call[None]] = []

    def begin(self, handler: Handler[Q, A], command: Command[Q]) -> Reply | None:
        """Starts the command, which is answered when it is done. Returns a refusal if too many are running."""
        path = command.operation.path
        self._calls = [call for call in self._calls if not call.ended.is_set()]
        if sum(call.name == path for call in self._calls) >= _MAX_COMMANDS_PER_PATH:
            return Reply(503, "too many of these commands are under way")
        run = partial(self._run, handler, command, self._lock_by_path[handler.turn or path])
        try:
            self._calls.append(self._services.tasks.spawn(path, run))
        except RuntimeError as error:  # no thread can be created
            return Reply(503, f"the command could not start: {error}")
        return None

    def _run(self, handler: Handler[Q, A], command: Command[Q], path_lock: threading.Lock) -> None:
        assert handler.beside_loop is not None
        services = self._services
        with path_lock:
            if services.tasks.stopped() or services.clock.now() >= command.deadline:  # the client has been answered
                return
            try:
                premise_check.require_now(services, command, handler.contradiction)  # it may have waited long for its turn
                answer = handler.operation.write_answer(handler.beside_loop(services, command))
                reply = Reply(200, answer) if isinstance(answer, str) else Reply(200, json_values.dump(answer), JSON)
            except Refused as refused:
                reply = refused.reply
            except PgctlError as error:
                reply = Reply.of_error(403 if isinstance(error, RequestRefused) else 503, error)
            except Exception:
                log.exception("an unexpected error in %s", command.operation.path)
                reply = INTERNAL_ERROR
            command.reply(reply)
