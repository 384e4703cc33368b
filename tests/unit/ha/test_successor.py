"""Whom a leader in failsafe mode names as its successor."""

import pytest

from pgctl.ha.outage import failsafe_service
from tests.scenarios import reader


@pytest.mark.parametrize(("record", "answer"), [("record a,b,c,d without b", ""), ("record a,b,c,d", "vouches")])
def test_a_release_that_would_ignore_the_request_is_passed_over(record, answer):
    view = reader.read(
        [
            "host a", "cluster unreadable", record, "server primary lsn 0/60", "walsender b lsn 0/60",
            "walsender c lsn 0/50", "lease 25 failsafe", "memory commits-stalled 31",
            "peer b lsn 0/60 reads-dcs report none", f"peer c lsn 0/50 reads-dcs report none {answer}",
        ]
    )  # fmt: skip
    assert failsafe_service.successor(view) == "c"
