"""Requests to a Consul agent through python-consul, with deadlines and retries. Only this module imports the library.

python-consul builds the requests and parses the answers. Version 1.1 cannot do the following, so it is done here:

- Its transport has no timeout, so a frozen agent would block a renewal for ever. It also cannot tell whether a failed write
  was sent, cannot interrupt a blocking query, and puts the token into URLs. `_Transport` sends through `net.Http` instead.
- Its `Consul` class lets CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN override the configuration, and sends transactions without
  the datacenter. So its classes for each part of the API, such as `Consul.KV`, are used directly.
- `Session.create` rejects a ttl below ten seconds, even if the agent allows it, and `Catalog.register` has no NodeMeta.
  These two requests are built here.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partialmethod
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from consul import base

from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.consul import messages
from pgctl.dcs.consul.messages import Listing, Operation, RollbackReasons
from pgctl.dcs.consul.options import ConsulOptions
from pgctl.dcs.endpoints import Endpoints
from pgctl.model.stored.cluster import Revision
from pgctl.model.values import json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, StoreUnreachable
from pgctl.primitives.net import Http
from pgctl.primitives.units import Instant, Seconds

T = TypeVar("T")

_ANSWER_MARGIN = Seconds(2.0)
"""The extra time that the answer to a blocking query gets, after Consul should have stopped waiting for a change."""
_AUTHORIZE_PATH = "/v1/internal/acl/authorize"


class ConsulClient:
    """The client of one Consul agent. Thread-safe; every call ends by its deadline.

    All methods raise StoreUnreachable, such as Refusal. Those that change something also raise OutcomeUnknown.
    """

    def __init__(self, options: ConsulOptions, clock: Clock) -> None:
        """Raises ConfigError for unusable TLS files."""
        self._options = options
        self._clock = clock
        self._http = Http(options.tls, clock=clock)
        self._watch_http = Http(options.tls, clock=clock)
        """Only for blocking queries, so that they can be interrupted."""
        self._endpoints = Endpoints("Consul", [options.url], clock)
        self._closed = False

    @property
    def token(self) -> str:
        return self._options.token

    def log_in_with(self, options: ConsulOptions) -> None:
        """Uses this token and these certificates from the next request on. Raises ConfigError for unusable TLS files."""
        old_http = self._http
        self._http = Http(options.tls, clock=self._clock)
        self._watch_http = Http(options.tls, clock=self._clock)
        self._options = options
        old_http.close()

    def read_prefix(self, prefix: str, *, end: Instant) -> tuple[Listing, bool]:
        """Reads all keys that start with `prefix`, consistently. Also returns whether Consul says that it has omitted some.

        Consul omits keys that the token may not read, and before version 1.11 it does so silently. So if the result is
        empty, one key is read by name, which Consul refuses with an error.
        """

        def read(transport: _Transport) -> tuple[Listing, bool]:
            return base.Consul.KV(transport).get(prefix, recurse=True, consistency="consistent"), transport.is_filtered

        listing, is_filtered = self._request(read, end)
        _, entries = listing
        if not entries:
            self.exists(prefix, end=end)  # raises if the token may not read here; the result does not matter
        return listing, is_filtered

    def exists(self, key: str, *, end: Instant) -> bool:
        """Returns whether the key exists, by a consistent read."""
        _, entry = self._read(key, end)
        return bool(entry)

    def wait_for_change(self, prefix: str, since: Revision, budget: Seconds) -> Listing:
        """Reads the keys with the configured consistency, once one changes after `since` or when `budget` ends."""
        wait_s = budget * 16 / 17  # Consul adds up to a sixteenth to the wait, and the sum must fit the budget
        wait = f"{max(1, int(wait_s * 1000))}ms"
        end = Instant(self._clock.now() + budget + _ANSWER_MARGIN)
        consistency = self._options.consistency
        return self._read(prefix, end, self._watch_http, index=since, recurse=True, wait=wait, consistency=consistency)

    def transact(self, operations: Sequence[Operation], *, end: Instant) -> Revision | RollbackReasons:
        """Runs a transaction, and returns the new revision of the last key that it wrote. Raises LeaseGone.

        If Consul rolls the transaction back, as after a failed comparison, the result is a tuple of its reasons instead.
        """
        answer: Revision | RollbackReasons = self._request(
            lambda transport: _run_transaction(transport, operations), end, repeatable=False
        )
        if not isinstance(answer, tuple):
            return answer
        reasons = answer
        if any(reason.startswith("invalid session") for reason in reasons):
            raise LeaseGone("Consul", reasons[0])
        distinct_reasons = dict.fromkeys(reasons)
        if denial := messages.denial("; ".join(distinct_reasons)):
            raise denial  # Consul reports a missing permission as a rollback too
        return reasons

    def register_node(self, name: str, *, end: Instant) -> None:
        """Adds a node without an agent to the catalog, unless it is there. Its NodeMeta tells operators what it is for."""
        meta = {"purpose": "PostgreSQL's leaders keep their locks here: do not deregister"}
        node = {"Node": name, "Address": "127.0.0.1", "NodeMeta": meta, "Datacenter": self._options.dc}
        self._put("/v1/catalog/register", node, end)

    def create_session(self, body: Mapping[str, object], *, end: Instant) -> str:
        """Returns the session's id. If the answer is lost, the session expires without keys."""
        return str(self._put("/v1/session/create", body, end, base.CB.json(is_id=True)))

    def may_write(self, resource: str, name: str, *, end: Instant) -> bool | None:
        """Returns whether the token may write the resource (`key`, `node`, `session`, `service`) of that name.

        It uses the internal API by which Consul's web UI checks permissions. Returns None if Consul does not say.
        """
        question = json.dumps([{"Resource": resource, "Segment": name, "Access": "write"}])
        text = self._request(
            lambda transport: transport.post(lambda answer: answer.body, _AUTHORIZE_PATH, data=question), end
        )
        verdicts = json_values.rows(json_values.load(str(text)))
        return next((verdict.get("Allow") is True for verdict in verdicts), None)

    def read_json(self, path: str, *, end: Instant) -> object:
        """Returns the parsed answer to a GET. Status 429 is accepted too, because Consul reports bad health with it."""

        def parse(answer: Any) -> object:
            if answer.code not in (200, 429):
                raise base.ConsulException(answer.body)
            return json.loads(answer.body)

        return self._request(lambda transport: transport.get(parse, path), end)

    def read_holder(self, key: str, *, end: Instant) -> Mapping[str, object]:
        """Returns the fields of the session that holds the key; empty if there is none, or the token may not read it."""
        _, entry = self._read(key, end)
        session = json_values.text(json_values.fields(entry).get("Session"))
        if session is None:
            return {}

        def read_session(transport: _Transport) -> object:
            _, session_info = base.Consul.Session(transport).info(session)
            return session_info

        return json_values.fields(self._request(read_session, end))

    def renew_session(self, session: str, *, end: Instant) -> None:
        """Restarts the session's timer. Raises LeaseGone if the session has ended."""
        self._request(lambda transport: messages.check_renewed(base.Consul.Session(transport).renew(session), session), end)

    def prove_leader(self, session: str, *, end: Instant) -> None:
        """Makes a consistent read, which Consul's leader answers only after a quorum has confirmed that it is the leader."""
        self._request(lambda transport: base.Consul.Session(transport).info(session, consistency="consistent"), end)

    def destroy_session(self, session: str, *, end: Instant) -> None:
        self._request(lambda transport: base.Consul.Session(transport).destroy(session), end)

    def register(self, service: Mapping[str, object], *, end: Instant) -> None:
        """Registers a service with the agent; `service` holds the arguments of python-consul's `register`."""
        self._request(lambda transport: base.Consul.Agent.Service(transport).register(**service), end)

    def has_service(self, service: str, *, end: Instant) -> bool:
        """Returns whether the agent has the service of that id."""
        return bool(self._request(lambda transport: service in base.Consul.Agent(transport).services(), end))

    def deregister(self, service: str, *, end: Instant) -> None:
        """Removes the service. A missing service is not an error."""
        self._request(lambda transport: base.Consul.Agent.Service(transport).deregister(service), end)

    def close(self) -> None:
        """Ends blocking queries at once."""
        self._closed = True
        self._watch_http.abort()
        self._http.close()

    def _read(self, key: str, end: Instant, http: Http | None = None, **parameters: object) -> Listing:
        """Reads a key, consistently unless `parameters` say otherwise. They are those of python-consul's `KV.get`."""
        parameters = {"consistency": "consistent", **parameters}
        listing: Listing = self._request(lambda transport: base.Consul.KV(transport).get(key, **parameters), end, http=http)
        return listing

    def _put(self, path: str, body: Mapping[str, object], end: Instant, callback: Any = base.CB.bool()) -> Any:
        """Sends a PUT, and returns what `callback` makes of the answer: by default, whether the request succeeded."""
        return self._request(lambda transport: transport.put(callback, path, data=json.dumps(body)), end)

    def _request(
        self, call: "Callable[[_Transport], Any]", end: Instant, *, repeatable: bool = True, http: Http | None = None
    ) -> Any:
        """Runs `call`, which makes one request, with retries until `end`. Returns its result. Raises Refusal."""

        def attempt(url: str, timeout: Seconds) -> Any:
            if self._closed:
                raise StoreUnreachable("the DCS client was closed")
            transport = _Transport(http or self._http, url, self._options, timeout)
            try:
                return call(transport)
            except base.ConsulException as error:
                raise messages.refusal(transport.status, transport.text) from error
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                raise NoReply(f"{url} gave an answer that is not Consul's", detail=f"status {transport.status}") from error

        return self._endpoints.until_answered(attempt, end, repeatable=repeatable)


