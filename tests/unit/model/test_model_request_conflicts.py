"""For every pair of requests, which one is refused."""

from datetime import timedelta

import pytest

from pgctl.model.failover import failover_checks, request_conflicts
from pgctl.model.stored.failover_request import FailoverRequest
from tests.unit.model.clusters import LATER, LEADERLESS, NOW, THREE

TO_B = FailoverRequest("a", "b")
TO_C = FailoverRequest("a", "c")
TO_ANY = FailoverRequest("a")
FAILOVER = FailoverRequest(None, "c")


@pytest.mark.parametrize(
    ("earlier", "later", "outcome"),
    [
        (None, TO_C, "accepted"),
        (TO_B, TO_C, "refused"),
        (TO_B, TO_B, "joins"),
        (TO_B, TO_ANY, "joins"),
        (TO_ANY, TO_B, "refused"),
        (TO_B, TO_B._replace(scheduled_at=LATER), "refused"),
        (TO_B._replace(restored_to="2026-01-01"), TO_ANY, "refused"),
        (TO_B, FAILOVER, "accepted"),
        (FAILOVER, TO_B, "refused"),
        (TO_B._replace(scheduled_at=LATER), TO_C, "accepted"),
        (TO_B._replace(scheduled_at=NOW - timedelta(seconds=1)), TO_C, "refused"),
        (FailoverRequest("b", "a"), TO_C, "accepted"),  # fulfilled, and not closed yet
    ],
)
def test_a_second_change_of_leader(earlier, later, outcome):
    cluster = THREE._replace(failover_request=earlier)
    statuses = [each.status for each in failover_checks.rejections(cluster, later, now=NOW)]
    assert (409 in statuses, request_conflicts.is_already_under_way(cluster, later, NOW)) == (
        outcome == "refused",
        outcome == "joins",
    )


def test_only_a_possible_candidate_may_not_stop_meanwhile():
    def refused(cluster, request):
        cluster = cluster._replace(failover_request=request)
        return [name for name in "abc" if request_conflicts.against_stop_of(cluster, name, NOW)]

    assert refused(THREE, TO_B) == ["b"]
    assert refused(THREE, TO_ANY) == ["b", "c"]
    assert refused(THREE, TO_B._replace(scheduled_at=LATER)) == refused(LEADERLESS, FAILOVER) == []


def test_a_scheduled_switchover_is_judged_as_if_it_were_due():
    def texts(request):
        cluster = THREE._replace(failover_request=request._replace(scheduled_at=LATER))
        return [each.own_text for each in failover_checks.rejections_when_due(cluster, NOW, None)]

    assert texts(TO_B) == []
    assert texts(FailoverRequest("a", "d")) == ["d is not a member"]
