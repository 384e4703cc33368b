"""Watches a cluster in Kubernetes: one stream for each resource, and a timer for the leader lock's expiry.

A *resource* is a kind of object, such as pods. Its stream reports the changes after a given *version* of Kubernetes' data.

Each stream has its own thread, because streams cannot be polled. The caller's thread waits for their events and for the next
expiry. If a stream's version is too old for the server (410), its objects are listed, and it continues from that list.
A stream without a starting version cannot replace that list: it would not report the objects that were deleted meanwhile,
and a server on an old etcd may refuse it.
"""

import contextlib
import json
import queue
import threading
from functools import partial

from pgctl.dcs.kubernetes import objects
from pgctl.dcs.kubernetes.client import KubernetesClient, KubernetesRefusal, Throttled
from pgctl.dcs.kubernetes.objects import KubernetesObjects
from pgctl.dcs.store import ChangeReporter
from pgctl.dcs.streams import OPEN_WITHIN, START_OVER, OpenedStream, Streams
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_GONE = 410
"""The HTTP status for a version that is too old."""


class KubernetesWatch:
    """The streams and threads that serve one call of `Store.watch`. `close` ends it from any thread."""

    def __init__(self, client: KubernetesClient, cluster: KubernetesObjects, clock: Clock) -> None:
        self._client = client
        self._objects = cluster
        self._layout = cluster.layout
        self._observed = cluster.observed
        self._clock = clock
        self._streams = Streams("Kubernetes", clock)
        self._wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._error: StoreUnreachable | None = None

    def run(self, since: Revision, reporter: ChangeReporter, budget: Seconds) -> None:
        """Passes each change of the cluster's keys to `reporter`, until the budget ends. Raises StoreUnreachable."""
        end = Instant(self._clock.now() + budget)
        resources = (*self._layout.resources, "pods")
        readers = [
            threading.Thread(target=self._follow_resource, args=(resource, since, budget), daemon=True)
            for resource in resources
        ]
        for reader in readers:
            reader.start()
        self._report_changes(reporter, end)
        for reader in readers:  # a stream that an unresponsive server never opened may fail after the end of the budget
            if not self._is_stopped():
                reader.join(2 * OPEN_WITHIN)
        if self._error is not None:
            raise self._error

    def close(self) -> None:
        self._streams.close()
        self._wakeups.put(None)

    def _is_stopped(self) -> bool:
        """Returns whether the watch was closed, or one of its streams has failed."""
        return self._streams.closed.is_set() or self._error is not None

    def _report_changes(self, reporter: ChangeReporter, end: Instant) -> None:
        """Reports the observed keys after each event of a stream, and whenever a leader lock expires."""
        while not self._is_stopped() and (now := self._clock.now()) < end:
            reporter.report_items(self._observed.keys(now))
            wake_at = min(end, self._observed.next_lock_expiry(now))
            with contextlib.suppress(queue.Empty):
                self._wakeups.get(timeout=wake_at - now)

    def _follow_resource(self, resource: str, since: Revision, budget: Seconds) -> None:
        """Follows the streams of one resource, in a thread of its own. An error ends the whole watch."""
        try:
            self._streams.follow(
                since, partial(self._open_stream, resource), partial(self._handle_event, resource), budget=budget
            )
        except StoreUnreachable as error:
            self._error = error
            self._wakeups.put(None)

    def _open_stream(self, resource: str, version: Revision, timeout: Seconds) -> OpenedStream:
        """Opens a stream of the changes after `version`. If that is START_OVER or too old, it starts from a new list."""
        path = objects.list_path(self._client.namespace, resource, self._layout)
        end = Instant(self._clock.now() + timeout)
        needs_listing = version == START_OVER
        if needs_listing:
            version = Revision(self._objects.read_all(resource, end))
            self._wakeups.put(None)
        try:
            stream = self._client.stream(f"{path}&watch=1&allowWatchBookmarks=true&resourceVersion={version}", end)
            return OpenedStream(url="", stream=stream, since=version)
        except KubernetesRefusal as error:
            if error.code != _GONE or needs_listing:
                raise
            return self._open_stream(resource, START_OVER, timeout)
        except Throttled as error:  # the server is overloaded, and says how long to wait
            self._streams.closed.wait(error.after)
            raise

    def _handle_event(self, resource: str, line: bytes, version: Revision) -> Revision:
        """Records one event of a stream. Returns the version reached, or START_OVER if the stream's version is too old."""
        try:
            event = json.loads(line)
            kind = event["type"]
            document = event["object"]
        except (ValueError, KeyError, TypeError) as error:
            raise NoReply("an event of a watch is not JSON") from error
        if kind == "ERROR":
            if document.get("code") != _GONE:
                raise NoReply("Kubernetes ended the watch", detail=str(document.get("message")))
            return START_OVER
        metadata = objects.metadata_of(document, resource)
        if kind == "DELETED":
            self._observed.note_removed(metadata.ref, metadata.version, self._clock.now())
            self._wakeups.put(None)
        elif kind != "BOOKMARK":  # a bookmark changes no object, and only reports the version reached
            self._observed.note(metadata, self._clock.now())
            self._wakeups.put(None)
        return max(version, Revision(metadata.version))