def _run_transaction(transport: "_Transport", operations: Sequence[Operation]) -> Revision | RollbackReasons:
    """Runs a transaction. A rollback (status 409) returns its reasons, and is not an error."""
    try:
        return messages.written_revision(base.Consul.Txn(transport).put(list(operations)))
    except base.ClientError:
        if transport.status != 409:
            raise
        return messages.failure_reasons(transport.text)


class _Transport:
    """Stands in for python-consul's `Consul` object for one request. It sends through `net.Http`, the token in a header.

    Afterwards `status`, `text` and `is_filtered` describe the last answer, which python-consul does not pass on in full.
    """

    # python-consul reads these defaults. `_send` adds the token and the datacenter itself.
    token = None
    dc = None
    consistency = "default"

    def __init__(self, http: Http, url: str, options: ConsulOptions, timeout: Seconds) -> None:
        self.http = self  # python-consul calls `.http.get`, `.http.put` and `.http.post`
        self._pool = http
        self._url = url
        self._options = options
        self._timeout = timeout
        self.status = 0
        self.text = ""
        self.is_filtered = False

    def _send(
        self,
        method: str,
        callback: Callable[[Any], T],
        path: str,
        params: Iterable[tuple[str, object]] | None = None,
        data: str = "",
    ) -> T:
        """Sends one request, and returns the answer as python-consul's `callback` parses it."""
        query = list(params or ())
        if self._options.dc:
            query.append(("dc", self._options.dc))
        url = self._url + quote(path, safe="/") + (f"?{urlencode(query)}" if query else "")
        headers = {"x-consul-token": self._options.token} if self._options.token else {}
        body = data.encode() if data else None
        response = self._pool.request(method, url, body=body, headers=headers, timeout=self._timeout)
        self.status = response.status
        self.text = response.body.decode("utf-8", "replace")
        self.is_filtered = response.headers.get("x-consul-results-filtered-by-acls") == "true"
        if 300 <= self.status < 400:
            raise ValueError("a redirect")
        # Consul answers every read with an index, even if it finds nothing. A 404 without one is not Consul's.
        index = response.headers.get("x-consul-index")
        return callback(base.Response(self.status, {"X-Consul-Index": index} if index else {}, self.text))

    get = partialmethod(_send, "GET")
    put = partialmethod(_send, "PUT")
    post = partialmethod(_send, "POST")
