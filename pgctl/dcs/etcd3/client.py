"""Requests to etcd's v3 JSON gateway, with failover between endpoints, retries and authentication.

A write is sent again, or to the next endpoint, only if it certainly had no effect.

An *endpoint* is the client URL of a member of etcd. Besides the configured endpoints, the client uses *learnt* ones, which
etcd lists as its members' addresses. Here such an address may resolve to a different host. So a learnt endpoint must report
the same cluster id before it gets a password or any other request.
"""

import logging
from collections.abc import Mapping
from functools import partial

from pgctl.dcs import etcd_health, etcd_options, etcd_tls
from pgctl.dcs.client_errors import Refusal, RequestOutcome
from pgctl.dcs.endpoints import Endpoints, Finder
from pgctl.dcs.etcd3 import messages
from pgctl.dcs.etcd3.messages import Document
from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.values.json_values import fields, number, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent, StoreUnreachable
from pgctl.primitives.net import Http, Stream, json_body
from pgctl.primitives.units import Instant, Seconds

_LOG = logging.getLogger(__name__)
_PROBE_WITHIN = 1.0
_QUORUM_PATHS = ("/kv/range", "/kv/txn", "/lease/grant")
"""Calls that etcd answers only after a majority has confirmed its leader. pgctl asks for no `serializable` (local) read."""


