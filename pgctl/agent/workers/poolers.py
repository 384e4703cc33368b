"""Pauses the PgBouncers in `postgresql.poolers` while the primary moves, and resumes them afterwards.

Invariant: no pooler stays paused because an agent, a host or a command dies. An agent pauses the poolers right before an
orderly stop of its primary. The agent of the next primary, which may be the same, resumes them. So does an agent that starts
and finds its server a primary. Nothing has to be remembered: a pooler stays paused until there is a primary again, and its
clients would have to wait that long anyway.

A resume is repeated until the pooler answers. The agent that paused the poolers also resumes them once it follows another
primary, because it may reach a pooler that the next primary cannot. A delayed agent could pause after the next primary has
resumed, so it checks its lease after the pause.
"""

import logging
import threading
from collections.abc import Callable, Iterable
from functools import partial

from pgctl.model.server.error_messages import Subject
from pgctl.model.settings.poolers import Pooler
from pgctl.postgresql.server import Server
from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call, Pool
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

TRANSACTIONS_WITHIN = Seconds(5.0)
"""Time for running transactions to end. Longer ones are terminated, because all other clients wait meanwhile."""
_CALLBACK_TIMEOUT = Seconds(3.0)
"""Time for a callback that moves an address, to which clients then connect."""
BALANCERS_WITHIN = Seconds(0.5)
_RETRY_INTERVAL_S = 1.0
_FAILURE_TOLERATED_S = 5.0
_FAILURE_EXPIRES_AFTER_S = 15.0
_COVERED_BY = ("agent", "standby", "vote", "proxy", "pooler")
"""These checks report a host that is down, or a pooler that does not answer."""
_HINT = "Fix what the message names, or take the pooler out of postgresql.poolers. The agent keeps trying."


class PoolerWorker:
    """Pauses in the calling job's thread. Resumes in one thread for each pooler, until that pooler answers."""

    def __init__(
        self, server: Server, await_balancers: Callable[[bool], object] = lambda leads: None, pool: Pool | None = None
    ) -> None:
        """`await_balancers` waits briefly until the load balancers know whether this member is the leader."""
        self._server = server
        self._await_balancers = await_balancers
        self._paused_poolers: tuple[Pooler, ...] = ()
        self._pool = pool
        self._resume_calls: tuple[Call[None], ...] = ()
        self._stop_resuming = threading.Event()
        """Setting it ends the present attempts to resume. Each new round of attempts gets a new event."""
        self._resumed_for_promotion = False
        """`resume_after_promotion` has resumed the poolers, so `tell` need not when it learns of that promotion."""

    def pause(self, may_write: Callable[[], bool]) -> str:
        """Pauses all poolers. Returns the result for each in words; empty if there are none."""
        poolers = self._server.poolers
        if not poolers:
            return ""
        self._stop_resuming.set()
        self._resumed_for_promotion = False
        for resume in self._resume_calls:  # a resume in flight would undo the pause
            resume.ended.wait()
        self._paused_poolers = poolers
        outcomes = self._server.pause_poolers(poolers, TRANSACTIONS_WITHIN)
        if not may_write():  # the lease is ending, so the next primary may have sent its resume already
            self.resume()
        return outcomes

    def await_balancers_dropping_primary(self) -> None:
        """Waits briefly until the load balancers no longer take this member for the primary.

        A former primary must not start as a standby before then, or it would get writes, which fail.
        """
        self._await_balancers(False)  # until they know that this member is not the leader

    def tell(self, action: str, role: str) -> None:
        """Resumes the poolers, or stops trying to, after the server has started, stopped or changed its role.

        `action` and `role` are those that the callback scripts get. A standby resumes only the poolers that this agent
        paused.
        """
        is_already_resumed = self._resumed_for_promotion and (action, role) == ("on_role_change", "primary")
        self._resumed_for_promotion = False
        if action == "on_stop" or role == "demoted":
            self._stop_resuming.set()
        elif not is_already_resumed:
            self._begin_resuming(self._paused_poolers if role == "replica" else self._server.poolers)

    def resume_after_promotion(self) -> None:
        """Resumes the poolers at once, unless a callback may have to move an address first. Then `tell` does it."""
        if self._server.poolers and not self._server.has_callback("on_role_change"):
            self._begin_resuming(self._server.poolers)
            self._resumed_for_promotion = True

    def resume(self) -> None:
        """Resumes the poolers, as the server was not stopped after all."""
        self._begin_resuming(self._paused_poolers)

    def resume_before_promotion(self) -> None:
        """Resumes the poolers before there is a primary, so that their connections wait for it in HAProxy.

        Each is asked once. They still count as paused, so `tell` resumes one that did not answer.
        """

        def resume_once(pooler: Pooler) -> None:
            self.await_balancers_dropping_primary()
            self._server.resume_pooler(pooler)

        for pooler in self._paused_poolers:
            self._resume_in_thread(partial(resume_once, pooler))

    def _begin_resuming(self, poolers: Iterable[Pooler]) -> None:
        """Ends the earlier attempts to resume, and begins to resume each of these poolers until it answers."""
        self._stop_resuming.set()
        self._paused_poolers = ()
        self._stop_resuming = threading.Event()
        for pooler in poolers:
            self._resume_in_thread(partial(self._keep_resuming, pooler, self._stop_resuming))

    def _resume_in_thread(self, resume: Callable[[], None]) -> None:
        new_call = Call(resume, "pooler", self._pool)
        self._resume_calls = (*(call for call in self._resume_calls if not call.ended.is_set()), new_call)

    def _keep_resuming(self, pooler: Pooler, stop_resuming: threading.Event) -> None:
        """Waits briefly for a running callback and for the load balancers, and then resumes the pooler until that works."""
        self._server.callback_ended(_CALLBACK_TIMEOUT)
        self._await_balancers(True)  # until they know that this member is the leader
        task_name = f"resume the pooler {pooler}"
        last_problem = ""
        while not stop_resuming.is_set() and (problem := self._server.resume_pooler(pooler)) is not None:
            if problem != last_problem:
                log.warning("pooler %s cannot be resumed, and is asked again until it answers: %s", pooler, problem)
            if pooler in self._server.poolers:  # one that was taken out of the configuration is not reported
                self._publish_failure(task_name, problem)
            last_problem = problem
            stop_resuming.wait(_RETRY_INTERVAL_S)
        self._server.failures.clear(Subject.TASK, task_name)

    def _publish_failure(self, task_name: str, problem: str) -> None:
        """Reports a failed resume for the verdict, where it becomes a finding if it lasts."""
        self._server.failures.note(
            Subject.TASK,
            task_name,
            ServerError(problem, hint=_HINT),
            tolerated=_FAILURE_TOLERATED_S,
            expires_after=_FAILURE_EXPIRES_AFTER_S,
            covered_by=_COVERED_BY,
        )
