"""Which requests to recover are accepted."""

from datetime import datetime

from pgctl.backup.operations import Target
from tests.unit.agent.api_requests import BEFORE, LATER, LEADER, order, refusal


def test_a_moment_to_go_back_to_is_past_and_has_a_zone() -> None:
    assert order("POST", "/recover", {"to": BEFORE}).body == Target(datetime.fromisoformat(BEFORE))
    assert refusal("POST", "/recover", {"to": LATER}) == (422, "the recovery target is in the future")
    for wrong in "yesterday", "2025-12-31 12:00", None:
        assert refusal("POST", "/recover", {"to": wrong})[0] == 400
    assert refusal("POST", "/recover", {"to": BEFORE}, LEADER)[0] == 503
