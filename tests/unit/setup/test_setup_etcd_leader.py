"""etcd's leader belongs on a host whose loss stops no commit."""

import pytest

from pgctl.model.members.member import MemberName
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.drains import Drain
from pgctl.model.stored.sync import SyncState
from pgctl.setup.etcd import etcd_leader

CLUSTER = Cluster(
    "prod",
    Leader(MemberName("a"), Revision(1)),
    settings=Settings(synchronous_mode=SyncMode.ON),
    sync=SyncState("a", ("b",)),
)


@pytest.mark.parametrize(
    ("names", "leader", "down", "better"),
    [
        ("abc", "a", "", "c"),
        ("abc", "b", "", "c"),
        ("abc", "c", "", None),
        ("abc", "a", "c", "b"),
        ("abc", "b", "c", None),
        ("abc", "", "", None),
        ("abcde", "e", "", None),
        ("ab", "a", "", None),
    ],
)
def test_the_primary_is_avoided_first_and_then_the_synchronous_standby(names, leader, down, better):
    voters = [EtcdStatus(name, "", "timed out" if name in down else "", leads=name == leader) for name in names]
    assert etcd_leader.better_host(CLUSTER, voters) == better


def test_it_leaves_a_drained_host():
    voters = [EtcdStatus(name, "", leads=name == "c") for name in "abc"]
    assert etcd_leader.better_host(CLUSTER._replace(drains={"c": Drain()}), voters) == "b"
