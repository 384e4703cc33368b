"""Requests to etcd's v2 API through python-etcd, with deadlines and retries. Only this module imports the library.

python-etcd builds the reads and writes, and parses their answers and errors. Version 0.4.5 cannot do the following, so it
is done here:

- Its transport repeats a write whose answer was lost, so an applied write can look like a failed comparison. Its timeout is
  per socket operation, not per request. `_RequestClient` sends through `net.Http` instead, and `Endpoints` chooses the
  server.
- Its `watch` cannot be interrupted, and cannot tell a quiet cluster from a frozen server. `open_watch` opens a stream.
- Its `machines` always uses that transport, and its `members` swallows every exception, even Ctrl-C. `_learn_members`
  asks instead.

Source: etcd.io/docs/v2.3/api, errorcode.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import etcd

from pgctl.dcs import client_errors, etcd_health, etcd_options, etcd_tls
from pgctl.dcs.client_errors import RequestOutcome
from pgctl.dcs.endpoints import Endpoints, Finder
from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored.cluster import Revision
from pgctl.model.values.json_values import fields, load, number, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent, StoreUnreachable
from pgctl.primitives.net import Http, Stream, basic_auth_header
from pgctl.primitives.units import Instant, Seconds

_NO_V2_HINT = "Start etcd with --enable-v2 (3.4 and 3.5 have it), or use the section etcd3."
_LOGIN_HINT = "Check etcd.username and etcd.password, and what that user's roles allow."
_MAX_ERROR_LENGTH = 200
_COMPARE_ATTEMPTS = 4
"""Attempts at a comparison: a refresh may come between the read and the write."""
_COMPARISON_FAILED_CODES = (100, 101, 102, 105)
"""Error codes of a failed comparison, which changes nothing: the key is missing, differs, is a directory, or exists."""
_REFUSED_CODES = (104, 107, 108, 110, *range(200, 211))
"""Error codes after which nothing was changed. Others, such as 301 in an election, may follow an applied write."""
_NOT_DONE_TEXTS = ("no leader", "not capable")
"""Errors with which a server says that it has not acted, so that another one may be asked."""


@dataclass(frozen=True, slots=True)
class Etcd2Node:
    """One key. `created` and `modified` are the *indexes*, etcd's serial numbers, of its creation and its last change.

    A *refresh* restarts the key's ttl. Like a compare-and-swap, it moves `modified` and leaves `created` alone.
    """

    key: str
    value: str
    created: Revision
    modified: Revision
    expires: bool

    @property
    def revision(self) -> Revision:
        """The revision to compare. For an expiring key it is the index of its creation, which a refresh does not change."""
        return self.created if self.expires else self.modified


class Etcd2Tree(NamedTuple):
    """All keys below a directory; `revision` is where a watch may continue."""

    nodes: tuple[Etcd2Node, ...]
    revision: Revision


ComparedWrite = Callable[[Revision | None], Etcd2Node | None]
"""A write on condition that the key's last change is at that index (0: the key is absent; None: no condition).

