"""This module describes a call to a member's REST API, and says what its result means. It does no I/O."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlsplit

from pgctl.model.documents import report_document
from pgctl.model.members import identity
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import Member
from pgctl.model.reports import api_answers
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.stored.premises import Premises
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.errors import (
    Failure,
)
from pgctl.primitives.net import Response
from pgctl.rest import schema
from pgctl.rest.operation import Operation, Q


@dataclass(frozen=True, slots=True)
class ApiCall:
    """One request to the agent of the member `name`. If `path` is given, it replaces the path of `api_url`."""

    name: str
    api_url: str
    method: str = "GET"
    path: str | None = None
    body: Mapping[str, object] | None = None
    requester: str = ""
    """The user on whose behalf the request is sent. If it is set, it replaces the client's own name in the header `From`."""
    is_poll: bool = False
    """The call changes nothing and is repeated often, so it reuses a connection."""
    cluster: ClusterId = ClusterId()
    """The agent must be the member `name` of this cluster. It is empty for an address that stands for no member."""
    may_change_something: bool = False
    is_question: bool = False
    """The call is for an operation that changes nothing, so it is sent again if its connection breaks."""
    usually_within: float = math.inf
    """A question is also sent again after so many seconds without an answer."""
    premises: Premises | None = None
    """What the agent is to check before it acts."""

    @classmethod
    def for_path(cls, member: Member, method: str, path: str | None, body: Mapping[str, object] | None = None) -> "ApiCall":
        """Returns a call that only that member may answer."""
        is_poll = path == schema.DETAILED_FOR_POLLS
        return cls(member.name, member.api_url or "", method, path, body, is_poll=is_poll, cluster=member.cluster)

    @classmethod
    def for_operation(cls, member: Member, operation: Operation[Q, Any], request: Q) -> "ApiCall":
        call = cls.for_path(member, operation.method, operation.path, operation.write_request(request))
        may_change_something = operation.may_change_something(request)
        return replace(
            call,
            may_change_something=may_change_something,
            is_question=not may_change_something,
            usually_within=operation.usually_within,
        )

    @property
    def asks_for_status(self) -> bool:
        return self.method == "GET" and (self.path or schema.STATUS).partition("?")[0] == schema.STATUS

    @property
    def address(self) -> str:
        """The host and port, for messages."""
        _, _, after_scheme = self.api_url.partition("://")
        login_and_address, _, _ = after_scheme.partition("/")
        _, _, address = login_and_address.rpartition("@")
        return address

    @property
    def url(self) -> str:
        return self.api_url if self.path is None else schema.endpoint(self.api_url, self.path)


@dataclass(frozen=True, slots=True)
class CallResult:
    """The outcome of a call: a response, or the `problem` that prevented one."""

    call: ApiCall
    response: Response | None = None
    problem: str = ""
    unknown: bool = False
    """The outcome is unknown: the call may have been carried out."""
    certificate_refused: bool = False
    """The member does not accept our certificate."""
    connection_refused: bool = False
    """The member's host refuses the connection, so it is up and no agent listens there."""
    access_problem: AccessProblem | None = None
    other_agent: bool = False
    """The agent of another member or cluster has the member's address."""
    is_cut_short: bool = False

    @property
    def leaves_outcome_open(self) -> bool:
        """Whether the request may take effect, although no answer says that it has succeeded."""
        if self.response is None:
            return self.unknown
        return api_answers.leaves_outcome_open(self.response.status, self.response.text)

    @property
    def document(self) -> Mapping[str, object]:
        """The JSON object of the response; empty if there is none."""
        return json_values.fields(json_values.load(self.response.text)) if self.response else {}


def failure_in(response: Response) -> Failure:
    """Returns the error that a response reports. Patroni sends only its text."""
    failure = json_codec.read_stored(Failure, json_values.load(response.headers.get(schema.FAILURE, "")))
    if failure.message:
        return failure
    if api_answers.is_page(response.text):
        return Failure(f"answered {response.status}")
    return Failure.parse(response.text.strip()[:4000])


def check_identity(result: CallResult) -> CallResult:
    """Returns the result of a status request, or a failure if the response does not prove to be the intended member's."""
    call = result.call
    if result.response is None or why_access_denied(result.response):  # it has failed already, and names nobody
        return result
    document = result.document
    mismatch = identity.mismatch(call.name, call.cluster, report_document.read_identity(document))
    if mismatch is None:
        return result
    if not document:  # an answer without JSON, such as an error page, is no proof of another agent
        return CallResult(call, problem=peer_status(result).problem)
    return CallResult(call, problem=f"the agent at {urlsplit(call.url).netloc} {mismatch}", other_agent=True)


def why_access_denied(response: Response) -> AccessProblem | None:
    """Returns why the agent has denied access, or None if it has not."""
    if response.status not in (401, 403):
        return None
    if api_answers.recognize(response.text.strip()) is ApiAnswer.CERTIFICATE_REQUIRED:
        return AccessProblem.CLIENT_CERTIFICATE
    return AccessProblem.PASSWORD if response.status == 401 else AccessProblem.NOT_ALLOWED


def url_error(call: ApiCall) -> str | None:
    """Returns why the call's URL, which comes from the DCS, cannot be called, or None if it can."""
    try:
        parts = urlsplit(call.url)
        is_usable = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_usable = False
    if not call.api_url:
        return "the DCS has no address of it"
    is_printable = call.api_url.isprintable() and " " not in call.api_url
    return None if is_usable and is_printable else f'"{call.api_url}" is not the address of an API'


def peer_status(result: CallResult) -> PeerStatus:
    """Converts the result of a status request, whether it has succeeded or not."""
    name = result.call.name
    response = result.response
    if response is None:
        return PeerStatus(
            name,
            reachable=False,
            problem=result.problem,
            refused=result.certificate_refused,
            unserved=result.connection_refused,
            access_problem=result.access_problem,
            other_agent=result.other_agent,
            is_cut_short=result.is_cut_short,
        )
    status = schema.read_status(name, response.text, response.headers.get("date", ""))
    if status.answered or response.status < 400:  # a report counts whatever its HTTP status is
        return status
    is_denied = response.status in (401, 403)
    reason = f": {response.text[:100]}" if is_denied and response.text.isprintable() else ""
    return replace(
        status, problem=f"answered {response.status}{reason}", refused=is_denied, access_problem=why_access_denied(response)
    )
