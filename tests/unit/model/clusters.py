"""A cluster of three members, with and without a leader."""

from datetime import UTC, datetime, timedelta

from pgctl.model.members.member import Member, MemberName, Tags
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.wal.lsns import Lsn

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)
LATER = NOW + timedelta(hours=1)


def member(name: str, *, nofailover: bool = False) -> Member:
    return Member(MemberName(name), api_url=f"http://{name}:8008/patroni", tags=Tags(nofailover=nofailover))


THREE = Cluster(
    "prod", Leader(MemberName("a"), Revision(1)), (member("a"), member("b"), member("c")), status=Status(Lsn(10_000_000))
)
LEADERLESS = THREE._replace(leader=None)