It returns the key afterwards, or None if the condition failed and nothing was changed.
"""


class Etcd2Client:
    """Sends requests to etcd's v2 API. Thread-safe.

    All methods raise StoreUnreachable; `write` and `delete` also raise OutcomeUnknown. `write`, `refresh` and `delete` act
    only if the key's last change is at `index` (0: the key is absent; None: no condition). They return the key afterwards,
    or None if that condition failed.
    """

    def __init__(self, options: EtcdOptions, clock: Clock, find: Finder | None = None) -> None:
        """Raises ConfigError for unusable TLS files."""
        self._options = options
        self._clock = clock
        self._http = Http(options.tls, clock=clock)
        self._endpoints = Endpoints("etcd", options.urls, clock, find)
        self._learn_members_at = Instant(0)
        self._cluster_id = ""
        self.index = Revision(0)
        """The highest index that etcd has reported; 0 until it has answered once."""

    def log_in_with(self, options: EtcdOptions) -> None:
        """Uses these credentials and certificates from the next request on. Raises ConfigError for unusable TLS files."""
        old_http = self._http
        self._http = Http(options.tls, clock=self._clock)
        self._options = options
        old_http.close()

    def read_tree(self, directory: str, *, end: Instant) -> Etcd2Tree:
        """Reads all keys below a directory with a quorum read, which sees every write acknowledged before it began."""
        answer = self._request(lambda client: client.read(directory, recursive=True, quorum=True), end, repeatable=True)
        if answer is None:  # the directory does not exist
            return Etcd2Tree((), self.index)
        leaves = tuple(_parse_node(leaf) for leaf in answer.leaves if not leaf.dir)
        return Etcd2Tree(leaves, Revision(answer.etcd_index))

    def read_node(self, key: str, *, end: Instant) -> Etcd2Node | None:
        """Reads one key with a quorum read. Returns None if it is missing or a directory."""
        answer = self._request(lambda client: client.read(key, quorum=True), end, repeatable=True)
        return None if answer is None or answer.dir else _parse_node(answer)

    def write(
        self, key: str, value: str, index: Revision | None, *, ttl: int | None = None, end: Instant
    ) -> Etcd2Node | None:
        return self._request_write(lambda client: client.write(key, value, ttl=ttl, **_condition_arguments(index)), end)

    def refresh(self, key: str, ttl: int, index: Revision | None, *, end: Instant) -> Etcd2Node | None:
        """Restarts a key's ttl without waking watches. It is idempotent, so it is retried."""
        return self._request_write(
            lambda client: client.refresh(key, ttl, **_condition_arguments(index)), end, repeatable=True
        )

    def delete(self, key: str, index: Revision | None, *, end: Instant) -> Etcd2Node | None:
        return self._request_write(lambda client: client.delete(key, **_condition_arguments(index)), end)

    def write_compared(
        self, key: str, index: Revision | None, write: ComparedWrite, is_unchanged: Callable[[Etcd2Node], bool], end: Instant
    ) -> Etcd2Node | None:
        """Runs `write` on the condition `index`, and returns its result. A refresh of the key does not make it fail.

        v2 compares the index of the last change, which every refresh moves. So after a failed comparison the key is read
        again. If `is_unchanged` says that it was only refreshed, the write is repeated with the current index.
        """
        for _ in range(_COMPARE_ATTEMPTS):
            if answer := write(index):
                return answer
            node = self.read_node(key, end=end)
            if node is None or not is_unchanged(node):
                return None
            index = node.modified
        raise StoreUnreachable("etcd is too busy", detail=f"{key} was refreshed each time before it could be compared")

    def open_watch(self, directory: str, since: Revision, timeout: Seconds) -> tuple[str, Stream]:
        """Returns a server and a stream that delivers the next change after `since`. Raises StoreUnreachable."""
        start = {"waitIndex": str(since + 1)} if since else {}
        query = urlencode({"wait": "true", "recursive": "true", **start})

        def open_stream(url: str, timeout: Seconds) -> Stream:
            target = f"{url}/v2/keys{quote(directory)}?{query}"
            return self._http.stream("GET", target, headers=self._login_headers(), timeout=timeout)

        try:
            return self._endpoints.open_stream(open_stream, budget=timeout)
        except (NotSent, NoReply) as error:
            raise StoreUnreachable("etcd cannot be watched", detail=str(error)) from error

    def poll_members(self, end: Instant) -> DcsServers:
        """Returns the members that vote, with their health."""

        def fetch_members(url: str, timeout: Seconds) -> str:
            return self._http.request("GET", f"{url}/v2/members", headers=self._login_headers(), timeout=timeout).text

        text = self._endpoints.until_answered(fetch_members, end, repeatable=True)
        member_rows = rows(fields(load(text)).get("members"))
        members = [etcd_health.listed_member(str(row.get("id")), row) for row in member_rows]
        return etcd_health.poll(members, self._endpoints.urls, self._options, self._http, self._clock, end)

    def ask_last(self, url: str) -> None:
        """Asks this server last from now on."""
        self._endpoints.ask_last(url)

    def close(self) -> None:
        self._http.close()

    def _login_headers(self) -> Mapping[str, str]:
        return basic_auth_header(self._options.username, self._options.password)

    def _request_write(self, call: Callable[[Any], Any], end: Instant, *, repeatable: bool = False) -> Etcd2Node | None:
        answer = self._request(call, end, repeatable=repeatable)
        return None if answer is None else _parse_node(answer)

    def _request(self, call: Callable[[Any], Any], end: Instant, *, repeatable: bool) -> Any:
        """Runs `call` with retries. Returns python-etcd's result, or None if a comparison failed or the key is missing."""

        def attempt(url: str, timeout: Seconds) -> Any:
            client = _RequestClient(self._http, url, self._login_headers(), timeout, self._require_same_cluster)
            try:
                with etcd_tls.explain_missing_tls("etcd", url, timeout, self._clock, has_answered=bool(self.index)):
                    answer = call(client)
            except etcd.EtcdException as error:
                _raise_unless_comparison_failed(fields(error.payload), client.status)
                answer = None
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                raise NoReply(f"{url} gave an answer that is not etcd's", detail=f"status {client.status}") from error
            self.index = max(self.index, Revision(client.index))
            self._learn_members(url, timeout)
            return answer

        return self._endpoints.until_answered(attempt, end, repeatable=repeatable)

    def _require_same_cluster(self, url: str, cluster_id: str) -> None:
        """Raises NotSent if a server that was learnt, not configured, is of another cluster than the first to answer.

        Raises NoReply if its answer names no cluster: that is a proxy's, which may have passed the request on.
        """
        self._cluster_id = self._cluster_id or cluster_id
        if url not in self._options.urls and cluster_id != self._cluster_id:
            error_class = NotSent if cluster_id else NoReply
            raise error_class(f"{url} is not known to be of the same etcd cluster")

    def _learn_members(self, url: str, timeout: Seconds) -> None:
        """Asks `url` for the cluster's other servers, if that is due, and adds them to the endpoints. Ignores a failure."""
        if not self._options.learn_members or self._clock.now() < self._learn_members_at:
            return
        self._learn_members_at = Instant(self._clock.now() + etcd_options.LEARN_EVERY)
        try:
            answer = self._http.request(
                "GET", f"{url}/v2/machines", headers=self._login_headers(), timeout=Seconds(min(1.0, timeout))
            )
        except (NotSent, NoReply):
            return
        if answer.status == 200:
            urls = [address.strip().rstrip("/") for address in answer.body.decode("utf-8", "replace").split(",")]
            self._endpoints.learn([address for address in urls if address.startswith("http")])


