"""A member whose slot is a permanent one is missed like any other."""

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]


def test_a_lost_member_with_a_permanent_slot_is_missed_until_it_is_forgotten(build):
    cluster = build(nodes=2, settings={"slots": {name: {"type": "physical"} for name in ("pg1", "pg2")}}).start()
    (gone,) = cluster.replicas()
    cluster.wait("the leader lists it", lambda: gone in cluster.read().status.retain_members)
    cluster.lose_host(gone)
    cluster.end_lease(gone)
    assert f"error: {gone} " in cluster.pgctl("status").stdout
    # The leader may not yet have seen the end of its connection.
    cluster.wait("it is unreachable", lambda: f"{gone} is unreachable" in cluster.pgctl("status").stdout)
    cluster.wait("it can be forgotten", lambda: cluster.pgctl("forget", gone, "--force").returncode == 0)
    assert gone not in cluster.pgctl("list").stdout
