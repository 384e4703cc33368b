"""Notices subscriptions whose workers keep failing. PostgreSQL starts such a worker again every few seconds."""

import math
import threading
from collections.abc import Mapping

from pgctl.agent.collectors.collector import Collector, Trigger
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import NEVER
from pgctl.ha.types.view import View
from pgctl.model.server.error_messages import Subject
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.sql import observations
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.sql.observations import Worker
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_MIN_SAMPLE_INTERVAL = 6.0
"""Two samples are at least so many seconds apart, which is a little more than wal_retrieve_retry_interval's default."""
_FAILURE_LIFETIME = 120.0
"""A failure that no later sample confirms is forgotten after this many seconds."""
_HINT = "Fix the cause that the message names, or run ALTER SUBSCRIPTION with DISABLE. The server's log has the details."
_DISABLED_HINT = "Fix the cause, and run ALTER SUBSCRIPTION with ENABLE. To leave it disabled, turn disable_on_error off."
_STOPPED_HINT = "Copy its tables again, or accept the gap. Then run ALTER SUBSCRIPTION with ENABLE."


class SubscriptionWatch:
    """Finds failing workers by comparing *samples*, which are readings of the server's views of its subscriptions.

    The log only supplies the message, because a client can forge lines in it.
    """

    def __init__(self, failures: Failures) -> None:
        self._failures = failures
        self._last_sample: Mapping[str, Worker] = {}
        self._sampled_at = -math.inf
        self.is_suspicious = False
        """The log or the last sample suggests that a worker is failing, so further samples are needed."""
        self._logged_error = ""
        """The last error with which a worker has exited, according to the server's log."""

    def note_logged(self, error: str) -> None:
        """Remembers the error with which some worker has just exited."""
        self._logged_error = error
        self.is_suspicious = True

    def is_due(self, now: float) -> bool:
        """Returns whether an extra sample is needed now, without waiting for the regular one."""
        return self.is_suspicious and now - self._sampled_at >= _MIN_SAMPLE_INTERVAL

    def compare(self, workers: Mapping[str, Worker], now: float) -> None:
        """Compares a sample with the last one, and notes or clears the failure of each subscription.

        A subscription fails if its worker has exited or counted an error. The failure ends once the same worker is in both
        samples, and is no longer in the same transaction.
        """
        # Samples that are too close together could miss a worker's restart, so the later one is ignored.
        if workers and now - self._sampled_at < _MIN_SAMPLE_INTERVAL:
            return
        self.is_suspicious = False
        for name in self._last_sample.keys() - workers.keys():
            self._failures.clear(Subject.SUBSCRIPTION, name)
        for name, worker in workers.items():
            previous = self._last_sample.get(name, worker)  # a new subscription is compared with itself
            has_exited = worker.pid is None or worker.pid != previous.pid
            if has_exited or worker.errors > previous.errors:
                self.is_suspicious = True
                error = self._describe_failure(worker)
                self._failures.note(
                    Subject.SUBSCRIPTION, name, error, tolerated=_MIN_SAMPLE_INTERVAL, expires_after=_FAILURE_LIFETIME
                )
            elif not _is_in_same_transaction(worker, previous):  # a transaction that is still open may yet fail again
                self._failures.clear(Subject.SUBSCRIPTION, name)
        self._last_sample = workers
        self._sampled_at = now
        if not self.is_suspicious:
            self._logged_error = ""

    def _describe_failure(self, worker: Worker) -> ServerError:
        if worker.is_stopped:
            return ServerError(
                "the agent has disabled it, as a failover or a restore may have lost rows", hint=_STOPPED_HINT
            )
        if not worker.is_enabled:
            return ServerError("the server has disabled it after an error", hint=_DISABLED_HINT)
        if self._logged_error:
            return ServerError("a logical replication worker has exited", detail=self._logged_error, hint=_HINT)
        return ServerError("its worker does not start, does not reach the publisher, or keeps exiting", hint=_HINT)


def _is_in_same_transaction(worker: Worker, previous: Worker) -> bool:
    return worker.transaction is not None and worker.transaction == previous.transaction


class Subscriptions(Collector):
    """Takes extra samples while a worker seems to be failing. The collector `Databases` takes the regular ones."""

    name = "subscriptions"
    every = NEVER  # it runs only when it is brought forward
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self.watch = SubscriptionWatch(services.server.failures)
        self._compare_lock = threading.Lock()

    def collect(self, _view: View, _trigger: Trigger) -> None:
        if self.watch.is_due(self._services.clock.now()):
            self._query(self.sample)

    def sample(self, conn: Connection, deadline: Instant) -> None:
        """Reads the workers, and compares them with the last sample. Any thread may call this. Raises ServerError."""
        workers = observations.subscription_workers(conn, deadline)
        with self._compare_lock:
            self.watch.compare(workers, self._services.clock.now())
