"""Sends a request to one of several equivalent servers, under one deadline. The caller supplies the I/O.

The errors of `net` tell whether a request was sent, and so whether it may go to the next server.

A watch stays with the server that gets the requests. A stream from a lost host is as silent as one without changes, so only
a request notices the loss. A watch that stayed behind would miss the end of the leader lock.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from pgctl.dcs import retry
from pgctl.primitives import resolver
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent, OutcomeUnknown, StoreUnreachable
from pgctl.primitives.net import Stream
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds

T = TypeVar("T")

Finder = Callable[[Seconds], Sequence[str]]
"""Finds the servers within the given seconds. Raises NotSent if it cannot."""

_LOCAL_EVERY = 10.0
_LOCAL_WITHIN = Seconds(0.5)
_MOST_LEARNT = 2.0
"""Seconds of patience that one slow answer earns: it may have been a watch that waited for a change."""
_SHARES = 3
"""Learnt servers divide the time of a request no further: they may be the configured ones under other names."""


class Endpoints:
    """The servers of one DCS; `store` is its name in messages. The server that answered last is asked first.

    `find` is called while no server is known, and again after none has answered. If it fails, the known ones stay.
    """

    def __init__(self, store: str, urls: Sequence[str], clock: Clock, find: Finder | None = None) -> None:
        self._store = store
        self._clock = clock
        self._given = self._urls = tuple(urls)
        self._find = find
        self._lost = not urls
        self._patience: dict[str, float] = {}
        """Seconds that a server gets in spite of its share, because the DCS has been slow."""
        self._local_at = Instant(0)
        self._streams: WeakKeyDictionary[Stream, str] = WeakKeyDictionary()
        self._streams_lock = threading.Lock()

    @property
    def urls(self) -> tuple[str, ...]:
        """The servers in the order in which they would be asked."""
        return self._urls

    def set_configured(self, urls: Sequence[str]) -> None:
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

    def ask_last(self, url: str) -> None:
        """Puts `url` last."""
        self._urls = tuple(sorted(self._urls, key=lambda known: known == url))

    def return_to_local(self, read: Callable[[str, Seconds], object]) -> None:
        """Now and then tries `read` at the one server on this host, and puts it first if it answers.

        The loss of another host then costs no timeout. `read` must need a majority. It runs in the background, so a local
        server that hangs delays nothing.
        """
        if (now := self._clock.now()) < self._local_at:
            return
        self._local_at = Instant(now + _LOCAL_EVERY)
        local = [url for url in self._urls if resolver.is_this_host(urlsplit(url).hostname or "")]
        if len(local) != 1 or local[0] in self._urls[:1]:
            return

        def try_it() -> None:
            read(local[0], _LOCAL_WITHIN)  # an error ends with the call, whose result nobody takes
            self._urls = tuple(sorted(self._urls, key=lambda known: known != local[0]))

        with suppress(RuntimeError):  # no more threads can be started
            Call(try_it, "local dcs")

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

        A DCS may be slow rather than lost. So each server gets at least twice as long as the last answer took. After a
        round without any answer, each one that took the request gets twice as long as it has just had.
        """
        deadline = self._clock.now() + budget
        if self._lost and self._find is not None:
            try:
                self._given = self._urls = tuple(self._find(Seconds(budget / 2)))
            except NotSent:
                if not self._urls:
                    raise
            self._lost = False
        failure: NotSent | NoReply | None = None
        urls = self._urls
        waited_in_vain: dict[str, float] = {}
        for tried, url in enumerate(urls):
            began = self._clock.now()
            left = deadline - began
            if left <= 0 and waited_in_vain:  # the servers that were not asked go first in the next round
                break
            share = left / min(len(urls) - tried, max(_SHARES, len(self._given))) if repeatable else left
            try:
                answer = call(url, Seconds(min(left, max(share, self._patience.get(url, 0.0)))))
            except NotSent as error:
                failure = error
                self._patience.pop(url, None)
            except NoReply as error:
                if not repeatable:
                    self.ask_last(url)
                    raise
                failure = error
                waited_in_vain[url] = self._clock.now() - began
            else:
                took = self._clock.now() - began
                self._patience = dict.fromkeys(urls, min(2 * took, max(_MOST_LEARNT, self._patience.get(url, 0.0))))
                self._close_streams_left_behind()
                return answer
            self.ask_last(url)
        self._patience |= {url: max(2 * waited, self._patience.get(url, 0.0)) for url, waited in waited_in_vain.items()}
        self._lost = True
        raise failure or NotSent("no server is configured")
