"""Sends a request to one of several equivalent servers, under one deadline. The caller supplies the I/O.

The errors of `net` tell whether a request was sent, and so whether it may go to the next server.

A watch stays with the server that gets the requests. A stream from a lost host is as silent as one without changes, so only
a request notices the loss. A watch that stayed behind would miss the end of the leader lock.
"""

import threading
from collections.abc import Callable, Sequence
from typing import TypeVar
from weakref import WeakKeyDictionary

from pgctl.dcs import retry
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent, OutcomeUnknown, StoreUnreachable
from pgctl.primitives.net import Stream
from pgctl.primitives.units import Instant, Seconds

T = TypeVar("T")

Finder = Callable[[Seconds], Sequence[str]]
"""Finds the servers within the given seconds. Raises NotSent if it cannot."""


class Endpoints:
    """The servers of one DCS; `store` is its name in messages. The server that answered last is asked first.

    `find` is called while no server is known, and again after none has answered.
    """

    def __init__(self, store: str, urls: Sequence[str], clock: Clock, find: Finder | None = None) -> None:
        self._store = store
        self._clock = clock
        self._given = self._urls = tuple(urls)
        self._find = find
        self._lost = not urls
        self._streams: WeakKeyDictionary[Stream, str] = WeakKeyDictionary()
        self._streams_lock = threading.Lock()

    @property
    def urls(self) -> tuple[str, ...]:
        """The servers in the order in which they would be asked."""
        return self._urls

    def give(self, urls: Sequence[str]) -> None:
        """Replaces the configured addresses, and forgets learnt ones that are not among them."""
        if urls:
            self._given, known = tuple(urls), self._urls
            self._urls = (*(url for url in known if url in urls), *(url for url in urls if url not in known))

    def learn(self, urls: Sequence[str]) -> None:
        """Appends new servers, and forgets learnt ones that are not in `urls`. An empty list is ignored."""
        if not urls:
            return
        kept = tuple(url for url in self._urls if url in self._given or url in urls)
        self._urls = (*kept, *(url for url in urls if url not in kept))

    def distrust(self, url: str) -> None:
        """Puts `url` last."""
        self._urls = tuple(sorted(self._urls, key=lambda known: known == url))

    def open_stream(self, begin: Callable[[str, Seconds], Stream], *, budget: Seconds) -> tuple[str, Stream]:
        """Like `ask`, and returns the server too. The stream is closed once another server answers the requests."""
        url, stream = self.ask(lambda url, timeout: (url, begin(url, timeout)), budget=budget, repeatable=True)
        with self._streams_lock:
            self._streams[stream] = url
        return url, stream

    def _close_streams_left_behind(self) -> None:
        with self._streams_lock:
            for stream, url in tuple(self._streams.items()):
                if url not in self._urls[:1]:
                    del self._streams[stream]
                    stream.close()

    def until_answered(self, call: Callable[[str, Seconds], T], end: Instant, *, repeatable: bool) -> T:
        """Returns `call(url, timeout)` for the first server that answers, in as many rounds as time allows.

        After NotSent any request is tried again; after NoReply only a `repeatable` one. Raises StoreUnreachable, or
        OutcomeUnknown if not `repeatable`. Other errors of `call` pass through.
        """
        failure: NotSent | NoReply | None = None
        for left in retry.attempts(Seconds(end - self._clock.now()), self._clock):
            try:
                return self.ask(call, budget=left, repeatable=repeatable)
            except NotSent as error:
                failure = error
            except NoReply as error:
                if not repeatable:
                    raise OutcomeUnknown(f"{self._store} gave no answer to a write", detail=str(error)) from error
                failure = error
        assert failure is not None, "there is at least one attempt"
        raise StoreUnreachable(f"could not reach {self._store}", detail=str(failure), hint=failure.hint) from failure

    def ask(self, call: Callable[[str, Seconds], T], *, budget: Seconds, repeatable: bool) -> T:
        """Returns `call(url, timeout)` for the first server that answers, in one round.

        A `repeatable` call gets an equal share of the remaining time at each server. Any other call gets all of it, because
        it cannot go to the next server after NoReply. Raises the last NotSent or NoReply.
        """
        deadline = self._clock.now() + budget
        if self._lost and self._find is not None:
            self._given = self._urls = tuple(self._find(Seconds(budget / 2)))
            self._lost = False
        failure: NotSent | NoReply | None = None
        for tried, url in enumerate(self._urls):
            left = deadline - self._clock.now()
            try:
                answer = call(url, Seconds(left / (len(self._urls) - tried) if repeatable else left))
            except NotSent as error:
                failure = error
            except NoReply as error:
                if not repeatable:
                    self.distrust(url)
                    raise
                failure = error
            else:
                self._close_streams_left_behind()
                return answer
            self.distrust(url)
        self._lost = True
        raise failure or NotSent("no server is configured")
