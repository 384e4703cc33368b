"""Calls members' REST APIs, one or many at once, under one deadline.

Each call runs in a helper thread, and the caller waits at most until the deadline. So an unreachable member, a slow name
lookup or a trickling answer delays no other call. A call that is left behind ends by its own timeout, and its result is
dropped.

Each call opens a new connection, because a failure on an old one would not show whether the request has arrived. Only
*polls*, which change nothing and come every few seconds, reuse a connection: a TLS handshake costs more than their answer.

A request is sent, and an answer is used, only if the agent at the address is the intended member (`model.members.identity`).
Patroni identifies itself only in its status, so every other call to a member first asks for the status.

A call passes through `begin` (the thread), `_call_intended_member` (the identity), `_call_with_logins` (the passwords) and
`_send` (the HTTP request). A `budget` is the number of seconds that the caller waits at most.
"""

import copy
import json
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from pgctl.config.sections import CtlSection
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.stored.premises import Premises
from pgctl.model.values import addresses
from pgctl.primitives import net
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import (
    CertificateRefused,
    ConfigError,
    NoReply,
    NotSent,
    OutcomeUnknown,
    PeerError,
    TimeIsUp,
)
from pgctl.primitives.net import Http, Response, Tls, basic_auth_header, json_body
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import certificates, pending, schema
from pgctl.rest.calls import ApiCall, CallResult, check_identity, failure_in, peer_status, url_error, why_access_denied
from pgctl.rest.operation import A, Operation, Q
from pgctl.rest.pending import PendingCall
from pgctl.rest.silence import SilentAgents

_ANSWER_LIMIT = 16 * 1024**2
_MAX_IDENTIFY_S = 10.0
"""The longest wait for the status by which an agent identifies itself before a call."""
_SHARE_TO_IDENTIFY = 0.9
"""The share of a call's time that the agent has to identify itself.

The remainder ensures that the caller is still waiting, and learns that the request itself was not sent.
"""
_MEANINGFUL_SILENCE_S = 2.0
"""If the time limit of the caller ends a wait sooner than this, the silence says nothing about the member."""
_HEAD_START_S = 0.1
"""The longest that the members which are asked first delay the question to the others."""
_BACK_WITHIN = Seconds(0.2)
"""A client that `waits_once` gives a silent agent this long to show that it is back."""
_CERTIFICATE_HAS_EXPIRED = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""
_PROBE_TIMEOUT = Seconds(0.5)
"""The time that a PostgreSQL server has to answer the probe of `listens`."""
_MAX_PROBE_S = 4 * _PROBE_TIMEOUT
"""The longest wait for a whole probe, whose timeout applies separately to DNS, to each address and to the answer."""
_SSL_REQUEST = bytes.fromhex("00000008 04d2162f")
"""PostgreSQL answers this message with one byte, before any login. Source: PostgreSQL 15, 55.7 Message Formats."""


class Passage(NamedTuple):
    """The way out for one call that may change something. The command line records its requests by it."""

    premises: Premises | None = None
    send: Callable[[Callable[[], CallResult]], CallResult | None] = lambda call: call()
    """Makes the call, or returns None if it may not leave any more."""


def listening(client: "MemberClient", members: Sequence[Member], statuses: Iterable[PeerStatus]) -> frozenset[str]:
    """Returns the members whose agents gave no answer, and whose PostgreSQL servers accept connections.

    On such a member's host only the agent has failed. The servers are probed one after the other.
    """
    unanswered = _without_answer(statuses)
    return frozenset(
        member.name
        for member in members
        if member.name in unanswered and client.listens(member.conn_url or "", _PROBE_TIMEOUT)
    )


def _without_answer(statuses: Iterable[PeerStatus]) -> set[str]:
    """Returns the members at whose address no agent has responded at all, not even with a refusal or as another member."""
    return {status.name for status in statuses if not (status.answered or status.refused or status.other_agent)}


