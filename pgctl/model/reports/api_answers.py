"""The texts in answers of the REST API that a client acts on. Pure.

Patroni's API has no error codes: it tells some results apart only by their text. So these texts are protocol, and never
change. Agents write them from here, and clients read them with `recognize`. No other text of an answer decides anything.
"""

from enum import StrEnum


class ApiAnswer(StrEnum):
    # These are Patroni's.
    BUSY = "already in progress"  # it follows the name of what is in progress
    CONDITIONS_UNMET = "restart conditions are not satisfied"
    RESTART_FAILED = "restart failed"  # the reason follows it
    STILL_STARTING = "postgres is still starting"
    RELOAD_SCHEDULED = "reload scheduled"
    SWITCHOVER_FAILED = "Switchover failed"  # the reason may follow it
    FAILOVER_FAILED = "Failover failed"  # likewise
    STATUS_UNKNOWN = "status unknown"  # it follows "Switchover" or "Failover"
    REQUEST_NOT_CONFIRMED = "failed to write failover key into DCS"  # also if the DCS has not answered
    ACCESS_DENIED = "Access is denied"
    CERTIFICATE_REQUIRED = "client certificate required"
    # These are pgctl's own, and the command line of the last release relies on them.
    RELOADED = "in effect"
    RESTART_UNFINISHED = "restart not finished"  # the time that has passed follows it
    WITHDRAWN = "the request was withdrawn"
    FORGOTTEN = "forgotten"
    NOTHING_KEPT = "nothing was kept"
    FILE_REFUSED = "the access file is refused"  # the reason follows it
    ASKS_NO_LOGIN = "this member does not ask who sends an order"  # it is part of a refusal
    OUTCOME_UNKNOWN = "the outcome is not known"  # it is part of an answer that is no refusal
    MAY_STILL_HAPPEN = "the request may still be carried out"  # likewise


_WITH_REASON = (
    ApiAnswer.RESTART_UNFINISHED,
    ApiAnswer.RESTART_FAILED,
    ApiAnswer.SWITCHOVER_FAILED,
    ApiAnswer.FAILOVER_FAILED,
    ApiAnswer.FILE_REFUSED,
)
_PART_OF_A_TEXT = (ApiAnswer.ASKS_NO_LOGIN, ApiAnswer.STATUS_UNKNOWN, ApiAnswer.OUTCOME_UNKNOWN, ApiAnswer.MAY_STILL_HAPPEN)
_OF_GATEWAYS = (502, 504)
_OPEN_OUTCOMES = (
    ApiAnswer.STILL_STARTING,
    ApiAnswer.STATUS_UNKNOWN,
    ApiAnswer.REQUEST_NOT_CONFIRMED,
    ApiAnswer.RESTART_UNFINISHED,
    ApiAnswer.OUTCOME_UNKNOWN,
    ApiAnswer.MAY_STILL_HAPPEN,
)


def recognize(text: str) -> ApiAnswer | None:
    """Returns which answer the first line of a body is, or None if it is none of these."""
    for answer in ApiAnswer:
        if text == answer or (answer in _WITH_REASON and text.startswith(answer)):
            return answer
    if text.endswith(ApiAnswer.BUSY):
        return ApiAnswer.BUSY
    return next((answer for answer in _PART_OF_A_TEXT if answer in text), None)


def leaves_outcome_open(status: int, body: str) -> bool:
    """Returns whether a request may take effect, although it got this answer, which is no success.

    A server's error without a reason may come from a proxy, or from a write to the DCS that got no answer.
    """
    if status < 500 or status == 501:  # Not Implemented
        return False
    first_line = body.strip().split("\n", 1)[0]
    gives_no_reason = status in _OF_GATEWAYS or not first_line or is_page(body)
    return gives_no_reason or recognize(first_line) in _OPEN_OUTCOMES


def is_page(body: str) -> bool:
    """Returns whether the body is a page of HTML, as Patroni and proxies send for some errors."""
    return body.lstrip().startswith("<")


def reason(text: str) -> str:
    """Returns the reason that follows an answer such as `restart failed`, or else the whole text."""
    answer = recognize(text)
    return text.removeprefix(f"{answer}: ") if answer in _WITH_REASON else text
