"""Calls members' REST APIs, one or many at once, under one deadline.

Each call runs in a helper thread, and the caller waits at most until the deadline. So an unreachable member, a slow name
lookup or a trickling answer delays no other call. A call that is left behind ends by its own timeout, and its result is
dropped.

A call has a new connection, so that its failure says whether it was sent. Only polls, which change nothing and come every
few seconds, keep theirs: a TLS handshake costs both sides more than the answer.

An answer counts, and a request is sent, only if the agent at the address is the member that was meant
(`model.members.identity`). Patroni says who it is only in its status, so every other call to a member asks for that first.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from pgctl.config.sections import CtlSection
from pgctl.model.documents import report_document
from pgctl.model.members import identity
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import Member
from pgctl.model.reports import api_answers
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.values import addresses, json_codec, json_values
from pgctl.primitives import net
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import CertificateRefused, ConfigError, Failure, NoReply, NotSent, OutcomeUnknown, PeerError
from pgctl.primitives.net import Http, Response, Tls, basic_auth_header, json_body
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import certificates, schema
from pgctl.rest.operation import A, Operation, Q

_ANSWER_LIMIT = 16 * 1024**2
_IDENTIFIED_WITHIN = 10.0
_SHARE_TO_IDENTIFY = 0.9
"""An agent has this share of a call's time to say who it is, so that the caller still learns that nothing was sent."""
_CERTIFICATE_HAS_EXPIRED = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""
_KNOCK = Seconds(0.5)
"""Time for a server to accept a connection."""
_SSL_REQUEST = bytes.fromhex("00000008 04d2162f")
"""Answered by one byte before any login. Source: PostgreSQL 15, 55.7 Message Formats."""


@dataclass(frozen=True, slots=True)
class ApiCall:
    """One request. `path` replaces the path of `api_url`, if it is given."""

    name: str
    api_url: str
    method: str = "GET"
    path: str | None = None
    body: Mapping[str, object] | None = None
    requester: str = ""
    """The user who asks, in place of the client's own name."""
    is_poll: bool = False
    cluster: ClusterId = ClusterId()
    """The agent must be the member `name` of this cluster. It is empty for an address that stands for no member."""

    @classmethod
    def for_path(cls, member: Member, method: str, path: str | None, body: Mapping[str, object] | None = None) -> "ApiCall":
        """Returns a call that only that member may answer."""
        is_poll = path == schema.DETAILED_FOR_POLLS
        return cls(member.name, member.api_url or "", method, path, body, is_poll=is_poll, cluster=member.cluster)

    @classmethod
    def for_operation(cls, member: Member, operation: Operation[Q, Any], request: Q) -> "ApiCall":
        return cls.for_path(member, operation.method, operation.path, operation.write_request(request))

    @property
    def asks_for_status(self) -> bool:
        return self.method == "GET" and (self.path or schema.STATUS).partition("?")[0] == schema.STATUS

    @property
    def address(self) -> str:
        """The host and port, for messages."""
        return self.api_url.partition("://")[2].partition("/")[0].rpartition("@")[2]

    @property
    def url(self) -> str:
        return self.api_url if self.path is None else schema.endpoint(self.api_url, self.path)


@dataclass(frozen=True, slots=True)
class CallResult:
    """A response, or the `problem` that prevented one.

    `unknown`: the call may have been carried out. `refused`: the member does not accept our certificate. `unserved`: its
    host refuses the connection. `other_agent`: another agent has its address.
    """

    call: ApiCall
    response: Response | None = None
    problem: str = ""
    unknown: bool = False
    refused: bool = False
    unserved: bool = False
    access_problem: AccessProblem | None = None
    other_agent: bool = False

    @property
    def document(self) -> Mapping[str, object]:
        """The JSON object of the response; empty if there is none."""
        return json_values.fields(json_values.load(self.response.text)) if self.response else {}


