"""How long a rollback from a live upgrade stays possible: never until the new leader's disk is full."""

import pytest

from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.features.upgrade import LIVE, SLOT_PREFIX, Step, UpgradePlan
from pgctl.model.members.member import MemberName
from pgctl.model.server.server_state import DiskSpace, Phase, ServerState, Slot
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall
from pgctl.upgrade.rules import rollback

KEPT = UpgradePlan(
    17, LIVE, Step.DONE, "a", "1", "2", new_primary="b", former=15, rollback_member="a", rollback_step=Step.FOLLOWING
)
MB = 1024**2


@pytest.mark.parametrize(("free", "ends"), [(50, False), (49, True)])
def test_what_is_kept_for_it_never_takes_more_room_than_is_left(free: int, ends: bool) -> None:
    """Of two databases the one that is further behind counts, and no other slot."""
    slots = tuple(
        Slot(name, "logical", False, Lsn(at * MB))
        for name, at in ((f"{SLOT_PREFIX}1", 150), (f"{SLOT_PREFIX}2", 180), ("feed", 1))
    )
    server = ServerState(Phase.PRIMARY, lsn=Lsn(200 * MB), slots=slots, disk=DiskSpace(0, 0, free * MB, 1000 * MB))
    cluster = Cluster("c", Leader(MemberName("b"), Revision(1)), upgrade=KEPT)
    view = View(Instant(1), Wall(1), MemberConfig(MemberName("b"), "", "", ""), server, cluster)
    assert rollback.blocker(view) == ("a is 50 MB behind, and b lacks the disk space for as much again" if ends else None)
