"""The DCS as the holder of an access file has it: read through any agent, and never written."""

import queue
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NoReturn
from urllib.parse import urlsplit

from pgctl.dcs import relay, retry
from pgctl.dcs.relay import RelayedReading
from pgctl.dcs.store import NO_GUARD, ChangeReporter, Listener, Snapshot, Store
from pgctl.model.reports import api_answers
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import AccessProblem
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.client import ApiCall, CallResult, MemberClient

_HEAD_START = 0.3
"""Seconds after which the next agent is asked too. A host that is down costs no more than that."""
_ROUND = 4.0
"""Seconds after which agents that have failed are asked again, although another one may still answer."""
_NEWER_WITHIN = Seconds(2.0)
_POLL_INTERVAL = 0.3
_NEW_FILE = "Get a new file on a member: `pgctl access new NAME`."


class RelayedStore(Store):
    """The keys of the cluster `scope`, or with an empty scope those of the namespace, which has only the agents' cluster."""

    def __init__(self, agents: Sequence[str], scope: str, client: MemberClient, clock: Clock) -> None:
        super().__init__(clock)
        self._agents = list(agents)
        self._scope = scope
        self._client = client
        self._last: Snapshot | None = None
        self._alarms: tuple[Alarm, ...] = ()
        self._has_sought_newer = False

    def _read(self, budget: Seconds, path: str = schema.DCS) -> RelayedReading:
        """Returns the first reading that an agent sends. Raises StoreUnreachable, and ConfigError for a useless file."""
        failures: dict[str, CallResult] = {}
        for left in retry.attempts(budget, self._clock):
            for answer in self._ask(Seconds(min(left, _ROUND)), path):
                url = answer.call.api_url
                if answer.response is not None and (reading := relay.read(answer.response.text)) is not None:
                    self._prefer(url)
                    of_newer_agent = None if reading.has_drains else self._read_from_newer(reading.scope, path)
                    return of_newer_agent or reading
                if answer.response is not None or url not in failures:  # a last short attempt only times out
                    failures[url] = answer
            _check_not_refused(failures.values())
            if all(answer.access_problem for answer in failures.values()):
                break
        raise _error_for(tuple(failures.values()))

    def _prefer(self, url: str) -> None:
        self._agents = [url, *(other for other in self._agents if other != url)]

    def _read_from_newer(self, scope: str, path: str) -> RelayedReading | None:
        """Returns the reading of an agent that passes on all keys. A search in vain is not repeated."""
        for answer in () if self._has_sought_newer else self._ask(_NEWER_WITHIN, path):
            reading = relay.read(answer.response.text) if answer.response is not None else None
            if reading is not None and reading.has_drains and reading.scope == scope:
                self._prefer(answer.call.api_url)
                return reading
        self._has_sought_newer = True
        return None

    def _ask(self, budget: Seconds, path: str) -> Iterator[CallResult]:
        """Yields the result of each agent as it comes. The next agent is asked once one has failed, or is slow."""
        end = self._end_of_budget(budget)
        results: queue.SimpleQueue[CallResult] = queue.SimpleQueue()

        def ask(url: str) -> None:
            call = ApiCall(urlsplit(url).netloc, url, "GET", path, is_poll=True)
            results.put(self._client.call_all((call,), budget=Seconds(end - self._clock.now()))[0])

        awaited = len(self._agents)
        for url in self._agents:
            Call(partial(ask, url), "agent")
            with suppress(queue.Empty):
                yield results.get(timeout=min(_HEAD_START, budget / len(self._agents)))
                awaited -= 1
        with suppress(queue.Empty):
            for _ in range(awaited):
                yield results.get(timeout=budget + 1)

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        reading = self._read(budget)
        items = reading.snapshot.items
        if not self._scope:
            items = {f"{reading.scope}/{key}": item for key, item in items.items()}
        elif self._scope != reading.scope:
            items = {}
        self._alarms = reading.alarms
        self._last = Snapshot(items, Revision(self._last.revision + 1 if self._last else 1))  # it counts the readings
        return self._last

    def poll_servers(self, budget: Seconds) -> RelayedReading:
        """Returns a reading for which an agent has polled the servers of the DCS. Raises as `snapshot` does."""
        return self._read(budget, schema.DCS_WITH_ETCD)

    def alarms(self, *, budget: Seconds) -> tuple[Alarm, ...]:
        return self._alarms

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Polls, because an agent has no thread to spare for each client's watch."""
        end = self._end_of_budget(budget)
        reporter = ChangeReporter(self._last, since, changed)
        while end - self._clock.now() > _POLL_INTERVAL:
            self._clock.sleep(Seconds(_POLL_INTERVAL))
            reporter.report({key: item.revision for key, item in self.snapshot(budget=Seconds(_ROUND)).items.items()})
        self._clock.sleep(Seconds(end - self._clock.now()))

    def close(self) -> None:
        """Does nothing: the connections are the client's."""

    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> NoReturn:
        raise _read_only()

    def renew(self, *, ttl: Seconds, budget: Seconds) -> NoReturn:
        raise _read_only()

    def _write(self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds) -> NoReturn:
        raise _read_only()


def _read_only() -> RequestRefused:
    return RequestRefused("an access file cannot write to the DCS", hint="Run this command on a member.")


def _check_not_refused(answers: Iterable[CallResult]) -> None:
    """Raises ConfigError if an agent refuses the file. All are asked first, as that host may serve another cluster now."""
    for answer in answers:
        text = answer.response.text if answer.response is not None else ""
        if api_answers.recognize(text) is ApiAnswer.FILE_REFUSED:
            raise ConfigError(str(ApiAnswer.FILE_REFUSED), detail=api_answers.reason(text), hint=_NEW_FILE)


def describe_failure(answer: CallResult) -> str:
    """Returns why an agent has sent no reading. One that does not know the path takes it for a health check."""
    if answer.response is None:
        return answer.problem
    if answer.response.text and not answer.document:
        return answer.response.text[:200]
    return "it runs Patroni, or a release of pgctl without access files"


def _error_for(failures: Sequence[CallResult]) -> PgctlError:
    detail = "; ".join(f"{answer.call.name}: {describe_failure(answer)}" for answer in failures)
    if any(answer.response is not None for answer in failures):
        return StoreUnreachable("no agent passes on the DCS", detail=detail, hint="Run `pgctl status` on a member.")
    if any(answer.access_problem is AccessProblem.AGENT_CERTIFICATE for answer in failures):
        hint = f"The cluster may have a new CA. {_NEW_FILE}"
        return ConfigError("the access file's CA does not vouch for the agents", detail=detail, hint=hint)
    hint = "This host must reach the members' REST API. If all these hosts were replaced, get a new file."
    return StoreUnreachable("could not reach any agent that the access file names", detail=detail, hint=hint)
