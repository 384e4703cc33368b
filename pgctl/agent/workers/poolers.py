"""Pauses the PgBouncers in `postgresql.poolers` while the primary moves, and resumes them afterwards.

Law. An agent that stops a primary in order pauses them right before. The agent of the next primary, which may be the same,
resumes them, and so does an agent that is started and finds its server a primary. So nothing has to be remembered, and no
pooler stays paused where an agent, a host or a command dies: it waits for the next primary, as its clients would have to.
Resuming is tried until the pooler has answered. The agent that has paused them does it too once it follows another primary,
for it may reach a pooler that its successor does not. An agent that was held up could pause after its successor has resumed,
so it looks at its lease afterwards.
"""

import logging
import threading
from collections.abc import Callable, Iterable

from pgctl.model.values.poolers import Pooler
from pgctl.postgresql.server import Server
from pgctl.units import Seconds

log = logging.getLogger(__name__)

TRANSACTIONS_WITHIN = Seconds(5.0)
"""Time for running transactions to end. As all other clients wait meanwhile, longer ones are cut off."""
_CALLBACK_WITHIN = Seconds(3.0)
"""Time for a callback that moves an address, to which clients then connect."""
BALANCERS_WITHIN = Seconds(0.5)
_AGAIN = 1.0


class PoolerWorker:
    """Pausing is done in the caller's thread, a job's; resuming in a thread for each pooler, until it has answered."""

    def __init__(self, server: Server, balancers_know: Callable[[bool], object] = lambda leads: None) -> None:
        """`balancers_know` waits a moment for those before the servers to know that this one leads, or that it does not."""
        self._server = server
        self._balancers_know = balancers_know
        self._paused: tuple[Pooler, ...] = ()
        self._threads: tuple[threading.Thread, ...] = ()
        self._given_up = threading.Event()

    def pause(self, may_write: Callable[[], bool]) -> str:
        """Returns the result for each pooler in words; empty without poolers."""
        poolers = self._server.poolers
        if not poolers:
            return ""
        self._given_up.set()
        for thread in self._threads:  # one that is at it would undo the pause
            thread.join()
        self._paused = poolers
        told = self._server.pause_poolers(poolers, TRANSACTIONS_WITHIN)
        if not may_write():
            self.resume()
        return told

    def leave(self) -> None:
        """Call it before a former primary accepts connections as a standby: writes that still arrive here would fail."""
        self._balancers_know(False)

    def tell(self, action: str, role: str) -> None:
        """Takes the same news of the server as the callbacks."""
        if action == "on_stop" or role == "demoted":
            self._given_up.set()
        else:
            self._resume(self._paused if role == "replica" else self._server.poolers)

    def resume(self) -> None:
        """Resumes the poolers, as the server was not stopped after all."""
        self._resume(self._paused)

    def _resume(self, poolers: Iterable[Pooler]) -> None:
        self._given_up.set()
        self._paused, self._given_up = (), threading.Event()
        for pooler in poolers:
            thread = threading.Thread(target=self._keep_resuming, args=(pooler, self._given_up), name="pooler", daemon=True)
            thread.start()
            self._threads = (*filter(threading.Thread.is_alive, self._threads), thread)

    def _keep_resuming(self, pooler: Pooler, given_up: threading.Event) -> None:
        self._server.callback_ended(_CALLBACK_WITHIN)
        self._balancers_know(True)
        last = ""
        while not given_up.is_set():
            problem = self._server.resume_pooler(pooler)
            if not problem:
                return
            if problem != last:
                log.warning("pooler %s cannot be resumed, and is asked again until it answers: %s", pooler, problem)
            last = problem
            given_up.wait(_AGAIN)
