"""Hypothesis strategies for views: any server beside any cluster, sensible or not."""

from dataclasses import replace
from datetime import UTC, datetime

from hypothesis import strategies as st

from pgctl.ha import update_memory
from pgctl.ha.facts.creation import Creation
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication.progress import Progress
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types import effects
from pgctl.ha.types import jobs as j
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, Lease, MemberConfig, MemberRequest, ReinitRequest, RestartRequest, View
from pgctl.model.members.member import Member, MemberName, Role, State, Tags
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ControlData, Phase, Postmaster, ServerState, WalSender
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.units import Instant, Wall

NAMES = ("a", "b", "c")
NOW = 1000.0
WALL = 1_700_000_000.0
IDENTIFIERS = ("7000000000000000001", "7000000000000000002")

SYNCS = (SyncState(), SyncState("a"), SyncState("a", ("b",)), SyncState("c", ("a",)), SyncState("a", ("b", "c"), 1))
SYNC_NAMES = ("", '"b"', 'ANY 1 ("a","b")', "*", "2 (b, c)")
B_STREAMS = WalSender("r", "b", None, "streaming", "sync", 1, Lsn(0x5000060), Lsn(0x5000060), Lsn(0x5000060))

names = st.sampled_from(NAMES)
lsns = st.sampled_from((0, 0x5000000, 0x5000060, 0x5000100, 0x5200000)).map(Lsn)
timelines = st.integers(1, 4)
# Of a named tuple itself, hypothesis would draw what is not given, too: so `_replace`.
tags = st.builds(
    Tags()._replace,
    nofailover=st.booleans(),
    failover_priority=st.integers(1, 3),
    clonefrom=st.booleans(),
    nostream=st.booleans(),
    replicatefrom=st.none() | names,
    nosync=st.sampled_from((False, False, True)),
    published=st.just({}),
)
settings = st.builds(
    Settings()._replace,
    ttl=st.sampled_from((5.0, 30.0)),
    pause=st.sampled_from((False, False, False, True)),
    synchronous_mode=st.sampled_from(tuple(SyncMode)),
    synchronous_mode_strict=st.booleans(),
    synchronous_node_count=st.integers(1, 2),
    maximum_lag_on_syncnode=st.sampled_from((-1, 16)),
    check_timeline=st.booleans(),
    standby_cluster=st.sampled_from((None, None, StandbyCluster("10.9.9.9"), StandbyCluster(restore_command="cp"))),
    failsafe_mode=st.booleans(),
    primary_start_timeout=st.sampled_from((0.0, 300.0)),
)
members = st.builds(
    Member(MemberName("x"))._replace,
    name=names.map(MemberName),
    conn_url=st.sampled_from((None, "postgres://10.0.0.1:5432/postgres")),
    api_url=st.sampled_from((None, "http://10.0.0.1:8008/patroni")),
    state=st.sampled_from(tuple(State)),
    role=st.sampled_from((*Role, "master", "")),
    timeline=st.none() | timelines,
    xlog_location=st.none() | lsns,
    tags=tags,
)
controls = st.builds(
    ControlData,
    state=st.sampled_from(
        ("shut down", "shut down in recovery", "in production", "in archive recovery", "in crash recovery", "shutting down")
    ),
    system_identifier=st.sampled_from(IDENTIFIERS),
    checkpoint_lsn=lsns,
    checkpoint_timeline=timelines,
    minimum_recovery_lsn=st.none() | lsns,
    minimum_recovery_timeline=st.none() | timelines,
)
failover_requests = st.builds(
    FailoverRequest()._replace,
    leader=st.none() | names,
    candidate=st.none() | names,
    scheduled_at=st.none() | st.sampled_from((-600.0, 0.0, 600.0)).map(lambda at: datetime.fromtimestamp(WALL + at, UTC)),
    schedule_error=st.sampled_from(("", "", "", "not a time")),
)
histories = st.builds(
    lambda lines, known: History(tuple(HistoryLine(line, Lsn(0x5000000), "") for line in range(1, lines)), known),
    timelines,
    st.booleans(),
)
peers = st.builds(
    PeerStatus,
    name=names,
    reachable=st.booleans(),
    primary=st.booleans(),
    lsn=lsns,
    timeline=st.none() | timelines,
    tags=tags,
    watchdog_failed=st.booleans(),
    up_to_date=st.booleans(),
    failsafe=st.booleans(),
    state=st.sampled_from(("", State.RUNNING, State.STOPPED, State.RESTARTING)),
)


@st.composite
def clusters(draw: st.DrawFn) -> Cluster:
    leader = draw(
        st.none() | st.builds(Leader, name=names.map(MemberName), revision=st.just(Revision(7)), mine=st.booleans())
    )
    known = draw(st.lists(members, max_size=3, unique_by=lambda member: member.name))
    return Cluster(
        "test",
        leader=leader,
        members=tuple(known),
        initialize=draw(st.sampled_from((None, "", "garbage", *IDENTIFIERS))),
        settings=draw(settings),
        config=draw(st.sampled_from((None, {"ttl": 30}))),
        status=Status(draw(lsns)),
        sync=draw(st.sampled_from(SYNCS)),
        failover_request=draw(st.none() | failover_requests),
        history=draw(histories),
        failsafe=draw(st.sampled_from((None, {"a": "http://a"}, {"a": "http://a", "b": "http://b", "c": "http://c"}))),
    )