def _condition_arguments(index: Revision | None) -> dict[str, object]:
    """Returns the condition as python-etcd's arguments."""
    if index is None:
        return {}
    return {"prevIndex": index} if index else {"prevExist": False}


def _parse_node(result: Any) -> Etcd2Node:
    return Etcd2Node(
        key=str(result.key),
        value=str(result.value or ""),
        created=Revision(int(result.createdIndex or 0)),
        modified=Revision(int(result.modifiedIndex or 0)),
        expires=result.ttl is not None,
    )


def _raise_unless_comparison_failed(payload: Mapping[str, object], status: int) -> None:
    """Raises NotSent, NoReply or StoreUnreachable for any error answer except a failed comparison.

    An error that is not known here is raised as NoReply, because it may follow an applied write.
    """
    code = number(payload.get("errorCode"))
    if code in _COMPARISON_FAILED_CODES:
        return
    explanation = " ".join(str(payload[name]) for name in ("message", "cause") if payload.get(name))
    text = explanation.strip()[:_MAX_ERROR_LENGTH] or f"status {status}"
    is_forbidden = status == 403 and not code  # with an error code, 403 means something like "not a file"
    if status == 401 or is_forbidden:
        raise client_errors.denial("etcd", text, _LOGIN_HINT)
    hint = ""
    outcome = client_errors.outcome_of_status(status)
    if any(words in text.lower() for words in _NOT_DONE_TEXTS):
        outcome = RequestOutcome.NOT_DONE
    elif code:
        outcome = RequestOutcome.REFUSED if code in _REFUSED_CODES else RequestOutcome.UNKNOWN
    elif status == 404:
        text = f"there is no v2 API ({text})"
        hint = _NO_V2_HINT
    raise client_errors.error_for("etcd", text, outcome, hint)


class _RequestClient(etcd.Client):  # type: ignore[misc]
    """python-etcd's client for one request. It sends through `net.Http`, within one deadline.

    Afterwards `status` has the answer's HTTP status, and `index` has etcd's current index.
    """

    def __init__(
        self,
        http: Http,
        url: str,
        headers: Mapping[str, str],
        timeout: Seconds,
        require_same_cluster: Callable[[str, str], None],
    ) -> None:
        super().__init__(host="unused", port=1)  # `api_execute` uses `url` instead
        self._pool = http
        self._url = url
        self._auth_headers = headers
        self._timeout = timeout
        self._require_same_cluster = require_same_cluster
        self.status = 0
        self.index = 0

    def api_execute(self, path: str, method: str, params: Mapping[str, object] | None = None, timeout: object = None) -> Any:
        """Sends the request that python-etcd has built, in place of the library's own transport.

        Returns a successful answer shaped like a response of urllib3 version 1, which python-etcd expects. Raises one of
        python-etcd's errors for any other answer.
        """
        form = urlencode(dict(params or {}))
        target = self._url + quote(path, safe="/")
        headers = dict(self._auth_headers)
        body = None
        if method in ("GET", "DELETE"):
            target += f"?{form}" if form else ""
        else:
            headers["content-type"] = "application/x-www-form-urlencoded"
            body = form.encode()
        response = self._pool.request(method, target, body=body, headers=headers, timeout=self._timeout)
        self.status = response.status
        self.index = int(response.headers.get("x-etcd-index", "0"))
        self._require_same_cluster(self._url, response.headers.get("x-etcd-cluster-id", ""))
        answer = SimpleNamespace(status=response.status, data=response.body, getheaders=lambda: response.headers)
        return self._handle_server_response(answer)
