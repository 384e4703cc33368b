"""One cluster's documents, with every optional field set. `unset_fields` finds those that a later change has left out."""

from collections.abc import Iterator
from datetime import UTC, datetime

from pgctl.model.documents import tags
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import (
    BackendCrashes,
    FailedStart,
    Member,
    PendingParameter,
    ScheduledRestart,
    SettingsCopy,
    Stage,
)
from pgctl.model.stored.cluster import Consumers, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine

SCOPE = "prod"
SYSTEM_ID = "7300000000000000001"
LATER = "2099-01-01T00:00:00+00:00"
LAG = 48 * 2**20

CONFIG = {"ttl": 600, "loop_wait": 1, "pause": True, "synchronous_mode": "quorum", "failsafe_mode": True}
STATUS = Status(
    optime=2 * LAG,
    slots={"orders": LAG},
    retain_slots=("pg1", "pg2"),
    retain_members=("pg3",),
    lost_slots=("invoices",),
    local_commits="the role batch",
    failsafe_ttl=30,
    confirmed={"pg2": LAG + 8},
    current_site="north",
    conn_url="postgres://192.0.2.1:5432/postgres",
    consumers=Consumers(
        "pg1",
        2,
        awaited=("pg2",),
        logical=("audit",),
        physical=("barman",),
        claimed=2,
        ignored={"audit": "pg1"},
        synchronized=("audit",),
    ),
)
SYNC = SyncState("pg1", ("pg2", "pg3"), quorum=1)
HISTORY = History((HistoryLine(1, LAG, "no recovery target specified", LATER, "pg1"),), known=True)
FAILSAFE = {"pg1": "http://127.0.0.1:1/patroni", "pg2": "http://127.0.0.1:2/patroni"}

_TO_A_MEMBER = FailoverRequest(
    leader="pg1",
    candidate="pg2",
    scheduled_at=datetime(2099, 1, 1, tzinfo=UTC),
    by="alice",
    restored_to=LATER,
    allow_slot_loss=True,
    allow_hazard=True,
    expected_leader="pg1",
)
REQUESTS = (_TO_A_MEMBER, _TO_A_MEMBER._replace(candidate=None, site="south"))
"""A request names a candidate or a site, never both."""

TAGS = {
    **dict.fromkeys(("nofailover", "nosync", "clonefrom", "noloadbalance", "nostream", "preferred_leader"), True),
    "replicatefrom": "pg1",
}
_CHANGE = PendingParameter("max_connections", "100", "200", waits=True)
STANDBY = Member(
    name="pg2",
    conn_url="postgres://127.0.0.1:5402/postgres",
    api_url=FAILSAFE["pg2"],
    state="running",
    role="replica",
    version="4.1.0",
    timeline=2,
    xlog_location=LAG,
    receive_lsn=LAG,
    replay_lsn=LAG,
    replication_state="streaming",
    delayed_by=60.0,
    replay_hangs=True,
    tags=tags.read(TAGS),
    pending_restart=True,
    pending_restart_reason=(_CHANGE,),
    failed_start=FailedStart((_CHANGE,), "out of memory"),
    scheduled_restart=ScheduledRestart(LATER, LATER, "replica", "15.1", True, 30.0, "alice", Stage.WAITING, True),
    pause=True,
    checkpoint_pending=True,
    proxy_url="postgres://127.0.0.1:6402/postgres",
    recent_events=(Event(LATER, EventKind.DRAIN, target="pg2"),),
    overrides=("ttl",),
    problems=("its disk is full",),
    problem_kinds=("full disk",),
    agent_has_no_session=True,
    warnings=("its clock is wrong",),
    unready_slots=("orders",),
    final_wal_end=(1, LAG),
    hazard="lacks a library",
    backend_crashes=BackendCrashes(2, 1e9),
    archive_problems=("the archive is full",),
    partner_silent_since=10**9,
    upgrade=UpgradeProgress("cloning", 1, 2, 3, 4, 5),
    settings_copy=SettingsCopy(7, 1e9),
    substitute_settings={"ttl": 30},
    fast_failover_on="pg1",
    keeps_leader_record=True,
    site="south",
    cluster=ClusterId(SCOPE),
    drained=True,
    unit="patroni.service",
)
LEADER = STANDBY._replace(name="pg1", role="primary", conn_url="postgres://127.0.0.1:5401/postgres", api_url=FAILSAFE["pg1"])

NOT_STORED = {"FailoverRequest.schedule_error", "FailoverRequest.schedule_lacks_zone", "HistoryLine.fields"}
"""These fields say how a document was read."""
_OPAQUE = (Event, ClusterId)
"""An event has the fields of its kind only, and stands inside the object `pgctl`, which Patroni does not look into."""


def unset_fields(value: object) -> Iterator[str]:
    """Yields the name of each field, at any depth, that has its default."""
    if not isinstance(value, tuple) or isinstance(value, _OPAQUE):
        return
    for name, default in getattr(value, "_field_defaults", {}).items():
        if getattr(value, name) == default:
            yield f"{type(value).__name__}.{name}"
    for part in value:
        yield from unset_fields(part)
