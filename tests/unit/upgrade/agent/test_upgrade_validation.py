"""Which requests to upgrade are accepted."""

from pgctl.model.features.upgrade import UpgradePlan
from pgctl.upgrade.operations import CheckHost, Upgrade
from tests.unit.agent.api_requests import LEADER, order, refusal
from tests.unit.agent.snapshots import cluster, primary, snapshot


def test_an_upgrade_is_ordered_by_its_version_alone() -> None:
    assert order("POST", "/upgrade", {"to": 17, "bin_dir": "/tmp/evil"}, LEADER).body == Upgrade(17, "in place")
    odd = ({"to": 17, "way": "live", "copies": "b"}, {"to": 17, "way": "live", "copies": [1]})
    for wrong in ({"to": "17"}, {"to": True}, {"to": 170}, {"way": "in place"}, {"to": 17, "way": "sideways"}, *odd):
        assert refusal("POST", "/upgrade", wrong, LEADER)[0] == 400
    roomy = {"to": 17, "way": "live", "copies": ["b"]}
    assert order("POST", "/upgrade", roomy, LEADER).body == Upgrade(17, "live", copies=("b",))
    assert order("DELETE", "/upgrade", None, LEADER).body is None
    running = cluster("a")._replace(upgrade=UpgradePlan(17))
    assert refusal("DELETE", "/upgrade", None, snapshot(primary(), running, leads=True))[0] == 409


def test_an_upgrade_check_names_a_version_and_nothing_that_could_be_run() -> None:
    assert order("POST", "/upgrade-check").body == CheckHost(None)
    assert order("POST", "/upgrade-check", {"to": 17, "bin_dir": "/tmp/evil"}).body == CheckHost(17)
    for wrong in "17", "/tmp/evil", True, 0, 170005:
        assert refusal("POST", "/upgrade-check", {"to": wrong}, LEADER)[0] == 400
