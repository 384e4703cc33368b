"""Reads the DCS through the REST API of any agent, for a user who has an access file. Nothing can be written this way.

An access file, which `pgctl access new` prints, names the agents and gives no access to the DCS itself. The agent that
answers *relays* the cluster's keys as a `RelayedReading`.
"""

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
from pgctl.primitives.errors import ConfigError, PgctlError, RequestRefused, StoreUnreachable, TimeIsUp
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.calls import ApiCall, CallResult
from pgctl.rest.client import MemberClient

_HEAD_START = 0.3
"""Seconds after which the next agent is asked too. A host that is down costs no more than that."""
_ROUND_TIMEOUT = 4.0
"""Seconds after which agents that have failed are asked again, although another one may still answer."""
_POLL_INTERVAL = 0.3
_NEW_FILE_HINT = "Get a new file on a member: `pgctl access new NAME`."


class RelayedStore(Store):
    """This store has the keys of the cluster `scope`.

    With an empty scope it stands for the namespace, in which only the agents' own cluster is visible.
    """

    def __init__(self, agents: Sequence[str], scope: str, client: MemberClient, clock: Clock) -> None:
        super().__init__(clock)
        self._agent_urls = list(agents)
        self._scope = scope
        self._client = client
        self._last_snapshot: Snapshot | None = None
        self._alarms: tuple[Alarm, ...] = ()

    def _read(self, budget: Seconds, path: str = schema.DCS) -> RelayedReading:
        """Returns the first reading that an agent sends. Raises StoreUnreachable, and ConfigError for an unusable file.

        The agents are asked in rounds until the budget is spent. The agent that answers is asked first the next time.
        """
        failures: dict[str, CallResult] = {}
        for remaining_s in retry.attempts(budget, self._clock):
            for answer in self._ask_agents(Seconds(min(remaining_s, _ROUND_TIMEOUT)), path):
                url = answer.call.api_url
                reading = _parse_reading(answer)
                if reading is not None:
                    self._move_to_front(url)
                    return reading
                # The last attempt may be so short that it times out. That must not replace a more telling failure.
                if answer.response is not None or url not in failures:
                    failures[url] = answer
            _raise_if_file_refused(failures.values())
            if all(answer.access_problem for answer in failures.values()):
                break  # no agent is merely unreachable, and another round would not mend a problem of access
        raise _error_from_failures(tuple(failures.values()))

    def _move_to_front(self, url: str) -> None:
        self._agent_urls = [url, *(other for other in self._agent_urls if other != url)]

    def _ask_agents(self, budget: Seconds, path: str) -> Iterator[CallResult]:
        """Yields the result of each agent as it comes. The next agent is asked once one has failed, or is slow."""
        end = self._end_of_budget(budget)
        results: queue.SimpleQueue[CallResult] = queue.SimpleQueue()

        def ask(url: str) -> None:
            call = ApiCall(urlsplit(url).netloc, url, "GET", path, is_poll=True)
            try:
                results.put(self._client.call_all((call,), budget=Seconds(end - self._clock.now()))[0])
            except TimeIsUp as error:  # nobody would see it in this thread, and the caller would wait on
                results.put(CallResult(call, problem=error.message))

        # Each agent is asked in its own thread, and gets a head start. The results that are still pending after the last
        # head start are awaited below.
        pending_count = len(self._agent_urls)
        for url in self._agent_urls:
            Call(partial(ask, url), "agent")  # starts the thread
            with suppress(queue.Empty):
                yield results.get(timeout=min(_HEAD_START, budget / len(self._agent_urls)))
                pending_count -= 1
        with suppress(queue.Empty):
            for _ in range(pending_count):
                yield results.get(timeout=budget + 1)  # every call has ended by then

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        """Reads the keys through an agent, and keeps the alarms of that reading for `alarms`."""
        reading = self._read(budget)
        items = reading.snapshot.items
        if not self._scope:  # in the namespace, each key begins with its cluster's name
            items = {f"{reading.scope}/{key}": item for key, item in items.items()}
        elif self._scope != reading.scope:  # the agents relay no other cluster than their own
            items = {}
        self._alarms = reading.alarms
        # The snapshot's revision is not that of the DCS: it only counts this store's readings.
        reading_count = self._last_snapshot.revision + 1 if self._last_snapshot else 1
        self._last_snapshot = Snapshot(items, Revision(reading_count))
        return self._last_snapshot

    def poll_servers(self, budget: Seconds) -> RelayedReading:
        """Returns a reading for which an agent has polled the servers of the DCS. Raises as `snapshot` does."""
        return self._read(budget, schema.DCS_WITH_ETCD)

    def alarms(self, *, budget: Seconds) -> tuple[Alarm, ...]:
        return self._alarms

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Polls, because an agent has no thread to spare for each client's watch."""
        end = self._end_of_budget(budget)
        reporter = ChangeReporter(self._last_snapshot, since, changed)
        while end - self._clock.now() > _POLL_INTERVAL:
            self._clock.sleep(Seconds(_POLL_INTERVAL))
            snapshot = self.snapshot(budget=Seconds(_ROUND_TIMEOUT))
            reporter.report({key: item.revision for key, item in snapshot.items.items()})
        self._clock.sleep(Seconds(end - self._clock.now()))

    def close(self) -> None:
        """Does nothing: the connections are the client's."""

    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> NoReturn:
        raise _read_only_error()

    def renew(self, *, ttl: Seconds, budget: Seconds) -> NoReturn:
        raise _read_only_error()

    def _write(self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds) -> NoReturn:
        raise _read_only_error()


def _parse_reading(answer: CallResult) -> RelayedReading | None:
    return relay.read(answer.response.text) if answer.response is not None else None


def _read_only_error() -> RequestRefused:
    return RequestRefused("an access file cannot write to the DCS", hint="Run this command on a member.")


def _raise_if_file_refused(answers: Iterable[CallResult]) -> None:
    """Raises ConfigError if an agent refuses the access file.

    This is called only after all agents were asked, because a host that refuses may belong to another cluster by now.
    """
    for answer in answers:
        text = answer.response.text if answer.response is not None else ""
        if api_answers.recognize(text) is ApiAnswer.FILE_REFUSED:
            raise ConfigError(str(ApiAnswer.FILE_REFUSED), detail=api_answers.reason(text), hint=_NEW_FILE_HINT)


def describe_failure(answer: CallResult) -> str:
    """Returns why an agent has sent no reading. An agent that does not know the path answers as to a health check."""
    if answer.response is None:
        return answer.problem
    # Plain text is the agent's own error message. A JSON document is its answer to a health check.
    if answer.response.text and not answer.document:
        return answer.response.text[:200]
    return "it runs Patroni, or a release of pgctl without access files"


def _error_from_failures(failures: Sequence[CallResult]) -> PgctlError:
    detail = "; ".join(f"{answer.call.name}: {describe_failure(answer)}" for answer in failures)
    if any(answer.response is not None for answer in failures):
        return StoreUnreachable("no agent passes on the DCS", detail=detail, hint="Run `pgctl status` on a member.")
    if any(answer.access_problem is AccessProblem.AGENT_CERTIFICATE for answer in failures):
        hint = f"The cluster may have a new CA. {_NEW_FILE_HINT}"
        return ConfigError("the access file's CA does not vouch for the agents", detail=detail, hint=hint)
    hint = "This host must reach the members' REST API. If all these hosts were replaced, get a new file."
    return StoreUnreachable("could not reach any agent that the access file names", detail=detail, hint=hint)
