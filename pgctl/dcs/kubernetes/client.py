"""Requests to the Kubernetes REST API, with retries, throttling, changing credentials and several servers.

Status 429 means that the request was not processed. Any other error below 500 is a refusal that changed nothing.
From 500 on the write may have been applied. Retry-After is honored for the server that sent it, which may be the only
one whose cache is not ready.

The *access* is the API's address together with the credentials (see `credentials`). In a pod, that address is the Service
`kubernetes`, which balances over several API servers. With `bypass_api_service` those servers are asked directly, so that a
request can go on to the next one if one hangs. Source: kubernetes.io/docs/reference/using-api/api-concepts.
"""

import logging
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TypeVar

from pgctl.dcs import client_errors
from pgctl.dcs.client_errors import RequestOutcome
from pgctl.dcs.endpoints import Endpoints
from pgctl.dcs.kubernetes import credentials, exec_plugin
from pgctl.dcs.kubernetes.credentials import KubernetesAccess
from pgctl.dcs.kubernetes.exec_plugin import PluginCredential
from pgctl.dcs.kubernetes.kubeconfig import Section
from pgctl.model.values import addresses, json_values
from pgctl.model.values.json_values import fields, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError, NoReply, NotSent, StoreUnreachable
from pgctl.primitives.net import Http, Response, Stream, json_body
from pgctl.primitives.units import Instant, Seconds

_LOG = logging.getLogger(__name__)

Document = Mapping[str, object]

_RELOAD_CREDENTIALS_EVERY = 60.0
_FIND_SERVERS_EVERY = 9.5
_MAX_RETRY_AFTER_S = 60.0
_INTERACTIVE_LOGIN_WITHIN = Seconds(300.0)
"""Time for a person to log in."""

_HINTS = {
    401: "The API server does not accept the credentials: check the service account's token or the kubeconfig.",
    403: "Give the service account the rights that the files in kubernetes/ have.",
}

T = TypeVar("T")


