"""Sends a request to one of several equivalent servers of a DCS, under one deadline. The caller supplies the I/O.

The caller's errors say whether a request may go to the next server: after NotSent it may, and after NoReply only if it is
*repeatable*, which means that applying it twice does no harm. Servers are either *configured*, or *learnt* from the DCS's
own list of members.

A watch must be on the server that answers the requests. A stream from a lost host is as silent as one without changes, so
only a request notices the loss. A watch that stayed on the lost host would miss the expiry of the leader lock.
"""

import threading
from collections.abc import Callable, Mapping, Sequence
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

_TRY_LOCAL_EVERY = 10.0
_LOCAL_WITHIN = Seconds(0.5)
_MAX_TIMEOUT_FROM_SLOW_ANSWER = 2.0
"""One slow answer raises the timeouts to at most so many seconds: it may have been a watch that waited for a change."""
_NEEDS_MAJORITY = (
    "The DCS answers only while a majority of its servers run. Start those that are down. "
    "If they run, check the network of this host."
)
_MAX_SHARES = 3
"""A server gets at least this part of the time that a repeatable request has left.

So the first server of five gets as much time as the first of three. The later ones get less.
"""


class Endpoints:
    """The servers of one DCS; `store` is its name in messages. The server that answered last is asked first.

    `find` is called while no server is known, and again after none has answered. If it fails, the known ones stay.
    """

    def __init__(self, store: str, urls: Sequence[str], clock: Clock, find: Finder | None = None) -> None:
        self._dcs_name = store
        self._clock = clock
        self._configured_urls = tuple(urls)
        self._urls = self._configured_urls
        self._find = find
        self._needs_discovery = not urls
        self._min_timeouts: dict[str, float] = {}
        """URL → the seconds that this server gets even if its share is smaller, because the DCS has been slow."""
        self._try_local_at = Instant(0)
        self._streams: WeakKeyDictionary[Stream, str] = WeakKeyDictionary()
        self._streams_lock = threading.Lock()

    @property
    def urls(self) -> tuple[str, ...]:
        """The servers in the order in which they would be asked."""
        return self._urls

    def set_configured(self, urls: Sequence[str]) -> None:
        """Replaces the configured addresses, and forgets learnt ones that are not among them."""
        if urls:
            known_urls = self._urls
            self._configured_urls = tuple(urls)
            remaining_urls = [url for url in known_urls if url in urls]
            new_urls = [url for url in urls if url not in known_urls]
            self._urls = (*remaining_urls, *new_urls)

    def learn(self, urls: Sequence[str]) -> None:
        """Appends new servers, and forgets learnt ones that are not in `urls`. An empty list is ignored."""
        if not urls:
            return
        remaining_urls = tuple(url for url in self._urls if url in self._configured_urls or url in urls)
        self._urls = (*remaining_urls, *(url for url in urls if url not in remaining_urls))

    def ask_last(self, url: str) -> None:
        """Moves `url` to the end of the order in which the servers are asked."""
        self._urls = tuple(sorted(self._urls, key=lambda known: known == url))  # False sorts before True

    def _ask_first(self, url: str) -> None:
        self._urls = tuple(sorted(self._urls, key=lambda known: known != url))

    def return_to_local(self, read: Callable[[str, Seconds], object]) -> None:
        """Every ten seconds, tries `read` at the only server on this host, and asks that server first if it answers.

        The loss of another host then costs no timeout. `read` must be a request that needs a quorum, so that a partitioned
        server fails it. It runs in the background, so a local server that hangs delays nothing.
        """
        if (now := self._clock.now()) < self._try_local_at:
            return
        self._try_local_at = Instant(now + _TRY_LOCAL_EVERY)
        local_urls = [url for url in self._urls if resolver.is_this_host(urlsplit(url).hostname or "")]
        if len(local_urls) != 1 or self._is_asked_first(local_urls[0]):
            return

        def prefer_if_it_answers() -> None:
            read(local_urls[0], _LOCAL_WITHIN)  # an error just ends this background call
            self._ask_first(local_urls[0])

        with suppress(RuntimeError):  # no more threads can be started
            Call(prefer_if_it_answers, "local dcs")

    def open_stream(self, begin: Callable[[str, Seconds], Stream], *, budget: Seconds) -> tuple[str, Stream]:
        """Opens a stream at the first server that answers, as `ask` does, and returns that server's URL and the stream.

        The stream is closed once another server answers the requests.
        """
        url, stream = self.ask(lambda url, timeout: (url, begin(url, timeout)), budget=budget, repeatable=True)
        with self._streams_lock:
            self._streams[stream] = url
        return url, stream

    def _is_asked_first(self, url: str) -> bool:
        return url in self._urls[:1]  # a slice, because no server may be known yet

    def _close_streams_to_other_servers(self) -> None:
        with self._streams_lock:
            for stream, url in tuple(self._streams.items()):
                if not self._is_asked_first(url):
                    del self._streams[stream]
                    stream.close()

    def until_answered(self, call: Callable[[str, Seconds], T], end: Instant, *, repeatable: bool) -> T:
        """Returns `call(url, timeout)` for the first server that answers, in as many rounds as time allows.

        After NotSent any request is tried again; after NoReply only a `repeatable` one. Raises StoreUnreachable, or
        OutcomeUnknown if not `repeatable`. Other errors of `call` pass through.
        """
        failure: NotSent | NoReply | None = None
        failures_by_url: dict[str, str] = {}

        def call_and_note(url: str, timeout: Seconds) -> T:
            try:
                return call(url, timeout)
            except (NotSent, NoReply) as error:
                if timeout >= retry.MIN_ATTEMPT_S or url not in failures_by_url:
                    failures_by_url[url] = str(error)
                raise

        for remaining_s in retry.attempts(Seconds(end - self._clock.now()), self._clock):
            try:
                return self.ask(call_and_note, budget=remaining_s, repeatable=repeatable)
            except NotSent as error:
                failure = error
            except NoReply as error:
                if not repeatable:
                    raise OutcomeUnknown(f"{self._dcs_name} gave no answer to a write", detail=str(error)) from error
                failure = error
        assert failure is not None, "there is at least one attempt"
        message = f"could not reach {self._dcs_name}"
        may_lack_majority = len(failures_by_url) > 1 or isinstance(failure, NoReply)
        if failure.hint or not may_lack_majority:  # a failure with a hint knows its cause, such as a certificate
            raise StoreUnreachable(message, detail=str(failure), hint=failure.hint) from failure
        # The last server to fail may be the only sound one, which waits for the others. So each is named.
        detail = "; ".join(sorted(set(failures_by_url.values())))
        raise StoreUnreachable(message, detail=detail, hint=_NEEDS_MAJORITY) from failure

    def ask(self, call: Callable[[str, Seconds], T], *, budget: Seconds, repeatable: bool) -> T:
        """Returns `call(url, timeout)` for the first server that answers, in one round.

        A *round* asks each server at most once, and moves a server that fails to the end of the order. If no server answers,
        the last NotSent or NoReply is raised.

        A server's timeout is its *share* of the remaining time. A call that is not `repeatable` gets all of it, because it
        cannot go to the next server after NoReply.

        A DCS may be slow rather than lost, and its shares too short. So each server also has a *minimum timeout*:

        - After an answer, it is twice the time that the answer took, for all servers.
        - After a round without any answer, it is twice the time that was waited in vain for that server's reply.
        - After NotSent, that server has no minimum timeout.
        """
        deadline = self._clock.now() + budget
        self._discover_if_needed(Seconds(budget / 2))
        failure: NotSent | NoReply | None = None
        urls = self._urls
        unanswered_waits: dict[str, float] = {}  # URL → the seconds that were waited in vain for its reply
        for asked_count, url in enumerate(urls):
            began = self._clock.now()
            remaining_s = deadline - began
            if remaining_s <= 0 and unanswered_waits:  # the servers that were not asked go first in the next round
                break
            timeout = self._timeout(url, remaining_s, unasked_count=len(urls) - asked_count, repeatable=repeatable)
            try:
                answer = call(url, timeout)
            except NotSent as error:
                failure = error
                self._min_timeouts.pop(url, None)
            except NoReply as error:
                if not repeatable:
                    self.ask_last(url)
                    raise
                failure = error
                unanswered_waits[url] = self._clock.now() - began
            else:
                self._set_min_timeouts_after_answer(urls, url, self._clock.now() - began)
                self._close_streams_to_other_servers()
                return answer
            self.ask_last(url)
        self._raise_min_timeouts_after_silence(unanswered_waits)
        self._needs_discovery = True
        raise failure or NotSent("no server is configured")

    def _timeout(self, url: str, remaining_s: float, *, unasked_count: int, repeatable: bool) -> Seconds:
        """Returns the server's share of the remaining time, or its minimum timeout if that is longer and still fits."""
        share_s = remaining_s / min(unasked_count, _MAX_SHARES) if repeatable else remaining_s
        return Seconds(min(remaining_s, max(share_s, self._min_timeout(url))))

    def _set_min_timeouts_after_answer(self, urls: Sequence[str], answering_url: str, duration_s: float) -> None:
        """Sets the minimum timeout of all `urls` to twice the answer's duration.

        The limit is `_MAX_TIMEOUT_FROM_SLOW_ANSWER`, or the answering server's minimum timeout if that is higher already.
        """
        limit_s = max(_MAX_TIMEOUT_FROM_SLOW_ANSWER, self._min_timeout(answering_url))
        self._min_timeouts = dict.fromkeys(urls, min(2 * duration_s, limit_s))

    def _raise_min_timeouts_after_silence(self, unanswered_waits: Mapping[str, float]) -> None:
        """Gives each server that did not reply at least twice the time that was waited for it."""
        self._min_timeouts |= {url: max(2 * waited, self._min_timeout(url)) for url, waited in unanswered_waits.items()}

    def _min_timeout(self, url: str) -> float:
        return self._min_timeouts.get(url, 0.0)

    def _discover_if_needed(self, budget: Seconds) -> None:
        """Looks the servers up if none is known, or if none answered in the last round. Raises NotSent if none is known."""
        if not self._needs_discovery or self._find is None:
            return
        try:
            urls = tuple(self._find(budget))
            self._configured_urls = urls
            self._urls = urls
        except NotSent:
            if not self._urls:
                raise
        self._needs_discovery = False