class PendingCall:
    """A call under way."""

    def __init__(self, call: ApiCall, send: Callable[[], CallResult]) -> None:
        self._sending: Call[CallResult] | CallResult
        try:
            self._sending = Call(send, "member")
        except RuntimeError as error:  # no thread can be created
            self._sending = CallResult(call, problem=str(error))

    def answer(self, wait: Seconds) -> CallResult | None:
        """The answer if it comes within `wait`."""
        if isinstance(self._sending, CallResult):
            return self._sending
        return self._sending.result() if self._sending.ended.wait(wait) else None


def listening(client: "MemberClient", members: Sequence[Member], statuses: Iterable[PeerStatus]) -> frozenset[str]:
    """Returns the members whose agents gave no answer, and whose servers accept connections. Their hosts are not lost."""
    silent = _without_answer(statuses)
    return frozenset(each.name for each in members if each.name in silent and client.listens(each.conn_url or "", _KNOCK))


def _without_answer(statuses: Iterable[PeerStatus]) -> set[str]:
    return {status.name for status in statuses if not (status.answered or status.refused or status.other_agent)}


class MemberClient:
    """Calls members with the credentials and certificates of the section `ctl`."""

    def __init__(self, section: CtlSection, *, clock: Clock | None = None, requester: str = "") -> None:
        """`requester` is sent in the header `From`. Raises ConfigError for unusable certificates."""
        self._clock = clock or SystemClock()
        self._certfile = section.certfile
        tls = Tls(
            section.cacert,
            section.certfile,
            section.keyfile,
            section.keyfile_password,
            verify=not section.insecure,
            check_host=section.verify != "ca",
            cacert_text=section.cacert_text,
        )
        if section.cacert_text:
            _check_ca_of_access_file(section.cacert_text)
        self._http = Http(tls)
        self._http_for_polls = self._http.with_own_connections()
        self._headers = {
            "content-type": "application/json",
            **({"from": requester} if requester else {}),
        }
        self._logins = _logins(section)

    @classmethod
    def of_member(cls, section: CtlSection, clock: Clock | None = None) -> "MemberClient":
        """Returns the client with which members call each other.

        It verifies certificates if a CA for members or a client certificate is configured. It verifies host names only if
        `verify` is `full`, because members' certificates never had to match them.
        """
        insecure = section.insecure or not section.members_verify
        return cls(section._replace(insecure=insecure, verify="full" if section.verify == "full" else "ca"), clock=clock)

    def adopt(self, other: "MemberClient") -> None:
        """Uses the settings of `other` from the next call on. Running calls keep the old ones."""
        self._http = other._http
        self._headers = other._headers
        self._certfile = other._certfile
        self._logins = other._logins
        self._http_for_polls = other._http_for_polls

    def call(self, call: ApiCall, *, budget: Seconds) -> Response:
        """One call. Raises PeerError when it certainly had no effect, OutcomeUnknown when it may have had one."""
        answer = self.call_all((call,), budget=budget)[0]
        if answer.response is not None:
            return answer.response
        if answer.unknown:
            raise OutcomeUnknown(
                f"no answer from {call.name} to {call.method} {call.path or schema.STATUS}",
                detail=answer.problem,
                hint="Check the cluster before you request it again.",
            )
        if answer.refused:
            raise PeerError(answer.problem)
        raise PeerError(f"could not reach {call.name}", detail=answer.problem)

    def ask(self, member: Member, operation: Operation[Q, A], request: Q, *, budget: Seconds, otherwise: str) -> A:
        """Returns the member's answer. Raises as `call` does, and PeerError with the message `otherwise` for a refusal."""
        response = self.call(ApiCall.for_operation(member, operation, request), budget=budget)
        answer = operation.read_answer(response.text) if response.status == 200 else None
        if answer is None:
            failure = failure_in(response)
            raise PeerError(otherwise, detail=str(failure), hint=failure.hint)
        return answer

    def get(self, member: Member, path: str, *, budget: Seconds) -> Response:
        return self.call(ApiCall.for_path(member, "GET", path), budget=budget)

    def status(
        self,
        members: Sequence[Member],
        *,
        budget: Seconds,
        optional: frozenset[str] = frozenset(),
        grace: float = 0.0,
        path: str | None = None,
        keep_connections: bool = True,
    ) -> tuple[PeerStatus, ...]:
        """Returns the status of each member, in their order.

        Those in `optional` have `grace` seconds once all others have answered; they then count as unreachable. A caller
        that polls thousands of members has too few file descriptors to `keep_connections`.
        """
        calls = [ApiCall.for_path(member, "GET", path) for member in members]
        if not keep_connections:
            calls = [replace(call, is_poll=False) for call in calls]
        return tuple(_status(answer) for answer in self.call_all(calls, budget=budget, optional=optional, grace=grace))

    def status_and_listening(
        self, members: Sequence[Member], *, budget: Seconds, path: str
    ) -> tuple[tuple[PeerStatus, ...], frozenset[str]]:
        """Returns what `status` and `listening` do, but no servers unless some agent answers.

        The server of an agent that hangs is tried before the budget is over, so that a lost host is waited for only once.
        """
        deadline = self._clock.now() + budget
        calls = [ApiCall.for_path(member, "GET", path) for member in members]
        pending = [self.begin(call, budget=budget) for call in calls]

        def answers_by(end: float) -> list[CallResult | None]:
            return [each.answer(Seconds(max(0.0, end - self._clock.now()))) for each in pending]

        knocks = {
            str(member.name): Call(partial(self.listens, member.conn_url or "", _KNOCK), "server")
            for member, answer in zip(members, answers_by(deadline - min(_KNOCK, budget / 2)), strict=True)
            if answer is None
        }
        statuses = tuple(
            _status(answer or _silent(call, budget)) for call, answer in zip(calls, answers_by(deadline), strict=True)
        )
        if not any(status.answered for status in statuses):
            return statuses, frozenset()
        knocked = {name: knocks[name] for name in _without_answer(statuses) if name in knocks}
        servers = {name for name, knock in knocked.items() if knock.ended.wait(4 * _KNOCK) and knock.result()}
        return statuses, listening(self, [each for each in members if each.name not in knocks], statuses) | servers

    def after_trials(
        self, members: Sequence[Member], *, budget: Seconds, longest: float, is_routine: bool = False
    ) -> tuple[PeerStatus, ...]:
        """Has the members repeat their trials, and returns the status of each after them. `budget` is for one request.

        A member is asked again while its trials make progress, until `longest` seconds have passed.
        """
        deadline = self._clock.now() + longest
        answers: dict[str, PeerStatus] = {}
        left: dict[str, int | None] = {}
        awaited = {str(member.name): member for member in members}
        path = schema.with_trials(budget * 2 / 3, is_routine=is_routine)
        while awaited and (not answers or self._clock.now() < deadline):
            for answer in self.status(list(awaited.values()), budget=budget, path=path):
                answers[answer.name] = answer
                report = answer.report
                if not report.trials_under_way or report.trials_left == left.get(answer.name):
                    del awaited[answer.name]
                left[answer.name] = report.trials_left
        return tuple(answers.values())

    def listens(self, conn_url: str, patience: Seconds) -> bool:
        """Whether the member's PostgreSQL answers connections. It is sent an SSLRequest; no session is opened."""
        place = addresses.host_port(conn_url)
        return place is not None and net.answers_greeting(*place, _SSL_REQUEST, patience)

    def call_all(
        self, calls: Sequence[ApiCall], *, budget: Seconds, optional: frozenset[str] = frozenset(), grace: float = 0.0
    ) -> tuple[CallResult, ...]:
        """Makes all calls at once, and returns their results in order within `budget`. Never raises."""
        deadline = Instant(self._clock.now() + budget)
        pending = [self.begin(call, budget=budget) for call in calls]
        needed = [each for call, each in zip(calls, pending, strict=True) if call.name not in optional]
        for each in needed or pending:
            each.answer(Seconds(max(0.0, deadline - self._clock.now())))
        grace_end = min(deadline, self._clock.now() + grace)
        answers = (each.answer(Seconds(max(0.0, grace_end - self._clock.now()))) for each in pending)
        return tuple(answer or _silent(call, budget) for call, answer in zip(calls, answers, strict=True))

    def begin(self, call: ApiCall, *, budget: Seconds) -> PendingCall:
        """Sends a call without waiting for its answer, for callers who can watch its effect meanwhile."""
        deadline = Instant(self._clock.now() + budget)
        return PendingCall(call, lambda: self._answer(call, deadline))

    def close(self) -> None:
        self._http.close()
        self._http_for_polls.close()

    def _answer(self, call: ApiCall, deadline: Instant) -> CallResult:
        """Makes the call if the agent is the member that was meant. Any other agent counts as no answer."""
        if call.cluster.scope and not call.asks_for_status:
            now = self._clock.now()
            identified_by = Instant(now + min(_IDENTIFIED_WITHIN, _SHARE_TO_IDENTIFY * (deadline - now)))
            status = self._answer(replace(call, method="GET", path=None, body=None, is_poll=True), identified_by)
            if status.response is None or _denied(status.response):
                return replace(status, call=call)
        answer = self._answer_with_login(call, deadline)
        return _identified(answer) if call.asks_for_status else answer

    def _answer_with_login(self, call: ApiCall, deadline: Instant) -> CallResult:
        """Calls with the password. If that is refused, the call had no effect, and the previous password is tried."""
        first, *others = self._logins
        answer = self._answer_to(call, deadline, first)
        for login in others:
            if answer.response is not None and answer.response.status == 401:
                answer = self._answer_to(call, deadline, login)
        return answer

    def _answer_to(self, call: ApiCall, deadline: Instant, login: Mapping[str, str]) -> CallResult:
        body = None if call.body is None else json_body(dict(call.body))
        fault = _fault(call)
        if fault is not None:
            return CallResult(call, problem=fault)
        headers = {**self._headers, **({"from": call.requester} if call.requester else {}), **login}
        try:
            reply = (self._http_for_polls if call.is_poll else self._http).request(
                call.method,
                call.url,
                timeout=Seconds(deadline - self._clock.now()),
                body=body,
                headers=headers if call.is_poll else {**headers, "connection": "close"},
                limit=_ANSWER_LIMIT,
            )
        except CertificateRefused as error:
            return self._certificate_refused(call, error)
        except NotSent as error:
            unserved = isinstance(error.__cause__, ConnectionRefusedError)
            return CallResult(call, problem=str(error), unserved=unserved, access_problem=_not_verified(error))
        except NoReply as error:
            if call.is_poll and self._clock.now() < deadline:  # the member may have forgotten the connection in a reboot
                return self._answer_to(replace(call, is_poll=False), deadline, login)
            return CallResult(call, problem=str(error), unknown=call.method != "GET")
        return CallResult(call, reply)

    def _certificate_refused(self, call: ApiCall, error: CertificateRefused) -> CallResult:
        kind = AccessProblem.CLIENT_CERTIFICATE
        if not self._certfile:
            problem = f"the agent on {call.name} asks for a client certificate, and none is configured: see ctl.certfile"
        else:
            expired = _expired(self._certfile, self._clock)
            problem = f"the agent on {call.name} refused the client certificate: {expired or error.detail}, see ctl.certfile"
            if expired or getattr(error.__cause__, "reason", None) == "SSLV3_ALERT_CERTIFICATE_EXPIRED":
                kind = AccessProblem.EXPIRED_CERTIFICATE
        return CallResult(call, problem=problem, refused=True, access_problem=kind)


