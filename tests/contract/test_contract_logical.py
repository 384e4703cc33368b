"""Logical slots on real servers: how each version lets a standby have one, and that it gives what its consumer lacks."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import (
    LogicalPlan,
    LogicalResult,
    ServerConfig,
    SlotPlan,
    StopMode,
    StreamsToStop,
    Subscriptions,
    WantedSlot,
)
from pgctl.model.server.server_state import DiskSpace, Slot
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.slots import copy as slot_copy
from pgctl.postgresql.slots import full_disk, gaps
from pgctl.postgresql.slots import logical as logical_slots
from pgctl.postgresql.slots import synced as synced_slots
from pgctl.postgresql.sql import connection, observations
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, Member, member, soon
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

FEED = WantedSlot("feed", "logical", "postgres", "test_decoding")
LOGICAL = {**DYNAMIC, "parameters": {"max_connections": 50, "shared_buffers": "16MB", "wal_level": "logical"}}


def conf_of(one: Member, leader: Member | None = None, **changes: object) -> ServerConfig:
    if leader is None:
        return one.primary_conf(postgresql=LOGICAL, **changes)
    conf = replace(one.standby_conf(leader), postgresql=LOGICAL, hot_standby_feedback=True)
    return replace(conf, copy_slots=("feed",), leader=leader.upstream(), **changes)


@pytest.fixture
def pair(tmp_path: Path, pg_bindir: Path) -> Iterator[tuple[Member, Member]]:
    """A primary with wal_level logical and the slot `feed`, and a standby that streams with feedback."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        alpha.bootstrap()
        alpha.server.restart(conf_of(alpha), deadline=soon())
        alpha.sql("CREATE TABLE public.t (n int)")
        beta.server.clone(alpha.upstream(beta), conf_of(beta, alpha))
        beta.server.start(conf_of(beta, alpha), deadline=soon())
        yield alpha, beta


def keep(one: Member, plan: LogicalPlan) -> LogicalResult:
    found, failed = one.server.maintain_logical_slots(plan, lambda: False)
    assert failed == ()
    return found


def slot_of(one: Member, name: str = "feed") -> Slot:
    return next(slot for slot in one.look().slots if slot.name == name)


def changes(one: Member) -> list[str]:
    """Rows inserted, as the consumer of `feed` gets and confirms them."""
    rows = one.sql("SELECT data FROM pg_logical_slot_get_changes('feed', NULL, NULL) WHERE data LIKE 'table%'")
    return [text.rpartition(":")[2] for (text,) in rows]


def fail_over(alpha: Member, beta: Member) -> None:
    assert beta.caught_up(alpha)
    alpha.server.kill()
    beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)


def follow(alpha: Member, beta: Member) -> None:
    """Moves the standby's slot to where the consumer is, as the core would have it."""
    told = slot_of(alpha).confirmed_flush_lsn
    assert told is not None and beta.caught_up(alpha)
    keep(beta, LogicalPlan(advance=((FEED, told),)))
    assert slot_of(beta).confirmed_flush_lsn == told


