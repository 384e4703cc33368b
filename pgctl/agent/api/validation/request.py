"""Finds the operation that a request means, reads its body, and has it checked. Pure."""

from typing import Any, NamedTuple

from pgctl.agent.api import status as api_status
from pgctl.agent.shared.command_queue import Refused, Reply
from pgctl.agent.shared.handlers import ChangeRequest, Handler, Handlers, TimeLimit
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import Ping
from pgctl.model.stored.premises import Premises
from pgctl.model.values import json_values
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import show_duration
from pgctl.rest import bodies, schema
from pgctl.rest.operation import NO_BODY, Operation


class AcceptedCommand(NamedTuple):
    """A command for the queue."""

    operation: Operation[Any, Any]
    body: Any
    limit: TimeLimit


def judge(handlers: Handlers, change: ChangeRequest[bytes | None]) -> Reply | AcceptedCommand | Ping:
    """Returns an immediate reply, a command for the queue, or a leader's request for a promise.

    `handlers` are those of the request's method and path. `change.body` is None if the request announced no body.
    """
    try:
        handler, body = read(handlers, change.body)
        outcome = handler.check(change._replace(body=body)) if handler.check else None
    except Refused as refused:
        lacks_needed_body = change.body is None and refused.reply.status == 400
        return Reply(411, "Length Required") if lacks_needed_body else refused.reply
    except RequestRefused as error:
        return Reply.of_error(403, error)
    if isinstance(outcome, Reply | Ping):
        return outcome
    default_limit = TimeLimit(handler.operation.within or change.snapshot.view.settings.ttl)  # no cycle takes a whole TTL
    return AcceptedCommand(handler.operation, body, outcome or default_limit)


def read(handlers: Handlers, content: bytes | None) -> tuple[Handler[Any, Any], Any]:
    """Chooses the handler for a body, and returns it with the parsed request. Raises Refused.

    Operations that share a method and a path are told apart by their *verb*, some fields of the body. The first match
    counts.
    """
    # There is nothing to parse or to choose, so any body is ignored.
    if handlers[0].operation.request is NO_BODY and not handlers[0].operation.verb:
        return handlers[0], None
    body = json_values.mapping(json_values.load((content or b"").decode(errors="replace").strip() or "{}"))
    if body is None:
        raise Refused(400, "the body is not a JSON object")
    try:
        for handler in handlers:
            operation = handler.operation
            if operation.is_meant_by(body):
                return handler, None if operation.request is NO_BODY else bodies.read(operation.request, body)
        # No operation matches, so the error lists the values that the verb's field may have.
        verb_field = next(iter(handlers[0].operation.verb))
        choices = ", ".join(str(handler.operation.verb[verb_field]) for handler in handlers)
        raise ValueError(f"{verb_field} should be one of {choices}")
    except ValueError as error:
        raise Refused(400, str(error)) from error


def read_premises(header: str | None) -> Premises | None:
    """Parses the header with a request's premises, if it has one. Raises Refused."""
    if header is None:
        return None
    try:
        premises: Premises = bodies.read(Premises, json_values.fields(json_values.load(header)))
    except ValueError as error:
        raise Refused(400, f"the header {schema.PREMISES} is no JSON object with premises: {error}") from error
    return premises


def cluster_of(change: ChangeRequest[Any]) -> Cluster:
    """The cluster as last read from the DCS. Raises Refused when that reading failed or is too old."""
    cluster = api_status.known_cluster(change.snapshot, change.now)
    if cluster is None:
        read_at = change.snapshot.cluster_read_at
        reading_age = (
            "no reading yet" if read_at is None else f"the last reading is {show_duration(change.now - read_at)} old"
        )
        raise Refused(503, "the DCS cannot be read: " + (change.snapshot.view.dcs_problem or reading_age))
    return cluster