def failure_in(response: Response) -> Failure:
    """Returns the error that a response reports. Patroni and earlier releases send only its text."""
    failure = json_codec.read_stored(Failure, json_values.load(response.headers.get(schema.FAILURE, "")))
    return failure if failure.message else Failure.parse(response.text.strip()[:4000])


def _check_ca_of_access_file(text: str) -> None:
    """Raises ConfigError now, because a connection that fails for it would look like an unreachable agent."""
    try:
        Tls(cacert_text=text).context()
    except (ConfigError, TypeError) as error:  # the latter if it is not ASCII
        raise ConfigError("access.ca is not a certificate in PEM", hint="Copy the whole access file again.") from error


def _logins(section: CtlSection) -> list[Mapping[str, str]]:
    """Returns the headers to log in with, in the order in which they are tried."""
    if section.token:
        return [{"authorization": f"Bearer {section.token}"}]
    passwords = filter(None, (section.password, section.previous_password))
    return [basic_auth_header(section.username, password) for password in passwords] or [{}]


def _not_verified(error: NotSent) -> AccessProblem | None:
    """Returns what is wrong with the agent's certificate, or None if the connection failed for another reason."""
    code = getattr(error.__cause__, "verify_code", None)  # of an ssl.SSLCertVerificationError
    if code is None:
        return None
    return AccessProblem.EXPIRED_CERTIFICATE if code == _CERTIFICATE_HAS_EXPIRED else AccessProblem.AGENT_CERTIFICATE


