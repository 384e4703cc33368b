"""A scheduled switchover gets the checks of an immediate one when it is due."""

from dataclasses import replace

import pytest

from pgctl.agent.collectors import table
from pgctl.ha import readings
from pgctl.ha.failover import takeover
from tests.scenarios import reader

LEADS = ["host a", "member b lsn 0/5000060", "leader a leased", "server primary lsn 0/5000060 sends b", "lease 27"]


def due(*, allow_hazard=False, **of_candidate):
    view = reader.read([*LEADS, "request leader a candidate b at -1 seen 9", "peer b lsn 0/5000060"])
    (peer,) = view.peers
    report = peer.report._replace(untried_databases=of_candidate.pop("untried_databases", 0))
    request = view.cluster.failover_request._replace(allow_hazard=allow_hazard)
    return replace(
        view, peers=(replace(peer, report=report, **of_candidate),), cluster=view.cluster._replace(failover_request=request)
    )


@pytest.mark.parametrize(
    ("of_candidate", "why"),
    [
        ({"untried_databases": 2}, "b has not tried 2 of its databases yet"),
        ({"hazard": "library"}, "--allow-hazard"),
        ({"unready_slots": ("feed",)}, "--allow-slot-loss"),
        ({"lsn": 1, "replayed": 1, "received": 1}, "behind"),
    ],
)
def test_it_is_refused_for_what_has_happened_to_its_candidate_meanwhile(of_candidate, why):
    assert why in takeover.refusal(due(**of_candidate))


def test_it_is_carried_out_otherwise():
    assert takeover.refusal(due()) is None
    assert takeover.refusal(due(untried_databases=2, allow_hazard=True)) is None
    assert readings.peers(due()).current


@pytest.mark.parametrize(("host", "seconds_left", "expected"), [("b", 20, True), ("b", 600, False), ("c", 20, False)])
def test_its_candidate_repeats_its_trials_shortly_before(host, seconds_left, expected):
    view = reader.read([f"host {host}", "leader a", "server standby", f"request leader a candidate b at {seconds_left}"])
    assert table.is_switchover_near(view) is expected
