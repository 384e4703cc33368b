"""Classifies a DCS's error answers.

A write that may have been applied is never reported as refused: its outcome is UNKNOWN.

Sources: RFC 9110, 15.5. gRPC's gateway answers a cancelled call with status 499 (google.rpc.Code CANCELLED).
"""

from enum import Enum

from pgctl.primitives.errors import NoReply, NotSent, StoreUnreachable

_REQUEST_TIMEOUT = 408
_TOO_MANY_REQUESTS = 429
_CANCELLED = 499


class RequestOutcome(Enum):
    """What became of the request."""

    REFUSED = "refused: nothing was changed, and asking again does not help"
    NOT_DONE = "not done, because the DCS is down or busy: it may be asked again"
    UNKNOWN = "it may have been done"
    LEASE_GONE = "refused: the lease or session that it names has ended"
    TOKEN_REFUSED = "refused: the token is not accepted, authenticate and ask again"
    TTL_REFUSED = "refused: the DCS allows no lease of that length"


class Refusal(StoreUnreachable):
    """The DCS refused the request and changed nothing."""

    def __init__(self, store: str, text: str, outcome: RequestOutcome = RequestOutcome.REFUSED, hint: str = "") -> None:
        super().__init__(f"{store} refused the request", detail=text, hint=hint)
        self.outcome = outcome


class LeaseGone(Refusal):
    """The lease or session that the request names has ended."""


def outcome_of_status(status: int) -> RequestOutcome:
    """Classifies an HTTP error by its status alone, for an answer that has no error code of the DCS."""
    if status == _TOO_MANY_REQUESTS:
        return RequestOutcome.NOT_DONE
    is_refusal = 400 <= status < 500 and status not in (_REQUEST_TIMEOUT, _CANCELLED)
    return RequestOutcome.REFUSED if is_refusal else RequestOutcome.UNKNOWN


def denial(store: str, text: str, hint: str, outcome: RequestOutcome = RequestOutcome.REFUSED) -> Refusal:
    """Returns the error for credentials that are wrong, or that lack a permission. `store` is the DCS's name in messages."""
    error = Refusal(store, text, outcome, hint)
    error.is_denial = True
    return error


def error_for(store: str, text: str, outcome: RequestOutcome, hint: str = "") -> NotSent | NoReply | Refusal:
    """Returns the error that tells `Endpoints` whether to send the request again."""
    if outcome is RequestOutcome.NOT_DONE:
        return NotSent(f"{store} could not serve the request", detail=text, hint=hint)
    if outcome is RequestOutcome.UNKNOWN:
        return NoReply(f"{store} did not finish the request", detail=text, hint=hint)
    if outcome is RequestOutcome.LEASE_GONE:
        return LeaseGone(store, text, outcome, hint)
    return Refusal(store, text, outcome, hint)