def _identified(answer: CallResult) -> CallResult:
    """Returns the answer to a status request, without its response if that is not known to be the member's."""
    call = answer.call
    if answer.response is None or _denied(answer.response):
        return answer
    document = answer.document
    mismatch = identity.mismatch(call.name, call.cluster, report_document.read_identity(document))
    if mismatch is None:
        return answer
    if not document:
        return CallResult(call, problem=_status(answer).problem)
    return CallResult(call, problem=f"the agent at {urlsplit(call.url).netloc} {mismatch}", other_agent=True)


def _denied(response: Response) -> AccessProblem | None:
    if response.status not in (401, 403):
        return None
    if api_answers.recognize(response.text.strip()) is ApiAnswer.CERTIFICATE_REQUIRED:
        return AccessProblem.CLIENT_CERTIFICATE
    return AccessProblem.PASSWORD if response.status == 401 else AccessProblem.NOT_ALLOWED


def _fault(call: ApiCall) -> str | None:
    """Why this URL from the DCS cannot be called; None if it can."""
    try:
        parts = urlsplit(call.url)
        usable = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        usable = False
    clean = call.api_url.isprintable() and " " not in call.api_url
    return None if usable and clean else f'"{call.api_url}" is not the address of an API'


def _expired(certfile: str, clock: Clock) -> str | None:
    """Says when the file's first certificate expired; None if it is valid or unreadable."""
    try:
        with open(certfile, encoding="ascii", errors="replace") as file:
            end = certificates.expiry_times(file.read())[0]
    except (OSError, ValueError, IndexError):
        return None
    return f"expired on {end:%Y-%m-%d}" if end.timestamp() < clock.wall() else None


def _silent(call: ApiCall, budget: Seconds) -> CallResult:
    return CallResult(call, problem=f"no answer within {budget:.1f} s from {call.address}", unknown=call.method != "GET")


def _status(answer: CallResult) -> PeerStatus:
    name = answer.call.name
    if answer.response is None:
        failed = PeerStatus(name, False, problem=answer.problem, refused=answer.refused, unserved=answer.unserved)
        return replace(failed, access_problem=answer.access_problem, other_agent=answer.other_agent)
    status = schema.read_status(name, answer.response.text, answer.response.headers.get("date", ""))
    if status.answered or answer.response.status < 400:
        return status
    refused = answer.response.status in (401, 403)
    why = f": {answer.response.text[:100]}" if refused and answer.response.text.isprintable() else ""
    return replace(
        status, problem=f"answered {answer.response.status}{why}", refused=refused, access_problem=_denied(answer.response)
    )
