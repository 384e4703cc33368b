"""Which member does what in a live upgrade."""

from pgctl.model.members.member import Member, MemberName, Tags
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState
from pgctl.upgrade.rules import assignment


def member(name: str, **more: object) -> Member:
    return Member(MemberName(name), state="running", replication_state="streaming", **more)


def test_who_has_no_room_for_a_copy_is_upgraded_and_the_others_copy_it() -> None:
    """Rather than one for which commits wait; and never one that may not lead."""
    fixed = member("e", tags=Tags(nofailover=True))
    cluster = Cluster("prod", members=(member("a"), member("b"), member("c"), member("d"), fixed))
    assert assignment.assign(cluster, "a") == ("b", ())
    assert assignment.assign(cluster, "a", ["a", "b", "c", "e", "gone"]) == ("d", ("b", "c", "e"))
    synchronous = cluster._replace(sync=SyncState("a", ("b",)))
    assert assignment.assign(synchronous, "a", "abcde") == ("c", ("b", "d", "e"))
    assert assignment.assign(Cluster("prod", members=(member("a"), fixed)), "a", "ae") == (None, ())