class KubernetesRefusal(StoreUnreachable):
    """The server refused the request and changed nothing; a retry does not help. `code` is the HTTP status."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__("Kubernetes refused the request", detail=text, hint=_HINTS.get(code, ""))
        self.code = code
        self.is_denial = code in _HINTS


class Throttled(NotSent):
    """The server did not process the request. It may be sent again in `after` seconds."""

    def __init__(self, text: str, after: Seconds) -> None:
        super().__init__("Kubernetes asks to wait", detail=text)
        self.after = after


class KubernetesClient:
    """Sends requests to the API server, and logs in again when the credentials change or expire. Thread-safe."""

    def __init__(self, options: Section, clock: Clock, *, service_account: str = credentials.SERVICE_ACCOUNT) -> None:
        """Reads the credentials. Raises ConfigError, or StoreUnreachable if an interactive login fails.

        A login plugin that may ask questions runs at once, so that a person has time to answer. Any other plugin runs at the
        first request.
        """
        self._read_access = partial(credentials.read_access, options, service_account=service_account)
        self._clock = clock
        try:
            self._retriable_codes = frozenset(map(int, json_values.listed(options.get("retriable_http_codes"))))
        except ValueError as error:
            raise ConfigError("kubernetes.retriable_http_codes is not a list of numbers") from error
        self._bypass = json_values.flag(options.get("bypass_api_service"))
        """Whether to ask the API servers directly. It is turned off if this login may not list them."""
        self._login_lock = threading.Lock()
        self._plugin_credential: PluginCredential | None = None
        self._configured_access = self._read_access()
        """The access as the files give it. `_access` is the one in use, which may add a plugin's credential."""
        self._access_read_at = clock.now()
        self._connect(self._configured_access)
        if self._access.plugin and self._access.plugin.interactive:
            self._log_in(_INTERACTIVE_LOGIN_WITHIN)

    @property
    def namespace(self) -> str:
        return self._access.namespace

    def call(self, method: str, path: str, end: Instant, *, body: object = None, repeatable: bool = True) -> Document:
        """Returns a server's answer, trying until `end`.

        Raises StoreUnreachable, such as KubernetesRefusal, and OutcomeUnknown unless the call is `repeatable`.
        """
        self._refresh_login_and_servers(self._remaining(end))
        ready_at: dict[str, float] = {}  # URL → when the wait ends that this server has asked for

        def send(url: str, timeout: Seconds) -> Document:
            try:
                if (wait_s := ready_at.get(url, 0.0) - self._clock.now()) > 0:
                    raise Throttled("status 429", Seconds(wait_s))
                return self._send(method, path, body, url, timeout)
            except Throttled as error:
                ready_at[url] = self._clock.now() + error.after
                self._await_first_ready_server(ready_at, end, error)
                raise

        return self._call_with_login_retry(lambda: self._endpoints.until_answered(send, end, repeatable=repeatable), end)

    def stream(self, path: str, end: Instant) -> Stream:
        """Opens a stream. Raises StoreUnreachable, such as KubernetesRefusal, or Throttled, for which the caller waits."""
        self._refresh_login_and_servers(self._remaining(end))

        def open_stream() -> Stream:
            try:
                _, stream = self._endpoints.open_stream(partial(self._open_stream, path), budget=self._remaining(end))
                return stream
            except Throttled:
                raise
            except (NotSent, NoReply) as error:
                raise StoreUnreachable("could not reach Kubernetes", detail=str(error)) from error

        return self._call_with_login_retry(open_stream, end)

    def close(self) -> None:
        self._http.close()

    def _call_with_login_retry(self, request: Callable[[], T], end: Instant) -> T:
        """Returns the result of `request`. If the credentials are refused, it gets new ones and tries once more."""
        access = self._access
        try:
            return request()
        except KubernetesRefusal as error:
            if error.code != 401:
                raise
            self._log_in_again(access, self._remaining(end))
            return request()
        except StoreUnreachable:
            self._access_read_at = Instant(0)  # the CA may have changed: read it again before the next call
            raise

    def _await_first_ready_server(self, ready_at: Mapping[str, float], end: Instant, error: Throttled) -> None:
        """Waits until some server may be asked. Raises StoreUnreachable if none may be before `end`."""
        first_ready_at = min(ready_at.get(url, 0.0) for url in self._endpoints.urls)
        if first_ready_at >= end:
            self._http.drop_idle_connections()  # the Service may lead a new connection to another server
            raise StoreUnreachable(error.message, detail=error.detail) from error
        if (wait_s := first_ready_at - self._clock.now()) > 0:
            self._clock.sleep(Seconds(wait_s))

    def _remaining(self, end: Instant) -> Seconds:
        return Seconds(max(0.0, end - self._clock.now()))

    def _send(self, method: str, path: str, body: object, url: str, timeout: Seconds) -> Document:
        headers = dict(self._access.headers)
        if body is not None:
            headers["content-type"] = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json_body(body)
        response = self._http.request(method, url + path, body=data, headers=headers, timeout=timeout)
        return self._read_response(response)

    def _open_stream(self, path: str, url: str, timeout: Seconds) -> Stream:
        stream = self._http.stream("GET", url + path, headers=self._access.headers, timeout=timeout)
        if stream.status == 200:
            return stream
        stream.close()
        if stream.status == 429:
            raise Throttled("a watch was answered with status 429", _parse_retry_after(stream.headers.get("retry-after")))
        if stream.status in (401, 403, 410):  # 410: the version at which the watch was to begin is too old
            raise KubernetesRefusal(stream.status, f"a watch was answered with status {stream.status}")
        raise NoReply(f"a watch was answered with status {stream.status}")

    def _read_response(self, response: Response) -> Document:
        """Parses an answer. Raises KubernetesRefusal, NotSent, NoReply.

        The API server answers with an object, or with an error document of the kind `Status`. Anything else counts as no
        reply, so that a proxy's 404 cannot make the object with the leader lock look deleted.
        """
        document = fields(json_values.load(response.body.decode(errors="replace")))
        if 200 <= response.status < 300 and _is_object(document):
            return document
        text = str(document.get("message") or f"status {response.status}")
        if response.status == 429:
            raise Throttled(text, _parse_retry_after(response.headers.get("retry-after")))
        is_refusal = (
            client_errors.outcome_of_status(response.status) is RequestOutcome.REFUSED
            and response.status not in self._retriable_codes
        )
        if is_refusal and document.get("kind") == "Status":
            raise KubernetesRefusal(response.status, text)
        raise NoReply("Kubernetes did not finish the request", detail=text)

    # --- credentials and servers --------------------------------------------------------------------------------------

    def _reload_access(self) -> None:
        """Reads again where the server is and how to log in. Raises ConfigError."""
        self._access_read_at = self._clock.now()
        access = self._read_access()
        if access != self._configured_access:
            self._configured_access = access
            self._plugin_credential = None
            self._connect(access)

    def _connect(self, access: KubernetesAccess) -> None:
        """Uses the server and certificates of `access` from now on, and forgets the servers that were looked up."""
        self._http = Http(access.tls, clock=self._clock)
        self._access = access
        self._endpoints = Endpoints("Kubernetes", [access.server], self._clock)
        self._servers_looked_up_at = Instant(0)

    def _log_in(self, timeout: Seconds) -> None:
        """Runs the kubeconfig's plugin, if any, unless its last credential is still valid. Raises StoreUnreachable."""
        if self._access.plugin is None:
            return
        with self._login_lock:
            cached = self._plugin_credential
            if cached is not None and (cached.expires is None or self._clock.wall() < cached.expires):
                return
            credential = exec_plugin.run(self._access.plugin, timeout)
            access = credentials.with_credential(self._configured_access, credential)
            if access.tls != self._access.tls:
                self._connect(access)
            self._access = access
            self._plugin_credential = credential

    def _log_in_again(self, refused_access: KubernetesAccess, timeout: Seconds) -> None:
        """Reloads the credentials and logs in, unless another thread has done so. Raises StoreUnreachable."""
        with self._login_lock:
            if self._access is refused_access:
                self._plugin_credential = None
                try:
                    self._reload_access()
                except ConfigError as error:
                    raise StoreUnreachable("could not log in to Kubernetes", detail=str(error), hint=error.hint) from error
        self._log_in(timeout)

    def _refresh_login_and_servers(self, budget: Seconds) -> None:
        """Prepares a request: rereads the credentials, logs in, and looks up the API servers, each only if it is due."""
        now = self._clock.now()
        if now - self._access_read_at > _RELOAD_CREDENTIALS_EVERY:
            with suppress(ConfigError):  # a half-written file: keep the old credentials for another minute
                self._reload_access()
        self._log_in(budget)
        if self._bypass and now - self._servers_looked_up_at > _FIND_SERVERS_EVERY:
            self._servers_looked_up_at = now
            self._find_servers(Seconds(budget / 3))

    def _find_servers(self, timeout: Seconds) -> None:
        """Looks up the API servers behind the Service, and makes them the endpoints. The Service itself is asked last."""
        service = self._access.server
        try:
            path = "/api/v1/namespaces/default/endpoints/kubernetes"
            document = self._send("GET", path, None, self._endpoints.urls[0], timeout)
        except KubernetesRefusal as error:
            if error.code == 403:
                self._bypass = False
                _LOG.warning("bypass_api_service has no effect, for a right is missing: %s", error.detail)
            return
        except (NotSent, NoReply):
            self._endpoints.ask_last(self._endpoints.urls[0])
            return
        urls = [url for url in server_urls(document) if url != service]
        if urls and set(urls) | {service} != set(self._endpoints.urls):
            if tls := self._access.tls:  # the servers are called by IP addresses, which their certificates may not name
                self._http = Http(replace(tls, check_host=False), clock=self._clock)
            self._endpoints.set_configured([*urls, service])
            self._endpoints.ask_last(service)


def server_urls(endpoints: Document) -> list[str]:
    """Returns the URLs in an Endpoints document: each address of a subset, with the port that is named `https`."""
    urls = []
    for subset in rows(endpoints.get("subsets")):
        ports = [port["port"] for port in rows(subset.get("ports")) if port.get("name") == "https"]
        hosts = [str(address["ip"]) for address in rows(subset.get("addresses"))]
        urls += [f"https://{addresses.join(host, str(port))}" for host in hosts for port in ports]
    return urls


def _is_object(document: Document) -> bool:
    """Returns whether this is an object or a list, which both have a version, or an API group."""
    version = fields(document.get("metadata")).get("resourceVersion")
    return document.get("kind") == "APIGroup" or str(version).isdigit()


def _parse_retry_after(text: str | None) -> Seconds:
    """Returns the seconds of a Retry-After; one second if it is missing or a date."""
    if text and text.isdigit():
        return Seconds(min(float(text), _MAX_RETRY_AFTER_S))
    return Seconds(1.0)