class Etcd3Client:
    """Sends requests to whichever member of etcd answers. Thread-safe."""

    def __init__(self, options: EtcdOptions, clock: Clock, find: Finder | None = None) -> None:
        """Raises ConfigError for unusable TLS files."""
        self._options = options
        self._clock = clock
        self._http = Http(options.tls, clock=clock)
        self._endpoints = Endpoints("etcd", options.urls, clock, find)
        self._api_prefixes: dict[str, tuple[str, Instant]] = {}
        """Endpoint → the path prefix of its API, such as `/v3`, and when the endpoint must be inspected again."""
        self._cluster_id = ""
        """The cluster's id, once its members have been listed."""
        self._grpc_only_urls: set[str] = set()
        """Advertised addresses that speak only gRPC, and have been logged."""
        self._token = ""
        self.may_have_alarms = False
        """Whether etcd has refused a request for lack of space."""
        self._quorum_confirmed_at: dict[str, Instant] = {}
        """Id of a member of etcd → the time of sending of the last call in `_QUORUM_PATHS` that this member answered."""

    def log_in_with(self, options: EtcdOptions) -> None:
        """Uses these credentials, certificates and addresses from the next request on. Raises ConfigError for TLS files.

        Learnt endpoints are kept unless the configured ones change. They may be the only ones that still answer, because a
        configured member may have been replaced long ago.
        """
        old_http = self._http
        self._http = Http(options.tls, clock=self._clock)
        if (options.urls, options.learn_members) != (self._options.urls, self._options.learn_members):
            self._endpoints.set_configured(options.urls)
            self._cluster_id = ""
            self._api_prefixes = {}
        self._options = options
        self._token = ""
        old_http.close()

    def call(self, path: str, body: Document, *, end: Instant, repeatable: bool) -> Document:
        """Returns the first answer of any endpoint, trying until `end`.

        If etcd refuses the token, which may have expired, the call logs in again once. Raises StoreUnreachable, such as
        Refusal, and OutcomeUnknown unless the call is `repeatable`.
        """
        has_reset_token = False

        def attempt(url: str, timeout: Seconds) -> Document:
            nonlocal has_reset_token
            try:
                return self._post(url, path, body, timeout)
            except Refusal as error:
                self.may_have_alarms = self.may_have_alarms or messages.NO_SPACE in error.detail
                if error.outcome is not RequestOutcome.TOKEN_REFUSED or has_reset_token or not self._options.username:
                    raise
                has_reset_token = True
                self._token = ""
                raise NotSent("etcd no longer accepts the token", detail=error.detail, hint=error.hint) from error

        answer = self._endpoints.until_answered(attempt, end, repeatable=repeatable)
        # Now and then the read is repeated at the member on this host, which is asked first from then on if it answers.
        # A read is a good test, because it changes nothing and needs a quorum.
        if self._options.prefer_local and path == "/kv/range":
            self._endpoints.return_to_local(lambda url, timeout: self._post(url, path, body, timeout))
        return answer

    def poll_members(self, end: Instant) -> DcsServers:
        """Returns the members that vote, with their health. Raises StoreUnreachable."""
        member_rows = rows(self.call("/cluster/member/list", {}, end=end, repeatable=True).get("members"))
        members = [etcd_health.listed_member(f"{number(row.get('ID')):x}", row) for row in member_rows]
        return etcd_health.poll(members, self._endpoints.urls, self._options, self._http, self._clock, end)

    def quorum_confirmed_at(self, member: str | None = None) -> Instant:
        """Returns when the latest answered request that needs a quorum was sent, or 0 if there was none.

        With `member`, only the requests that this member of etcd answered count.
        """
        if member is not None:
            return self._quorum_confirmed_at.get(member, Instant(0))
        return max(tuple(self._quorum_confirmed_at.values()), default=Instant(0))  # a copy, as other threads add members

    def stream(self, path: str, body: Document, *, budget: Seconds) -> tuple[str, Stream]:
        """Opens a stream, trying each endpoint once. Returns the endpoint too. Raises StoreUnreachable."""
        try:
            return self._endpoints.open_stream(partial(self._open_stream, path, body), budget=budget)
        except (NotSent, NoReply, Refusal) as error:
            raise StoreUnreachable("etcd cannot be watched", detail=str(error)) from error

    def ask_last(self, url: str) -> None:
        """Asks the endpoint of a broken stream last from now on. Also drops the token, whose expiry may be the cause."""
        self._endpoints.ask_last(url)
        self._token = ""

    def close(self) -> None:
        self._http.close()

    def _post(self, url: str, path: str, body: Document, timeout: Seconds) -> Document:
        """Sends one request to one endpoint, and notes if the answer confirms a quorum. Raises NotSent, NoReply, Refusal."""
        deadline = Instant(self._clock.now() + timeout)
        target, headers = self._prepare_call(url, path, deadline)
        sent_at = self._clock.now()
        response = self._http.request(
            "POST", target, body=json_body(body), headers=headers, timeout=Seconds(deadline - sent_at)
        )
        answer = messages.read_answer(response.status, response.body, path)
        if path in _QUORUM_PATHS:
            member = messages.member_id(answer)
            self._quorum_confirmed_at[member] = max(sent_at, self.quorum_confirmed_at(member))
        return answer

    def _open_stream(self, path: str, body: Document, url: str, timeout: Seconds) -> Stream:
        deadline = Instant(self._clock.now() + timeout)
        target, headers = self._prepare_call(url, path, deadline)
        stream = self._http.stream(
            "POST", target, body=json_body(body), headers=headers, timeout=Seconds(deadline - self._clock.now())
        )
        if stream.status != 200:
            stream.close()
            self._token = ""  # an expired token may be the cause
            raise NoReply(f"{url} answered a watch with status {stream.status}")
        return stream

    def _prepare_call(self, url: str, path: str, deadline: Instant) -> tuple[str, Mapping[str, str]]:
        """Returns the URL and the headers for a call, after finding the API's prefix and logging in if needed.

        The call itself has not been sent yet, so a missing reply is raised as NotSent.
        """
        try:
            prefix, valid_until = self._api_prefixes.get(url, ("", Instant(0)))
            if self._clock.now() >= valid_until:
                timeout = Seconds((deadline - self._clock.now()) / 2)
                with etcd_tls.explain_missing_tls("etcd3", url, timeout, self._clock, has_answered=bool(self._api_prefixes)):
                    prefix = self._inspect_endpoint(url, timeout)
            token = self._token or self._authenticate(url + prefix, Seconds(deadline - self._clock.now()))
        except NoReply as error:
            raise NotSent(error.message, detail=error.detail) from error
        return url + prefix + path, {"authorization": token} if token else {}

    def _inspect_endpoint(self, url: str, timeout: Seconds) -> str:
        """Asks an endpoint for its version, and returns the path prefix of its API. Also learns the other members."""
        response = self._http.request("GET", f"{url}/version", timeout=timeout)
        try:
            version = fields(response.json())
        except ValueError:
            version = {}
        if version.get("etcdcluster") == "not_decided":
            raise NotSent(f"the etcd at {url} is starting, and has not yet agreed on a version with the other members")
        prefix = messages.api_prefix(version)
        if prefix is None:
            raise NotSent(f"no etcd of version 3.3 or later at {url}", detail=f"status {response.status} for /version")
        if self._options.learn_members:
            self._learn_members(url, url + prefix, timeout)
        self._api_prefixes[url] = prefix, Instant(self._clock.now() + etcd_options.LEARN_EVERY)
        return prefix

    def _learn_members(self, url: str, api_url: str, timeout: Seconds) -> None:
        """Adds the members that the endpoint `url` lists to the endpoints. `api_url` is `url` with the API's prefix.

        Raises NotSent, NoReply, and Refusal for a wrong password.
        """
        if url not in self._options.urls and self._fetch_cluster_id(api_url, timeout) != self._cluster_id:
            raise NotSent(f"{url} is not known to be of the same etcd cluster")
        cluster_id, member_urls = self._list_members(api_url, timeout)
        self._cluster_id = cluster_id or self._cluster_id
        self._endpoints.learn([member_url for member_url in member_urls if self._speaks_http(member_url, timeout)])

    def _fetch_cluster_id(self, api_url: str, timeout: Seconds) -> str:
        """Asks for the cluster's id. In every version the answer to a watch has it, even if the watch is refused."""
        body = json_body({"create_request": {"key": messages.b64("/")}})
        stream = self._http.stream("POST", f"{api_url}/watch", body=body, timeout=timeout)
        try:
            return messages.cluster_id(messages.read_answer(stream.status, next(stream.lines(timeout), b"")))
        except Refusal:
            return ""
        finally:
            stream.close()

    def _list_members(self, api_url: str, timeout: Seconds) -> tuple[str, tuple[str, ...]]:
        """Returns the cluster's id and its members' client URLs. Both are empty if etcd does not report them.

        A refused request is repeated with a new token, because tokens expire separately at each member.
        """
        for cached_token in (self._token, ""):  # the second attempt has no token, and so logs in again
            token = cached_token or self._authenticate(api_url, timeout)
            headers = {"authorization": token} if token else {}
            answer = self._http.request(
                "POST", f"{api_url}/cluster/member/list", body=b"{}", headers=headers, timeout=timeout
            )
            try:
                return messages.read_members(messages.read_answer(answer.status, answer.body))
            except Refusal:
                continue
            except (NotSent, NoReply):
                break
        return "", ()

    def _speaks_http(self, url: str, timeout: Seconds) -> bool:
        """Returns whether an advertised address may serve HTTP, and not only gRPC.

        A gRPC-only address accepts the connection and then drops it. An address that cannot be reached gets the benefit of
        the doubt, because its member may only be down.
        """
        if url in self._endpoints.urls:
            return True
        try:
            self._http.request("GET", f"{url}/version", timeout=Seconds(min(timeout, _PROBE_WITHIN)))
        except NotSent:
            return True
        except NoReply as error:
            if url not in self._grpc_only_urls:
                _LOG.warning(
                    "etcd advertises %s, which does not speak HTTP: name all members in etcd3.hosts (%s)", url, error
                )
            self._grpc_only_urls.add(url)
            return False
        return True

    def _authenticate(self, api_url: str, timeout: Seconds) -> str:
        """Logs in and returns the token; empty if none is needed. Raises NoReply, and Refusal for a wrong password."""
        if not self._options.username:
            return ""
        body = json_body({"name": self._options.username, "password": self._options.password})
        response = self._http.request("POST", f"{api_url}/auth/authenticate", body=body, timeout=timeout)
        try:
            self._token = str(messages.read_answer(response.status, response.body).get("token", ""))
        except Refusal as error:
            if "authentication is not enabled" not in error.detail:
                error.outcome = RequestOutcome.REFUSED  # not TOKEN_REFUSED, for which `call` would log in again in vain
                raise
        return self._token