class MemberClient:
    """Calls members with the credentials and certificates of the section `ctl`."""

    def __init__(self, section: CtlSection, *, clock: Clock | None = None, requester: str = "") -> None:
        """`requester` is sent in the header `From`. Raises ConfigError for unusable certificates."""
        self._clock = clock or SystemClock()
        self._certfile = section.certfile
        tls = Tls(
            cacert=section.cacert,
            cert=section.certfile,
            key=section.keyfile,
            key_password=section.keyfile_password,
            verify=not section.insecure,
            check_host=section.verify != "ca",
            cacert_text=section.cacert_text,
        )
        if section.cacert_text:
            _check_ca_of_access_file(section.cacert_text)
        self._http = Http(tls)
        self._http_for_polls = self._http.with_own_connections()
        self._headers = {"content-type": "application/json"}
        if requester:
            self._headers["from"] = requester
        self._logins = _logins(section)
        self.admit_change: Callable[[ApiCall], Passage] = lambda _call: Passage()
        """This is called before each call that may change something. It may raise an error, and then nothing is sent."""
        self.time_limit = math.inf
        """When the command's --timeout expires. A call that this leaves too little time for raises TimeIsUp."""
        self.accepts_partial_results = False
        """Such a call then fails instead, with that reason. This is for a report, which can say what is unknown."""
        self.waits_once = False
        """A silent member (`silence`) then gets only a moment, unless the call may change something."""
        self._silent_agents = SilentAgents()

    def waiting_once(self) -> "MemberClient":
        """Returns a client that `waits_once`, and shares this one's connections and its knowledge of silent agents."""
        client = copy.copy(self)
        client.waits_once = True
        return client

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
        """Makes one call. Raises PeerError if it certainly had no effect, and OutcomeUnknown if it may have had one."""
        result = self.call_all((call,), budget=budget)[0]
        if result.response is not None:
            return result.response
        if result.unknown:
            raise OutcomeUnknown(
                f"no answer from {call.name} to {call.method} {call.path or schema.STATUS}",
                detail=result.problem,
                hint="Check the cluster before you request it again.",
            )
        if result.certificate_refused:
            raise PeerError(result.problem)
        raise PeerError(f"could not reach {call.name}", detail=result.problem)

    def ask(self, member: Member, operation: Operation[Q, A], request: Q, *, budget: Seconds, otherwise: str) -> A:
        """Sends the request to the member, and returns its answer.

        Raises the errors of `call`. If the member refuses, it raises PeerError with `otherwise` as the message.
        """
        call = ApiCall.for_operation(member, operation, request)
        response = self.call(call, budget=budget)
        answer = operation.read_answer(response.text) if response.status == 200 else None
        if answer is None:
            failure = failure_in(response)
            if call.may_change_something and CallResult(call, response).leaves_outcome_open:
                raise OutcomeUnknown(f"{member.name} has not confirmed the request", detail=str(failure))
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
        are_enough: Callable[[tuple[PeerStatus, ...]], bool] | None = None,
        first: frozenset[str] = frozenset(),
    ) -> tuple[PeerStatus, ...]:
        """Returns the status of each member, in their order.

        The members in `optional` have `grace` more seconds once all others have answered, and then count as unreachable. A
        caller that polls thousands of members must not `keep_connections`, or it runs out of file descriptors.

        The wait ends as soon as `are_enough` holds for the statuses so far, and exactly those are returned. The members in
        `first` get a head start, and if their answers are enough, the others are not asked.
        """
        calls = [ApiCall.for_path(member, "GET", path) for member in members]
        if not keep_connections:
            calls = [replace(call, is_poll=False) for call in calls]
        began = self._clock.now()
        deadline = began + budget
        early = {call.name: self.begin(call, budget=budget) for call in calls if call.name in first}
        await_enough = partial(pending.await_enough, self._clock, calls, optional=optional)
        if are_enough and 0 < len(early) < len(calls):
            head_start_end = began + min(_HEAD_START_S, budget / 10)
            if statuses := await_enough(tuple(early.values()), head_start_end, are_enough):
                return statuses
            budget = Seconds(deadline - self._clock.now())
        pending_calls = [early.get(call.name) or self.begin(call, budget=budget) for call in calls]
        if are_enough and (statuses := await_enough(pending_calls, deadline, are_enough)):
            return statuses
        return tuple(map(peer_status, self._collect_results(pending_calls, deadline, budget, optional, grace)))

    def status_and_listening(
        self, members: Sequence[Member], *, budget: Seconds, path: str
    ) -> tuple[tuple[PeerStatus, ...], frozenset[str]]:
        """Returns the status of each member, and the names of those whose agents do not answer but whose servers do.

        That set of names is empty if no agent answers at all.

        If an agent has not answered shortly before the budget ends, its PostgreSQL server is probed while the wait for the
        agent continues. So the two timeouts for a lost host overlap, and do not add up.
        """
        deadline = self._clock.now() + budget
        calls = [ApiCall.for_path(member, "GET", path) for member in members]
        pending_calls = [self.begin(call, budget=budget) for call in calls]

        early_results = pending.await_results(self._clock, pending_calls, deadline - min(_PROBE_TIMEOUT, budget / 2))
        slow_members = [member for member, result in zip(members, early_results, strict=True) if result is None]
        probes = self._start_probes(slow_members)

        results = pending.await_results(self._clock, pending_calls, deadline)
        statuses = tuple(
            peer_status(result or self._timed_out(call, deadline, budget))
            for call, result in zip(calls, results, strict=True)
        )
        if not any(status.answered for status in statuses):
            return statuses, frozenset()
        return statuses, self._collect_listening(members, statuses, probes)

    def _start_probes(self, members: Sequence[Member]) -> dict[str, Call[bool]]:
        """Probes each member's PostgreSQL server in a thread of its own. Returns the running probes by member name."""
        return {
            str(member.name): Call(partial(self.listens, member.conn_url or "", _PROBE_TIMEOUT), "server")
            for member in members
        }

    def _collect_listening(
        self, members: Sequence[Member], statuses: Sequence[PeerStatus], running_probes: Mapping[str, Call[bool]]
    ) -> frozenset[str]:
        """Returns the members whose agents gave no answer, and whose servers accept connections.

        It waits for the probes that run already. A member whose call failed early, as for a refused connection, has no such
        probe, and is probed now.
        """
        listening_names = set()
        for name in _without_answer(statuses):
            probe = running_probes.get(name)
            if probe is not None and probe.ended.wait(_MAX_PROBE_S) and probe.result():
                listening_names.add(name)
        unprobed_members = [member for member in members if member.name not in running_probes]
        return listening(self, unprobed_members, statuses) | listening_names

    def after_trials(
        self, members: Sequence[Member], *, budget: Seconds, longest: float, is_routine: bool = False
    ) -> tuple[PeerStatus, ...]:
        """Makes the members repeat their trials, and returns the status of each afterwards. `budget` is for one request.

        A trial checks that a database could be used after a promotion. A member is asked again while the number of its
        untried databases changes, until `longest` seconds have passed. With `is_routine` it tries only a few databases.
        """
        deadline = self._clock.now() + longest
        statuses: dict[str, PeerStatus] = {}
        trials_left: dict[str, int | None] = {}
        members_to_ask = {str(member.name): member for member in members}
        path = schema.with_trials(budget * 2 / 3, is_routine=is_routine)  # the remaining third is for the answer
        while members_to_ask and (not statuses or self._clock.now() < deadline):  # the first round is made in any case
            for status in self.status(list(members_to_ask.values()), budget=budget, path=path):
                statuses[status.name] = status
                report = status.report
                has_stalled = report.trials_left == trials_left.get(status.name)
                if not report.trials_under_way or has_stalled:
                    del members_to_ask[status.name]
                trials_left[status.name] = report.trials_left
        return tuple(statuses.values())

    def after_trials_for_promotion(
        self, members: Sequence[Member], *, budget: Seconds, longest: float
    ) -> tuple[PeerStatus, ...]:
        """Returns the statuses after routine trials. Only a member that still has untried databases then tries all."""
        deadline = self._clock.now() + longest
        statuses = {each.name: each for each in self.after_trials(members, budget=budget, longest=longest, is_routine=True)}
        with_untried = [member for member in members if statuses[member.name].report.untried_databases]
        later = self.after_trials(with_untried, budget=budget, longest=deadline - self._clock.now())
        return tuple((statuses | {status.name: status for status in later}).values())

    def listens(self, conn_url: str, timeout: Seconds) -> bool:
        """Returns whether the member's PostgreSQL answers an SSLRequest. No session is opened."""
        address = addresses.host_port(conn_url)
        return address is not None and net.answers_greeting(*address, _SSL_REQUEST, timeout)

    def call_all(self, calls: Sequence[ApiCall], *, budget: Seconds) -> tuple[CallResult, ...]:
        """Makes all calls at once, and returns their results in order within `budget`. Raises only TimeIsUp."""
        deadline = self._clock.now() + budget
        return self._collect_results([self.begin(call, budget=budget) for call in calls], deadline, budget)

    def _collect_results(
        self,
        pending_calls: Sequence[PendingCall],
        deadline: float,
        budget: Seconds,
        optional: frozenset[str] = frozenset(),
        grace: float = 0.0,
    ) -> tuple[CallResult, ...]:
        """Waits for the calls. Those to the members in `optional` have only `grace` seconds once all others have ended."""
        pending.await_results(self._clock, pending.required(pending_calls, optional), deadline)
        results = pending.await_results(self._clock, pending_calls, min(deadline, self._clock.now() + grace))
        return tuple(
            result or self._timed_out(pending_call.call, deadline, budget)
            for pending_call, result in zip(pending_calls, results, strict=True)
        )

    def begin(self, call: ApiCall, *, budget: Seconds) -> PendingCall:
        """Sends a call without waiting for its answer, for callers who can watch its effect meanwhile."""
        deadline = Instant(self._clock.now() + budget)
        passage = self.admit_change(call) if call.may_change_something else Passage()
        return PendingCall(
            call, lambda: self._failure_if_still_silent(call, deadline) or self._call(call, deadline, budget, passage)
        )

    def _call(self, call: ApiCall, deadline: Instant, budget: Seconds, passage: Passage) -> CallResult:
        return self._judge_silence(self._call_intended_member(call, deadline, passage), deadline - budget)

    def _failure_if_still_silent(self, call: ApiCall, deadline: Instant) -> CallResult | None:
        """Returns the earlier failure of a member that is not worth another wait, or None if the call is to be made.

        The member is asked for its status. That request goes on, so an answer that is too late counts for the next call.
        """
        problem = self._silent_agents.problem(call.address)
        if problem is None or not self.waits_once or call.may_change_something or not call.cluster.scope:
            return None
        status_call = ApiCall(call.name, call.api_url)
        probe = PendingCall(status_call, partial(self._call_with_logins, status_call, deadline))
        return CallResult(call, problem=problem) if probe.answer(_BACK_WITHIN) is None else None

    def _timed_out(self, call: ApiCall, deadline: float, budget: Seconds) -> CallResult:
        problem = f"no answer within {budget:.1f} s from {call.address}"
        return self._judge_silence(CallResult(call, problem=problem, unknown=call.method != "GET"), deadline - budget)

    def _judge_silence(self, result: CallResult, began: float) -> CallResult:
        """Notes a silent agent. Returns the result, unless it would blame the member for the caller's `time_limit`."""
        has_news = result.response or result.connection_refused or result.access_problem or result.other_agent
        if not has_news:
            self._silent_agents.note_failure(result.call.address, result.problem, began, self._clock.now())
        waited = self._clock.now() - began
        if has_news or waited >= _MEANINGFUL_SILENCE_S or waited < _SHARE_TO_IDENTIFY * (self.time_limit - began):
            return result
        if self.accepts_partial_results or (result.unknown and result.call.may_change_something):
            return replace(result, problem="--timeout has expired before its answer", is_cut_short=True)
        raise TimeIsUp("--timeout has expired")

    def close(self) -> None:
        self._http.close()
        self._http_for_polls.close()

    def _call_intended_member(self, call: ApiCall, deadline: Instant, passage: Passage) -> CallResult:
        """Makes the call if the agent is the intended member. Any other agent counts as no answer.

        The answer to a status request names its sender, and is checked afterwards. Any other request is preceded by a status
        request, and is not sent if that one fails, is denied, or is answered by another agent.
        """
        is_for_member = bool(call.cluster.scope)
        if is_for_member and not call.asks_for_status:
            now = self._clock.now()
            identify_deadline = Instant(now + min(_MAX_IDENTIFY_S, _SHARE_TO_IDENTIFY * (deadline - now)))
            status_call = replace(call, method="GET", path=None, body=None, is_poll=True, may_change_something=False)
            status_result = self._call_intended_member(status_call, identify_deadline, Passage())
            if status_result.response is None or why_access_denied(status_result.response):
                return replace(status_result, call=call)
        if passage.premises is not None:
            call = replace(call, premises=passage.premises)
        result = passage.send(partial(self._call_with_logins, call, deadline))
        if result is None:
            return CallResult(call, problem="no time was left to send the request")
        return check_identity(result) if call.asks_for_status else result

    def _call_with_logins(self, call: ApiCall, deadline: Instant) -> CallResult:
        """Calls with the password. If that is refused, the call had no effect, and the previous password is tried."""
        current_login, *previous_logins = self._logins
        result = self._send(call, deadline, current_login)
        for login in previous_logins:
            if result.response is not None and result.response.status == 401:
                result = self._send(call, deadline, login)
        return result

    def _send(self, call: ApiCall, deadline: Instant, login: Mapping[str, str]) -> CallResult:
        """Sends the request with this login, and converts a failure to a result."""
        body = None if call.body is None else json_body(dict(call.body))
        url_problem = url_error(call)
        if url_problem is not None:
            return CallResult(call, problem=url_problem)
        headers = dict(self._headers)
        if call.requester:
            headers["from"] = call.requester
        if call.premises is not None:
            headers[schema.PREMISES] = json.dumps(call.premises._asdict())
        headers.update(login)
        http = self._http_for_polls if call.is_poll else self._http
        try:
            response = http.request(
                call.method,
                call.url,
                timeout=Seconds(min(deadline - self._clock.now(), call.usually_within if call.is_question else math.inf)),
                body=body,
                headers=headers if call.is_poll else {**headers, "connection": "close"},
                limit=_ANSWER_LIMIT,
            )
        except CertificateRefused as error:
            return self._explain_certificate_refusal(call, error)
        except NotSent as error:
            return CallResult(
                call,
                problem=str(error),
                connection_refused=isinstance(error.__cause__, ConnectionRefusedError),
                access_problem=_verification_problem(error),
            )
        except NoReply as error:
            # A reused connection may be dead, as after a reboot of the member. So a poll is repeated once, on a new one.
            # So is a question, or one broken connection would undo the user's answer and all the checks before it.
            if (call.is_poll or call.is_question) and self._clock.now() < deadline:
                return self._send(replace(call, is_poll=False, is_question=False), deadline, login)
            return CallResult(call, problem=str(error), unknown=call.method != "GET")
        self._silent_agents.note_answer(call.address, self._clock.now())
        return CallResult(call, response)

    def _explain_certificate_refusal(self, call: ApiCall, error: CertificateRefused) -> CallResult:
        """Returns the result of a call whose TLS handshake the agent has refused. It says if our certificate has expired."""
        access_problem = AccessProblem.CLIENT_CERTIFICATE
        if not self._certfile:
            problem = f"the agent on {call.name} asks for a client certificate, and none is configured: see ctl.certfile"
        else:
            expiry_message = _expiry_message(self._certfile, self._clock)
            reason = expiry_message or error.detail
            problem = f"the agent on {call.name} refused the client certificate: {reason}, see ctl.certfile"
            if expiry_message or getattr(error.__cause__, "reason", None) == "SSLV3_ALERT_CERTIFICATE_EXPIRED":
                access_problem = AccessProblem.EXPIRED_CERTIFICATE
        return CallResult(call, problem=problem, certificate_refused=True, access_problem=access_problem)


