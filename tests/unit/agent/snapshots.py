"""Published states of three members, as the REST API has to answer for them; `a` is this one."""

from dataclasses import replace

from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import AgentSnapshot, PublishedState
from pgctl.agent.shared.tasks import Tasks
from pgctl.ha.types.jobs import Job
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, JobState, Lease, MemberConfig, View
from pgctl.model.documents import tags
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall
from tests.unit.agent.fakes import no_promise

NOW = Instant(1000.0)
WALL = Wall(1_767_225_600.0)  # 2026-01-01 00:00:00 UTC
END = Lsn(0x5000060)
DEFAULTS = Settings()
NO_SYNC = SyncState()


def host(**written: object) -> MemberConfig:
    return MemberConfig(
        MemberName("a"), "postgres://10.0.0.1:5432/postgres", "http://10.0.0.1:8008/patroni", "4.1.0", tags.read(written)
    )


def primary() -> ServerState:
    return ServerState(
        Phase.PRIMARY,
        Postmaster(7, 1.0, "2025-12-31 23:00:00.500000+00:00"),
        version=150018,
        system_identifier="7000000000000000001",
        timeline=3,
        lsn=END,
    )


def standby(**changes: object) -> ServerState:
    found = ServerState(
        Phase.STANDBY,
        Postmaster(7, 1.0, "2025-12-31 23:00:00.500000+00:00"),
        version=150018,
        system_identifier="7000000000000000001",
        timeline=3,
        lsn=END,
        receive_lsn=END,
        replay_lsn=END,
        replay_timestamp="2025-12-31 23:59:59.250000+00:00",
        replication_state="streaming",
        upstream_lsn=END,
    )
    return replace(found, **changes)


def cluster(
    leader: str | None = "b", settings: Settings = DEFAULTS, sync: SyncState = NO_SYNC, **changes: object
) -> Cluster:
    members = tuple(
        Member(
            MemberName(name),
            f"postgres://10.0.0.{place}:5432/postgres",
            f"http://10.0.0.{place}:8008/patroni",
            state="running",
            role="primary" if name == leader else "replica",
            timeline=3,
            xlog_location=END,
        )
        for place, name in enumerate("abc", 1)
    )
    held = None if leader is None else Leader(MemberName(leader), Revision(5), leader == "a")
    found = Cluster("prod", held, members, "7000000000000000001", settings, {"ttl": 30}, Status(END), sync)
    return found._replace(**changes)


def synchronous(mode: SyncMode) -> Cluster:
    """`a` is listed as a synchronous standby."""
    return cluster(settings=Settings(synchronous_mode=mode), sync=SyncState("b", ("a",)))


STANDBY_CLUSTER = Settings(standby_cluster=StandbyCluster(host="10.9.9.9"))


def blank(now: float = NOW, wall: float = WALL, lease: SharedLease | None = None, **more: object) -> PublishedState:
    """Of an agent that has had no cycle yet."""
    lease = lease or SharedLease()
    return PublishedState("prod", host(), Instant(now), Wall(wall), lease, no_promise(lease), Tasks(None), **more)


def snapshot(
    server: ServerState,
    reading: Cluster | None = None,
    *,
    leads: bool = False,
    me: MemberConfig | None = None,
    settings: Settings = DEFAULTS,
    job: Job | None = None,
    rule: str = "follow.90",
    earlier: Cluster | None = None,
) -> AgentSnapshot:
    """The published state as the loop would write it: read at NOW, and before that, if `earlier`, a reading ten seconds ago.

    `settings` are those remembered, for a view that could not read the store.
    """
    published_state = blank(NOW - 20, WALL - 20)
    memory = Memory(settings=settings)
    if earlier is not None:
        published_state.set_view(View(Instant(NOW - 10), Wall(WALL - 10), me or host(), server, earlier, memory=memory))
    view = View(
        NOW,
        WALL,
        me or host(),
        server,
        reading,
        "" if reading else "connection refused",
        memory=memory,
        job=JobState(job, Instant(NOW - 2)) if job else None,
    )
    published_state.set_decision(
        view,
        Decision(
            rule, "all is well", "nothing to do", (), memory, Instant(NOW + 10), ("streaming",), (("follow.10", "diverged"),)
        ),
    )
    return replace(published_state.read(), lease=Lease(leads, Instant(NOW + 25)))
