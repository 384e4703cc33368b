"""Whether a member may be synchronous is decided in one module."""

import re
from pathlib import Path

import pytest

import pgctl
from pgctl.model.documents import tags
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster, Leader

STREAMS = Member("b", state="running", replication_state="streaming")
CLUSTER = Cluster("prod", Leader("a", 1), (Member("a"), STREAMS, Member("down", state="stopped")))


@pytest.mark.parametrize(
    ("name", "written", "by_itself", "obstacle"),
    [
        ("c", {}, True, None),
        ("c", {"nosync": True}, False, "has the tag nosync"),
        ("c", {"sync_priority": 0}, False, "has the tag nosync"),
        ("c,d", {}, False, "has a name that has a comma, which separates names in /sync: it could never be synchronous"),
        ("c", {"replicatefrom": "b"}, True, "streams from b by its tag replicatefrom"),
        ("c", {"replicatefrom": "a"}, True, None),
        ("c", {"replicatefrom": "down"}, True, None),
    ],
)
def test_tags_name_and_upstream_decide(name, written, by_itself, obstacle):
    member = Member(name, tags=tags.read(written))
    assert sync_eligibility.may_be_synchronous(member) is by_itself
    assert sync_eligibility.obstacle(CLUSTER, member) == obstacle


def test_no_other_module_reads_the_tag():
    files = Path(pgctl.__file__).parent.rglob("*.py")
    assert [file.name for file in files if re.search(r"\.nosync\b", file.read_text())] == ["sync_eligibility.py"]