def _check_ca_of_access_file(text: str) -> None:
    """Raises ConfigError unless the text is a certificate in PEM.

    This is checked before any call, because a call that failed for this reason would look like an unreachable agent.
    """
    try:
        Tls(cacert_text=text).context()
    except (ConfigError, TypeError) as error:  # the latter if it is not ASCII
        raise ConfigError("access.ca is not a certificate in PEM", hint="Copy the whole access file again.") from error


def _logins(section: CtlSection) -> list[Mapping[str, str]]:
    """Returns the headers to log in with, in the order in which they are tried."""
    if section.token:
        return [{"authorization": f"Bearer {section.token}"}]
    passwords = filter(None, (section.password, section.previous_password))
    without_login: Mapping[str, str] = {}
    return [basic_auth_header(section.username, password) for password in passwords] or [without_login]


def _verification_problem(error: NotSent) -> AccessProblem | None:
    """Returns what is wrong with the agent's certificate, or None if the connection failed for another reason."""
    code = getattr(error.__cause__, "verify_code", None)  # of an ssl.SSLCertVerificationError
    if code is None:
        return None
    return AccessProblem.EXPIRED_CERTIFICATE if code == _CERTIFICATE_HAS_EXPIRED else AccessProblem.AGENT_CERTIFICATE


def _expiry_message(certfile: str, clock: Clock) -> str | None:
    """Returns "expired on DATE" if the file's first certificate has expired, or None if it is valid or unreadable."""
    try:
        with open(certfile, encoding="ascii", errors="replace") as file:
            expiry = certificates.expiry_times(file.read())[0]
    except (OSError, ValueError, IndexError):
        return None
    return f"expired on {expiry:%Y-%m-%d}" if expiry.timestamp() < clock.wall() else None