@st.composite
def servers(draw: st.DrawFn) -> ServerState:
    phase = draw(st.sampled_from(tuple(Phase)))
    up = phase in (Phase.PRIMARY, Phase.STANDBY)
    identifier = None if phase in (Phase.EMPTY, Phase.UNREADABLE) else draw(st.sampled_from((None, *IDENTIFIERS)))
    lsn = draw(st.none() | lsns) if up else None
    return ServerState(
        phase,
        postmaster=Postmaster(9, 1.0) if up else None,
        control=draw(controls) if phase is Phase.DOWN else None,
        system_identifier=identifier,
        timeline=draw(st.none() | timelines) if up else None,
        lsn=lsn,
        receive_lsn=lsn,
        replay_lsn=lsn,
        replication_state=draw(st.sampled_from((None, "streaming"))),
        senders=draw(st.sampled_from(((), (B_STREAMS,), (B_STREAMS, replace(B_STREAMS, application_name="A"))))),
        sync_names=draw(st.sampled_from(SYNC_NAMES)) if up else "",
        checkpointer_idle=draw(st.booleans()),
        can_rewind=draw(st.booleans()),
        replace_diverged=draw(st.booleans()),
        replace_unrewound=draw(st.booleans()),
    )


jobs = st.sampled_from(
    (j.Promote(), j.Stop(handover=True), j.StartStandby(), j.StartPrimary(), j.Clone(), j.Rewind(), j.Rebuild(), j.Restart())
)
job_states = st.builds(
    JobState,
    job=jobs,
    started=st.just(Instant(NOW - 5)),
    ended=st.booleans(),
    ok=st.booleans(),
    message=st.just("it broke"),
    irrevocable=st.booleans(),
)
orders: st.SearchStrategy[MemberRequest | None] = st.sampled_from(
    (None, None, RestartRequest(1), ReinitRequest(1), ReinitRequest(2, True))
)


def times(*seconds_ago):
    return st.none() | st.sampled_from([Instant(NOW - seconds) for seconds in seconds_ago])


memories = st.builds(
    Memory.put,
    st.builds(
        Memory()._replace,
        settings=settings,
        fence_armed=st.sampled_from((None, True, False)),
        conf=st.none() | st.builds(ServerConfig, standby=st.booleans(), sync_names=st.none() | st.sampled_from(SYNC_NAMES)),
    ),
    st.builds(Vacancy()._replace, since=times(0, 5, 100), former_leader=st.none() | names, former_lease_until=times(1, -9)),
    st.builds(
        Retries(last_failure="it broke")._replace,
        start_failures=st.integers(0, 4),
        rewind_failures=st.integers(0, 1),
        rebuilds=st.integers(0, 4),
        retry_at=st.sampled_from((0.0, NOW + 1)).map(Instant),
    ),
    st.builds(Progress()._replace, ending_since=times(2, 60)),
    st.builds(
        Creation()._replace,
        bootstrapping=st.booleans(),
        bootstrap_lock_seen=st.sampled_from((None, (0, NOW - 5), (0, NOW - 100), (1, NOW - 100))),
    ),
    st.just(Handover()) | st.builds(Handover, names, times(0, 5)),
    st.builds(
        SyncEvidence,
        server_run=st.sampled_from((None, (9, 1.0, "primary"), (9, 1.0, "standby"))),
        names=st.sampled_from(SYNC_NAMES),
        wal_mark=st.none() | lsns,
        proven=st.frozensets(names),
        run_since=times(1, 9),
    ),
    st.builds(ReleaseRequest, times(2, 60)),
    st.sampled_from((Notified(), Notified("primary", (9, 1.0)), Notified("primary"), Notified("replica", (9, 1.0)))),
)
line_histories = st.builds(
    lambda line, at: TimelineHistory(line, tuple(Switch(past, Lsn(at)) for past in range(1, line))), timelines, lsns
)


promises = st.builds(
    Promise,
    until=st.sampled_from((NOW - 60, NOW - 5, NOW + 9)).map(Instant),
    ping=st.none() | st.builds(Ping, name=names, conn_url=st.just("x"), api_url=st.just("x")),
)
rounds = st.builds(
    effects.FailsafeAnswers,
    sent=st.just(Instant(NOW - 0.1)),
    accepted=st.sampled_from(((), (("b", None),))),
    refused=st.sampled_from(((), (("c", "no answer"),))),
)


@st.composite
def views(draw: st.DrawFn) -> View:
    """A view with its memory brought up to date, as the cycle does."""
    host = MemberConfig(
        MemberName(draw(names)),
        "postgres://10.0.0.1:5432/postgres",
        "http://10.0.0.1:8008/patroni",
        "4.1.0",
        draw(tags),
        bootstrap=draw(st.sampled_from((None, {"ttl": 30}))),
        watchdog_error=draw(st.sampled_from(("", "", "gone"))),
    )
    held = draw(st.booleans())
    until = Instant(NOW + draw(st.sampled_from((-1.0, 0.5, 4.0, 27.0)))) if held else Instant(0)
    lease = Lease(held, until, failsafe=held and draw(st.booleans()))
    view = View(
        Instant(NOW),
        Wall(WALL),
        host,
        draw(servers()),
        draw(st.none() | clusters()) if draw(st.booleans()) else draw(clusters()),
        peers=draw(st.none() | st.lists(peers, max_size=2, unique_by=lambda peer: peer.name).map(tuple)),
        upstream_history=draw(st.none() | line_histories),
        missing_wal=draw(st.sampled_from(("", "", "000000000000000A"))),
        job=draw(st.none() | job_states),
        lease=lease,
        promise=draw(st.none() | promises),
        failsafe_answers=draw(st.none() | rounds),
        member_request=draw(orders),
        memory=draw(memories),
    )
    return replace(view, memory=update_memory.update(view))
