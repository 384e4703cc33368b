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
    ACCESS_DENIED = "Access is denied"
    CERTIFICATE_REQUIRED = "client certificate required"
    # These are pgctl's own, and the command line of an earlier release relies on them.
    RELOADED = "in effect"
    RESTART_UNFINISHED = "restart not finished"  # the time that has passed follows it
    WITHDRAWN = "the request was withdrawn"
    FORGOTTEN = "forgotten"
    FILE_REFUSED = "the access file is refused"  # the reason follows it
    ASKS_NO_LOGIN = "this member does not ask who sends an order"  # it is part of a refusal


_WITH_REASON = (
    ApiAnswer.RESTART_UNFINISHED,
    ApiAnswer.RESTART_FAILED,
    ApiAnswer.SWITCHOVER_FAILED,
    ApiAnswer.FAILOVER_FAILED,
    ApiAnswer.FILE_REFUSED,
)


def recognize(text: str) -> ApiAnswer | None:
    """Returns which answer the first line of a body is, or None if it is none of these."""
    for answer in ApiAnswer:
        if text == answer or (answer in _WITH_REASON and text.startswith(answer)):
            return answer
    if text.endswith(ApiAnswer.BUSY):
        return ApiAnswer.BUSY
    return next((answer for answer in (ApiAnswer.ASKS_NO_LOGIN, ApiAnswer.STATUS_UNKNOWN) if answer in text), None)


def reason(text: str) -> str:
    """Returns the reason that follows an answer such as `restart failed`, or else the whole text."""
    answer = recognize(text)
    return text.removeprefix(f"{answer}: ") if answer in _WITH_REASON else text
