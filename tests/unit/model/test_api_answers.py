"""The answers of the REST API that are protocol keep their words, and are recognized by them."""

import pytest

from pgctl.model.reports import api_answers
from pgctl.model.reports.api_answers import ApiAnswer


@pytest.mark.parametrize(
    ("text", "answer"),
    [
        ("restart already in progress", ApiAnswer.BUSY),
        ("restart conditions are not satisfied", ApiAnswer.CONDITIONS_UNMET),
        ("restart failed (restart failed (starting))", ApiAnswer.RESTART_FAILED),
        ("restart failed: operation already in progress", ApiAnswer.RESTART_FAILED),
        ("postgres is still starting", ApiAnswer.STILL_STARTING),
        ("reload scheduled", ApiAnswer.RELOAD_SCHEDULED),
        ("Access is denied", ApiAnswer.ACCESS_DENIED),
        ("client certificate required", ApiAnswer.CERTIFICATE_REQUIRED),
        ("nothing was stored, and this member does not ask who sends an order. Set it", ApiAnswer.ASKS_NO_LOGIN),
        ("in effect, except for port", None),
        ("not restarted: the restart failed on b", None),
    ],
)
def test_an_answer_is_recognized(text, answer):
    assert api_answers.recognize(text) is answer


def test_the_reason_of_a_failure_is_what_follows_it():
    assert api_answers.reason("Switchover failed: b lags: 20 MB") == "b lags: 20 MB"
    assert api_answers.reason("Switchover failed") == "Switchover failed"
