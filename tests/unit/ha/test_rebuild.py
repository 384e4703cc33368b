"""Replacing a standby's data by a new copy."""

from pgctl.ha.actions import data
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Rebuild
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.primitives.units import Instant, Wall


def test_a_copy_that_lacks_wal_is_not_made_again_by_the_same_method():
    """Such as a restore from a backup whose WAL the archive has lost: pg_basebackup brings its own."""
    leader = Member(MemberName("a"), conn_url="postgres://127.0.0.1:5432/postgres", state="running", role="primary")
    cluster = Cluster("demo", Leader(MemberName("a"), Revision(1)), (leader,))
    host = MemberConfig(MemberName("b"), "", "", "")

    def methods(missing: str) -> tuple[str, ...] | None:
        view = View(Instant(1), Wall(1), host, ServerState(Phase.STARTING), cluster, missing_wal=missing)
        (job,) = (effect.job for effect in data.rebuild(view).effects if isinstance(effect, StartJob))
        assert isinstance(job, Rebuild)
        return job.conf.create_replica_methods

    assert methods("") is None
    assert methods("00000005") == ("basebackup",)