def test_the_xmin_of_an_absent_standby_is_cleared_and_its_wal_stays(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    wait_for(lambda: slot_of(alpha, "beta").has_xmin, what="feedback")
    beta.server.stop(StopMode.FAST, deadline=soon())
    wait_for(lambda: not slot_of(alpha, "beta").active, what="the slot to be free")
    before = slot_of(alpha, "beta").restart_lsn
    for statement in "INSERT INTO public.t VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT":
        alpha.sql(statement)
    alpha.server.change_slots(SlotPlan(clear_xmin=("beta",)))
    wait_for(lambda: not (slot := slot_of(alpha, "beta")).has_xmin and not slot.active, what="the xmin to be cleared")
    assert slot_of(alpha, "beta").restart_lsn == before


def test_on_a_full_disk_only_the_wal_of_an_expendable_slot_is_removed(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    alpha, beta = pair
    wal = Path(alpha.section.data_dir, "pg_wal")
    beta.server.stop(StopMode.FAST, deadline=soon())
    for _ in range(40 * 2**20 // segments.size(alpha.server.instance) + 1):
        alpha.sql("INSERT INTO public.t VALUES (1); SELECT pg_switch_wal()")
    alpha.sql("CHECKPOINT")
    ((needed,),) = alpha.sql("SELECT pg_walfile_name(lsn) FROM pg_create_physical_replication_slot('theirs', true)")
    alpha.sql("SELECT pg_switch_wal()")
    alpha.server.stop(StopMode.FAST, deadline=soon())
    oldest, *others = before = segments.names_in(wal)

    def left(*expendable: str) -> list[str]:
        full_disk.free_wal(alpha.server.instance, expendable)
        return segments.names_in(wal)

    assert left("beta") == before
    monkeypatch.setattr(files, "disk_space", lambda _: DiskSpace(0, 1, 0, 1))
    assert left("theirs") == before
    (wal / "archive_status" / f"{oldest}.ready").touch()
    alpha.server.start(conf_of(alpha, member_slots=("beta",)), deadline=soon())
    assert [name for name in segments.names_in(wal) if name <= needed] == [oldest, needed] and others[0] < needed


def test_a_slot_is_made_on_the_primary(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    keep(alpha, LogicalPlan(create=(FEED,)))
    found = slot_of(alpha)
    assert (found.type, found.database, found.plugin, found.failover) == ("logical", "postgres", "test_decoding", False)
    _, failed = alpha.server.maintain_logical_slots(
        LogicalPlan(create=(replace(FEED, name="odd", plugin="odd"),)), lambda: False
    )
    assert len(failed) == 1 and "odd" in failed[0]


@pytest.mark.pg("< 16")
def test_a_slot_is_copied_with_a_restart_and_survives_a_failover(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    conf = conf_of(beta, alpha)
    with pytest.raises(ServerError, match="no logical slot can be copied"):
        beta.server.check_slot_copy(conf)
    keep(alpha, LogicalPlan(create=(FEED,)))
    assert beta.caught_up(alpha)
    beta.server.check_slot_copy(conf)
    beta.server.restart(conf, deadline=soon())
    assert slot_of(beta).restart_lsn == slot_of(alpha).restart_lsn
    alpha.sql("INSERT INTO public.t VALUES (1)")
    assert changes(alpha) == ["1"]
    follow(alpha, beta)
    alpha.sql("INSERT INTO public.t VALUES (2)")
    fail_over(alpha, beta)
    beta.sql("INSERT INTO public.t VALUES (3)")
    assert changes(beta) == ["2", "3"]


def session(one: Member) -> Connection:
    instance = Instance(one.section, "test", one.name, CLOCK, {}, options=pg_options.merge(one.section.local, DYNAMIC))
    return connection.local(instance, "test", soon())


@contextmanager
def overlapping(alpha: Member) -> Iterator[None]:
    """The slot `feed` restarts at a record that lists a running transaction. Row 2 is committed when the block ends."""
    keep(alpha, LogicalPlan(create=(FEED,)))
    with session(alpha) as short, session(alpha) as long:
        short.rows("BEGIN; INSERT INTO public.t VALUES (1)", None, soon())
        alpha.sql("CHECKPOINT")
        long.rows("BEGIN; INSERT INTO public.t VALUES (2)", None, soon())
        short.rows("COMMIT", None, soon())
        alpha.sql("CHECKPOINT")
        created = slot_of(alpha).restart_lsn
        assert changes(alpha) == ["1"] and changes(alpha) == [] and slot_of(alpha).restart_lsn != created
        yield
        long.rows("COMMIT", None, soon())


def snapshots(one: Member) -> list[Path]:
    return list((Path(one.section.data_dir) / "pg_logical" / "snapshots").iterdir())


@pytest.mark.pg("< 16")
def test_a_slot_that_is_copied_while_transactions_overlap_skips_none(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    with overlapping(alpha):
        assert beta.caught_up(alpha)
        beta.server.restart(conf_of(beta, alpha), deadline=soon())
    alpha.sql("INSERT INTO public.t VALUES (3)")
    fail_over(alpha, beta)
    beta.sql("INSERT INTO public.t VALUES (4)")
    assert changes(beta)[-3:] == ["2", "3", "4"]


@pytest.mark.pg("< 16")
@pytest.mark.parametrize(("moves", "copies"), [(1, ["feed"]), (99, [])])
def test_a_slot_whose_snapshot_is_removed_while_it_is_copied_is_read_again_or_left_for_later(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch, moves: int, copies: list[str]
) -> None:
    alpha, beta = pair
    read_slot_files = slot_copy.read_slot_files
    checkpoints = iter([3] * moves)

    def read_and_move_on(*arguments):
        slot_files = read_slot_files(*arguments)
        for _ in range(next(checkpoints, 0)):
            alpha.sql("CHECKPOINT")
            changes(alpha)
        return slot_files

    with overlapping(alpha):
        assert beta.caught_up(alpha)
    monkeypatch.setattr(slot_copy, "read_slot_files", read_and_move_on)
    beta.server.restart(conf_of(beta, alpha), deadline=soon())
    assert [slot.name for slot in beta.look().slots] == copies


@pytest.mark.pg(">= 15")
def test_a_slot_shows_whether_a_consumer_has_got_a_transaction(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    alpha.sql("INSERT INTO public.t VALUES (1)")
    assert not slot_of(alpha).has_sent
    assert changes(alpha) == ["1"] and slot_of(alpha).has_sent


@pytest.mark.pg("< 16")
def test_a_copy_without_its_snapshot_gets_it_from_the_leader_or_is_not_ready(pair: tuple[Member, Member]) -> None:
    """Earlier releases and Patroni copy the state file alone."""
    alpha, beta = pair
    ask = LogicalPlan(read_xmins=("feed",), leader=alpha.upstream())
    with overlapping(alpha):
        assert beta.caught_up(alpha)
        beta.server.restart(conf_of(beta, alpha), deadline=soon())
    (snapshot,) = snapshots(beta)
    snapshot.unlink()
    assert "feed" in dict(keep(beta, ask).xmins) and snapshots(beta) == [snapshot]

    snapshot.unlink()
    for _ in range(2):  # the leader's slot moves on, and a checkpoint removes the snapshot
        alpha.sql("CHECKPOINT")
        changes(alpha)
    found, failed = beta.server.maintain_logical_slots(ask, lambda: False)
    assert found.xmins == () and "lacks the snapshot" in failed[0]

    for _ in range(2):  # the copy writes a snapshot of its own, and then restarts there
        alpha.sql("CHECKPOINT")
        changes(alpha)
        follow(alpha, beta)
    assert "feed" in dict(keep(beta, ask).xmins)
    alpha.sql("INSERT INTO public.t VALUES (3)")
    fail_over(alpha, beta)
    assert changes(beta) == ["3"]


@pytest.mark.pg("< 16")
def test_the_leader_tells_how_far_back_its_catalogs_go(pair: tuple[Member, Member]) -> None:
    """A copy is good once the feedback of its standby has reached the leader's physical slot."""
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    assert beta.caught_up(alpha)
    beta.server.restart(conf_of(beta, alpha), deadline=soon())
    until, ask = soon(), LogicalPlan(read_xmins=("feed", "beta"), leader=alpha.upstream())
    while len(xmins := dict(keep(beta, ask).xmins)) < 2 and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.1))
    own = slot_of(beta).catalog_xmin
    assert own is not None and xmins["feed"] <= xmins["beta"] <= own


@pytest.mark.pg("< 16")
def test_a_slot_whose_wal_is_gone_is_beyond_use_and_is_not_copied(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    conf = conf_of(beta, alpha)
    assert beta.caught_up(alpha)
    beta.server.restart(conf, deadline=soon())
    before = slot_of(beta)
    alpha.sql("SELECT pg_switch_wal()")
    alpha.sql("INSERT INTO public.t VALUES (1)")
    assert beta.caught_up(alpha)
    wal = Path(beta.section.data_dir) / "pg_wal"
    assert before.restart_lsn is not None
    first = f"00000001{0:08X}{before.restart_lsn >> 24:08X}"
    for path in sorted(wal.iterdir()):
        if len(path.name) == 24 and path.name <= first:
            path.unlink()
    goal = alpha.look().lsn
    assert goal is not None
    found, failed = beta.server.maintain_logical_slots(LogicalPlan(advance=((FEED, goal),)), lambda: False)
    assert found.broken == (("feed", before.confirmed_flush_lsn),) and len(failed) == 1
    beta.sql("SELECT pg_drop_replication_slot('feed')")
    with pytest.raises(ServerError, match="no logical slot can be copied"):
        beta.server.check_slot_copy(conf)


@pytest.mark.pg(">= 16")
def test_a_standby_makes_a_slot_of_its_own_without_a_restart(pair: tuple[Member, Member]) -> None:
    """At once: the primary is asked to say which transactions run."""
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    assert beta.caught_up(alpha)
    before = beta.look().postmaster
    ((writer,),) = alpha.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")
    os.kill(writer, signal.SIGSTOP)  # it would say so unasked, every 15 s
    try:
        keep(beta, LogicalPlan(create=(FEED,), leader=alpha.upstream()))
    finally:
        os.kill(writer, signal.SIGCONT)
    assert beta.look().postmaster == before
    alpha.sql("INSERT INTO public.t VALUES (1)")
    assert changes(alpha) == ["1"]
    follow(alpha, beta)
    alpha.sql("INSERT INTO public.t VALUES (2)")
    fail_over(alpha, beta)
    beta.sql("INSERT INTO public.t VALUES (3)")
    assert changes(beta) == ["2", "3"]


@pytest.mark.pg(">= 17")
def test_postgresql_keeps_a_failover_slot_and_no_consumer_is_ahead_of_a_standby(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    assert not slot_of(alpha).failover
    keep(alpha, LogicalPlan(make_failover=("feed",)))
    assert slot_of(alpha).failover
    alpha.server.write_conf(conf_of(alpha, confirm_slots=("beta",)), reload=True)
    beta.server.write_conf(conf_of(beta, alpha, sync_slots=True), reload=True)
    until = soon()
    while not (any(slot.synced and not slot.temporary for slot in beta.look().slots)) and CLOCK.now() < until:
        alpha.sql("INSERT INTO public.t VALUES (0)")
        alpha.sql("SELECT pg_log_standby_snapshot()")
        changes(alpha)
        CLOCK.sleep(Seconds(0.2))
    assert slot_of(beta).synced and alpha.sql("SHOW synchronized_standby_slots") == [("beta",)]
    alpha.sql("INSERT INTO public.t VALUES (2)")
    fail_over(alpha, beta)
    beta.sql("INSERT INTO public.t VALUES (3)")
    assert changes(beta)[-2:] == ["2", "3"]


def test_a_promotion_stops_the_streams_that_may_have_a_gap(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    for name, level in ("hasty", "off"), ("patient", "on"), ("spared", "off"):
        options = f"connect = false, synchronous_commit = '{level}'"
        alpha.sql(f"CREATE SUBSCRIPTION {name} CONNECTION 'host=/nowhere' PUBLICATION p WITH ({options})")
        alpha.sql(f"ALTER SUBSCRIPTION {name} ENABLE")
    assert beta.caught_up(alpha) and not beta.server.ends_with_shutdown(beta.look().lsn)
    alpha.sql("SELECT pg_switch_wal()")
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert beta.server.ends_with_shutdown(beta.look().lsn) and beta.look().may_subscribe
    with pytest.raises(ServerError, match="refused"):
        beta.server.promote(stop_streams=StreamsToStop(("other",)), deadline=soon(), point_of_no_return=lambda: False)
    streams = StreamsToStop(("feed",), Subscriptions.ASYNCHRONOUS, spared=("spared",))
    beta.server.promote(stop_streams=streams, deadline=soon(), point_of_no_return=lambda: True)
    assert [(slot.name, slot.type, slot.restart_lsn) for slot in beta.look().slots] == [("feed", "physical", None)]
    assert beta.sql("SELECT subname FROM pg_subscription WHERE NOT subenabled") == [("hasty",)]

    def reported() -> int:
        with connection.local(beta.server.configured(), "test", soon()) as conn:
            return sum(worker.is_stopped for worker in observations.subscription_workers(conn, soon()).values())

    assert reported() == 1
    beta.sql("ALTER SUBSCRIPTION hasty ENABLE; ALTER SUBSCRIPTION hasty DISABLE")
    assert reported() == 0


def test_a_saved_slot_continues_in_its_database_where_its_consumer_stood(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair  # as a former primary, it has a slot of its own on every version
    feed = replace(FEED, database="template1")

    def in_database(sql: str) -> list[tuple[object, ...]]:
        with connection.local(alpha.server.configured(), "test", soon(), database="template1") as conn:
            return conn.rows(sql, None, soon())

    in_database("CREATE TABLE public.t (n int)")
    keep(alpha, LogicalPlan(create=(feed,)))
    in_database("INSERT INTO public.t VALUES (1)")
    alpha.server.stop(StopMode.IMMEDIATE, deadline=soon())
    copy = saved_slots.name("feed", *alpha.look().wal_end)
    alpha.server.start(replace(conf_of(alpha), standby=True), deadline=soon())
    streams = StreamsToStop(("feed",), saved=("feed",), timeline=1)
    alpha.server.promote(stop_streams=streams, deadline=soon(), point_of_no_return=lambda: True)
    assert (slot_of(alpha).type, slot_of(alpha, copy).type) == ("physical", "logical")
    in_database("INSERT INTO public.t VALUES (2)")
    for _ in range(2):
        alpha.server.change_slots(SlotPlan(resume=((feed, copy),)))
    assert [slot.name for slot in alpha.look().slots if slot.plugin] == ["feed"]
    rows = in_database("SELECT data FROM pg_logical_slot_get_changes('feed', NULL, NULL) WHERE data ~ '^table'")
    assert [str(text)[-1] for (text,) in rows] == ["1", "2"]


def test_a_subscription_that_already_runs_is_stopped_once_the_server_gives_a_session(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    alpha, beta = pair
    alpha.sql("CREATE ROLE reader LOGIN REPLICATION PASSWORD 'reader'")
    publisher = f"host=127.0.0.1 port={alpha.look().port} dbname=postgres user=reader password=reader"
    alpha.sql("CREATE PUBLICATION p FOR TABLE public.t")
    alpha.sql(f"CREATE SUBSCRIPTION s CONNECTION '{publisher}' PUBLICATION p WITH (connect = false)")
    alpha.sql("INSERT INTO pg_subscription_rel SELECT oid, 'public.t'::regclass, 'r', '0/1' FROM pg_subscription")
    alpha.sql("ALTER SUBSCRIPTION s ENABLE")
    assert beta.caught_up(alpha)

    def refuse(*_: object) -> Connection:
        raise ServerError("too many clients")

    with monkeypatch.context() as patched:
        patched.setattr(gaps, "_connect", refuse)
        streams = StreamsToStop(subscriptions=Subscriptions.ALL)
        beta.server.promote(stop_streams=streams, deadline=soon(), point_of_no_return=lambda: True)
        alpha.sql("ALTER SUBSCRIPTION s DISABLE")
        alpha.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
        streaming = "SELECT 1 FROM pg_stat_subscription WHERE received_lsn IS NOT NULL"
        wait_for(lambda: bool(beta.sql(streaming)), what="the worker to stream")
    with connection.local(beta.server.configured(), "test", soon()) as holder:
        holder.rows("BEGIN; LOCK public.t", None, soon())
        alpha.sql("INSERT INTO public.t VALUES (1)")
        wait_for(lambda: bool(beta.sql("SELECT 1 FROM pg_locks WHERE NOT granted")), what="the worker to apply the row")
        beta.look()
        assert beta.sql("SELECT subenabled FROM pg_subscription") == [(False,)]
        wait_for(lambda: not beta.sql(streaming), what="the worker to stop")
    assert beta.sql("SELECT n FROM public.t") == []


def test_what_a_killed_copy_left_is_swept_away(pair: tuple[Member, Member]) -> None:
    """A directory NAME.tmp is no slot to a server that starts."""
    _, beta = pair
    beta.server.stop(StopMode.FAST, deadline=soon())
    part = Path(beta.section.data_dir) / "pg_replslot" / "feed.tmp"
    part.mkdir(mode=0o700)
    (part / "state").write_bytes(b"half")
    beta.server.start(replace(conf_of(beta), standby=True), deadline=soon())
    assert not part.exists() and [slot.name for slot in beta.look().slots] == []


def test_a_slot_far_behind_gets_there_in_steps(pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch) -> None:
    """A step that is cut off has moved nothing, so no step may be long; told to stop, it stops between two."""
    alpha, _ = pair
    keep(alpha, LogicalPlan(create=(FEED,)))
    begin = slot_of(alpha).confirmed_flush_lsn
    alpha.sql("INSERT INTO public.t SELECT generate_series(1, 20000)")
    goal = alpha.look().lsn
    assert begin is not None and goal is not None
    monkeypatch.setattr(logical_slots, "_ADVANCE_STEP_BYTES", 256 * 1024)
    asked = iter((False, False, False))
    alpha.server.maintain_logical_slots(LogicalPlan(advance=((FEED, goal),)), lambda: next(asked, True))
    assert begin < (slot_of(alpha).confirmed_flush_lsn or 0) < goal
    keep(alpha, LogicalPlan(advance=((FEED, goal),)))
    assert (slot_of(alpha).confirmed_flush_lsn or 0) >= goal


def test_when_all_slots_are_in_use_it_is_said_what_to_do(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair
    names = tuple(WantedSlot(f"s{number}") for number in range(12))
    with pytest.raises(ServerError) as caught:
        alpha.server.change_slots(SlotPlan(create=names))
    assert "raise max_replication_slots" in caught.value.detail
    assert len(alpha.look().slots) == 10
    _, failed = alpha.server.maintain_logical_slots(LogicalPlan(create=(FEED,)), lambda: False)
    assert len(failed) == 1 and "raise max_replication_slots" in failed[0]


@pytest.mark.pg(">= 17")
def test_the_leader_tells_of_which_kind_its_slots_are(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(FEED, replace(FEED, name="other", failover=True))))
    found = keep(beta, LogicalPlan(check_failover=("feed", "other", "none"), leader=alpha.upstream()))
    assert (found.failover, found.not_failover) == (("other",), ("feed",))


@pytest.mark.pg(">= 17")
def test_a_standbys_own_slot_gives_way_to_a_synchronized_one_while_the_consumer_is_stopped(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Dropped and left to PostgreSQL, it would stay temporary until the consumer passes the standby's newest xid."""
    alpha, beta = pair
    keep(alpha, LogicalPlan(create=(replace(FEED, failover=True),)))
    assert beta.caught_up(alpha)
    keep(beta, LogicalPlan(create=(FEED,), leader=alpha.upstream()))
    beta.server.write_conf(conf_of(beta, alpha, sync_slots=True), reload=True)
    plan = LogicalPlan(leader=alpha.upstream(), make_synced=("feed",))
    keep(beta, plan)
    assert not slot_of(beta).synced, "the leader's slot is behind"

    for _ in range(3):
        alpha.sql("INSERT INTO public.t VALUES (1)")
        alpha.sql("SELECT pg_log_standby_snapshot()")
        changes(alpha)
    alpha.sql("INSERT INTO public.t VALUES (2)")
    alpha.sql("INSERT INTO public.t VALUES (3)")
    assert beta.caught_up(alpha)
    own = slot_of(beta)
    with monkeypatch.context() as patched:
        patched.setattr(synced_slots, "_SYNC", "SELECT 1/0")
        patched.setattr(synced_slots, "_SYNC_WORKER_TIMEOUT_S", 0.0)
        _, failed = beta.server.maintain_logical_slots(plan, lambda: False)
    assert failed or slot_of(beta).synced, "only the server's own worker may have been quicker"
    assert slot_of(beta).synced or slot_of(beta) == own

    keep(beta, plan)
    assert slot_of(beta).synced and not slot_of(beta).temporary
    fail_over(alpha, beta)
    assert changes(beta)[-2:] == ["2", "3"]


@pytest.mark.pg(">= 17")
def test_a_standby_survives_a_logical_slot_that_is_declared_before_its_wal_level(tmp_path: Path, pg_bindir: Path) -> None:
    """Before 17.6 the postmaster exits if it is to synchronize slots with a lower wal_level."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        alpha.bootstrap()
        too_low = replace(beta.standby_conf(alpha), sync_slots=True)
        raised = replace(too_low, postgresql=LOGICAL, hot_standby_feedback=True)
        beta.server.clone(alpha.upstream(beta), too_low)
        beta.server.start(too_low, deadline=soon())
        beta.server.write_conf(raised, reload=True)
        wait_for(lambda: beta.sql("SHOW hot_standby_feedback") == [("on",)], what="the reload")
        assert beta.sql("SHOW sync_replication_slots") == [("off" if beta.look().version < 180000 else "on",)]
        beta.server.restart(raised, deadline=soon())
        assert beta.sql("SHOW sync_replication_slots") == [("on",)]
