"""What one real PostgreSQL server does as `Server` runs it: a whole life, and what goes wrong in it."""

import os
import signal
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.config.sections import BootstrapSection, Credentials
from pgctl.model.members.member import PendingParameter
from pgctl.model.server import agent_files
from pgctl.model.server.server_config import Replacement, SlotPlan, StopMode, WantedSlot
from pgctl.model.server.server_state import ABSENT_STANDBY, ControlData, Phase, PredecessorState
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import kept_files
from pgctl.postgresql.config import settings_copy
from pgctl.postgresql.messages import complaints, tail
from pgctl.postgresql.operations import remove_data, staging
from pgctl.postgresql.process import controldata, os_processes, postmasters
from pgctl.postgresql.sql import queries
from pgctl.postgresql.version import DECODING_ON_DEMAND
from pgctl.postgresql.wal import archive_backlog, timeline_history
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, PASSWORDS, Member, archiving_to, member, soon, stop_fast
from tests.contract.services import PATIENCE, wait_for
from tests.permissions import FOR_PRESENT_DATA

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

SOON = Seconds(PATIENCE)


@pytest.fixture
def pair(tmp_path: Path, pg_bindir: Path) -> Iterator[tuple[Member, Member]]:
    """A primary, and a standby that streams from it through its slot."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta-1", pg_bindir) as beta:
        alpha.bootstrap()
        settings_copy.write(Path(alpha.section.data_dir), {"pause": True})
        kept_files.write(Path(alpha.section.data_dir), agent_files.KEEP_DIVERGED)
        beta.clone_of(alpha)
        kept_files.remove(Path(alpha.section.data_dir), agent_files.KEEP_DIVERGED)
        yield alpha, beta


@pytest.fixture
def empty(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one


@pytest.fixture
def alpha(empty: Member) -> Member:
    return empty.bootstrap()


def rows_match(one: Member, other: Member, query: str) -> bool:
    return one.sql(query) == other.sql(query)


def test_a_new_cluster(empty: Member) -> None:
    alpha = empty.bootstrap(own_initdb=True)
    state = alpha.look()
    assert state.phase is Phase.PRIMARY
    assert (state.timeline, state.checkpoint_timeline, state.can_rewind, state.problem) == (1, 1, True, "")
    assert state.system_identifier is not None and len(state.system_identifier) >= 10
    assert state.postmaster is not None and state.postmaster.start_time is not None
    roles = alpha.sql("SELECT rolname, rolreplication FROM pg_roles WHERE rolname LIKE 're%' ORDER BY 1")
    assert roles == [("replicator", True), ("rewinder", False)]
    assert alpha.sql("SHOW max_connections") == [("50",)]
    assert alpha.sql("SHOW cluster_name") == [("test",)]


def test_positions_without_a_look(pair: tuple[Member, Member]) -> None:
    """What a look finds is brought up to date by them, on either side."""
    alpha, beta = pair
    before = alpha.look(), beta.look()
    alpha.sql("CREATE TABLE public.written AS SELECT generate_series(1, 10000)")
    assert beta.caught_up(alpha)
    for one, state in zip(pair, before, strict=True):
        now = state.with_positions(one.server.positions(SOON))
        assert state.lsn is not None and now.lsn is not None and now.lsn > state.lsn + 100_000
        assert (now.replay_lsn is None) is (one is alpha)


def test_whoever_asks_for_positions_shares_the_cycles_session(alpha: Member) -> None:
    """Answers do not get mixed up, and no look fails for it."""
    assert alpha.look().lsn is not None
    with ThreadPoolExecutor(8) as readers:
        asked = [readers.submit(alpha.server.positions, SOON) for _ in range(100)]
        states = [alpha.look() for _ in range(30)]
    assert {(state.phase, state.problem) for state in states} == {(Phase.PRIMARY, "")}
    assert {each.result().phase for each in asked} == {Phase.PRIMARY}


def test_no_secret_leaks(pair: tuple[Member, Member]) -> None:
    """Not in a configuration file, not in the server's log, not on the command line, not in what one look finds."""
    for one in pair:
        data = Path(one.section.data_dir)
        state = one.look()
        assert state.postmaster is not None
        command_line = Path(f"/proc/{state.postmaster.pid}/cmdline").read_bytes().decode()
        environment = Path(f"/proc/{state.postmaster.pid}/environ").read_bytes().decode()
        places = [data / "postgresql.conf", data / "pg_hba.conf", data / "log" / "server.log"]
        texts = [path.read_text() for path in places] + [command_line, environment, repr(state), *one.progress]
        for secret in (*PASSWORDS.values(), "PATRONI_SECRET"):
            assert not [text for text in texts if secret in text]
    passfile = Path(pair[1].section.pgpass)
    assert passfile.stat().st_mode & 0o777 == 0o600
    assert sorted(path.name for path in passfile.parent.iterdir()) == ["data", "pgpass", "sockets"]


def test_a_standby_streams_through_its_slot(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS n")
    assert beta.caught_up(alpha)
    state, above = beta.look(), alpha.look()
    assert (state.phase, state.replication_state, state.timeline) == (Phase.STANDBY, "streaming", 1)
    assert state.upstream_lsn
    assert [(sender.application_name, sender.state) for sender in above.senders] == [("beta-1", "streaming")]
    assert [(slot.name, slot.active) for slot in above.slots] == [("beta_1", True)]
    assert rows_match(alpha, beta, "SELECT sum(n) FROM public.t")


def test_probes_keep_one_connection(alpha: Member) -> None:
    alpha.look()
    query = "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgctl heartbeat'"
    (first,) = alpha.sql(query)
    for _ in range(20):
        alpha.look()
    assert alpha.sql(query) == [first]


def test_a_probe_of_the_replication_renews_only_that_until_something_else_happens(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair

    def probe(last):
        """No whole reading has this mark."""
        return alpha.server.probe_replication(replace(last, archive_hole="kept"), Seconds(PATIENCE))

    before = alpha.look()
    alpha.sql("CREATE TABLE public.written ()")
    stop_fast(beta)
    wait_for(lambda: not probe(before).senders, what="the walsender to end")
    renewed = probe(before)
    assert before.senders and renewed.lsn > before.lsn and renewed.archive_hole == "kept"

    alpha.sql("ALTER ROLE rewinder SET synchronous_commit = off")
    whole = probe(renewed)
    assert (whole.local_commits, whole.archive_hole) == ("the role rewinder", "")
    alpha.server.write_conf(alpha.primary_conf(sync_names="beta"), reload=True)
    wait_for(lambda: probe(whole).sync_names == "beta", what="the new names")
    stop_fast(alpha)
    assert alpha.look().phase is Phase.DOWN and probe(whole).phase is Phase.DOWN


def test_the_log_in_the_data_directory_stays_within_its_bound(alpha):
    """The server goes on writing to it, and what it said last can still be read."""
    log = Path(alpha.section.data_dir) / "log" / "server.log"
    with log.open("a") as file:
        file.writelines(f"line {number:59}\n" for number in range(tail.LARGEST // 64))
    tail.Tail().read_and_truncate(alpha.server.instance)
    assert log.stat().st_size < 65536
    assert log.with_name("server.log.old").stat().st_size <= tail.LARGEST + 65536
    alpha.sql("DO $$ BEGIN RAISE LOG 'still here'; END $$")
    assert log.read_bytes().count(b"still here") >= 1 and b"\0" not in log.read_bytes()


def test_a_server_of_another_cluster_tells_nothing_of_ours_and_is_not_copied(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        alpha.bootstrap()
        beta.bootstrap(own_initdb=True)
        with pytest.raises(ServerError, match="has the data of another cluster"):
            alpha.server.upstream_history(beta.upstream(), SOON)
        with pytest.raises(NotBegun, match="cannot be cloned from now"):
            alpha.server.check_source(beta.upstream(), alpha.standby_conf(beta))
        stop_fast(beta)


def test_a_standby_reads_which_standbys_its_primary_waits_for(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    assert beta.server.sync_names_of(alpha.upstream(), SOON) == ""
    alpha.server.write_conf(replace(alpha.primary_conf(), sync_names='"beta"'), reload=True)
    wait_for(lambda: beta.server.sync_names_of(alpha.upstream(), SOON) == '"beta"', what="the new names")


def test_a_standby_finds_out_whether_its_former_primary_can_commit(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    identifier = alpha.look().system_identifier

    def state_of_alpha():
        return beta.server.state_of(alpha.upstream(), identifier, beta.look().lsn, SOON)

    assert state_of_alpha() is PredecessorState.PRIMARY
    assert beta.caught_up(alpha) and beta.server.state_of(None, identifier, None, SOON) is PredecessorState.PRIMARY
    assert alpha.server.state_of(beta.upstream(), identifier, None, SOON) is PredecessorState.STANDBY
    assert beta.server.state_of(alpha.upstream(), "1", None, SOON) is None

    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    assert beta.caught_up(alpha)
    alpha.server.stop(StopMode.IMMEDIATE, deadline=soon())
    assert state_of_alpha() is PredecessorState.REFUSING

    alpha.server.start(alpha.primary_conf(), deadline=soon())
    alpha.sql("INSERT INTO public.t VALUES (2)")
    assert beta.caught_up(alpha)
    stop_fast(alpha)
    assert state_of_alpha() is PredecessorState.SHUT_DOWN


def test_a_planned_change_and_the_way_back(pair: tuple[Member, Member]) -> None:
    """The old primary, stopped cleanly, needs no rewind and follows the new one's timeline."""
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    assert beta.caught_up(alpha)
    seen: list[ControlData] = []
    control = alpha.server.stop(StopMode.FAST, deadline=soon(), on_safe=seen.append)
    assert control is not None and control.cleanly_stopped
    assert alpha.look().phase is Phase.DOWN
    assert beta.server.promote(deadline=soon(), point_of_no_return=lambda: True) == 2
    assert beta.look().phase is Phase.PRIMARY
    history = beta.server.timeline_history(2)
    assert history is not None and history == alpha.server.upstream_history(beta.upstream(), SOON)
    assert timelines.can_follow(history, 1, type(control.checkpoint_lsn)(control.checkpoint_lsn + 1))
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    beta.sql("INSERT INTO public.t VALUES (2)")
    assert alpha.caught_up(beta)
    assert rows_match(alpha, beta, "SELECT sum(n) FROM public.t")


def test_a_standby_whose_primary_has_raised_a_setting(pair):
    """Its replay stands still, or it stops (PostgreSQL 13); a start gives it what it needs, whatever its files say."""
    alpha, beta = pair
    raised = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "max_connections": 80}}
    alpha.server.restart(alpha.primary_conf(postgresql=raised), deadline=soon())
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")

    def stands_still():
        state = beta.look()
        waits = [(each.name, each.old, each.new) for each in state.pending_restart]
        return state.phase is Phase.DOWN or (state.replay_paused and waits == [("max_connections", "50", "80")])

    until = soon()
    while not stands_still() and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.05))
    assert stands_still()
    beta.server.restart(beta.standby_conf(alpha), deadline=soon())
    assert beta.caught_up(alpha)
    assert beta.sql("SHOW max_connections") == [("80",)]
    wait_for(lambda: beta.look().pending_restart, what="its own, lower value to be pending")
    assert beta.look().pending_restart == (PendingParameter("max_connections", "80", "50", waits=True),)

    alpha.server.restart(alpha.primary_conf(), deadline=soon())
    lowered = (PendingParameter("max_connections", "80", "50"),)
    wait_for(lambda: beta.look().pending_restart == lowered, what="the change to be replayed")
    beta.server.restart(beta.standby_conf(alpha), deadline=soon())
    assert beta.sql("SHOW max_connections") == [("50",)] and beta.look().pending_restart == ()


def test_a_crashed_primary_rewinds_and_rejoins(pair: tuple[Member, Member]) -> None:
    """Neither a clone nor a rewind takes the source's copy of the settings along, or a mark that binds only the source."""
    alpha, beta = pair
    assert alpha.look().kept_settings and beta.look().kept_settings is None
    assert not kept_files.exists(Path(beta.section.data_dir), agent_files.KEEP_DIVERGED)
    settings_copy.write(Path(beta.section.data_dir), {"pause": True})
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    assert beta.caught_up(alpha)
    stop_fast(beta)
    alpha.sql("INSERT INTO public.t SELECT generate_series(10, 5000)")
    alpha.server.kill()
    with (Path(alpha.section.data_dir) / "postgresql.conf").open("a") as file:
        file.write("wrok_mem = 1\n")  # as an agent left it that did not ask
    assert alpha.look().control is not None
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert beta.server.promote(deadline=soon(), point_of_no_return=lambda: True) == 2
    beta.sql("INSERT INTO public.t VALUES (2)")
    lost = alpha.server.own_wal(beta.upstream(), SOON)
    assert lost is not None and lost.size > 200_000 and lost.commits in (1, 2)  # autovacuum may have had one
    assert beta.server.own_wal(beta.upstream(), SOON) is None
    beta.server.keep_data()
    alpha.server.rewind(beta.upstream(), alpha.standby_conf(beta))
    assert alpha.look().standby_signal and alpha.look().kept_settings is None
    assert alpha.look().can_rewind and not beta.look().can_rewind
    log = Path(alpha.section.data_dir) / "log" / "server.log"
    assert str(alpha.section.port) in log.read_text() and str(beta.section.port) not in log.read_text()
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.caught_up(beta)
    assert alpha.look_until(Phase.STANDBY).timeline == 2
    assert alpha.sql("SELECT sum(n) FROM public.t") == [(3,)]


def test_a_rewind_from_an_idle_primary_at_the_start_of_a_segment(pair: tuple[Member, Member]) -> None:
    """The rewound server is consistent only behind the segment's header, where no record is yet."""
    alpha, beta = pair
    assert beta.server.promote(deadline=soon(), point_of_no_return=lambda: True) == 2
    alpha.sql("CREATE TABLE public.t ()")
    stop_fast(alpha)
    beta.sql("CHECKPOINT")
    alpha.server.own_wal(beta.upstream(), Seconds(20.0))  # a first session of the rewind role may prune catalogs
    beta.sql("SELECT pg_switch_wal()")
    alpha.server.rewind(beta.upstream(), alpha.standby_conf(beta))
    needed = alpha.look().control.minimum_recovery_lsn
    assert beta.sql(f"SELECT pg_current_wal_insert_lsn() - '0/0' > {needed}") == [(True,)]
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.look_until(Phase.STANDBY).timeline == 2


def test_a_timeline_that_another_member_claimed_is_passed_over(pair: tuple[Member, Member]) -> None:
    """beta opens timeline 2 and dies; alpha, which never heard of it, opens 3, and beta finds back to it."""
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    assert beta.caught_up(alpha)
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert beta.server.promote(timeline=2, deadline=soon(), point_of_no_return=lambda: True) == 2
    beta.sql("INSERT INTO public.t VALUES (20)")
    beta.server.kill()
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.server.promote(timeline=3, deadline=soon(), point_of_no_return=lambda: True) == 3
    alpha.sql("INSERT INTO public.t VALUES (3)")
    own = alpha.server.timeline_history(3)
    assert own is not None and [switch.timeline for switch in own.switches] == [1]
    assert beta.look().control is not None
    beta.server.rewind(alpha.upstream(), beta.standby_conf(alpha))
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert beta.caught_up(alpha)
    assert beta.look_until(Phase.STANDBY).timeline == 3
    assert beta.sql("SELECT sum(n) FROM public.t") == [(4,)]


def test_a_standby_follows_over_a_timeline_that_was_passed_over(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert beta.server.promote(timeline=4, deadline=soon(), point_of_no_return=lambda: True) == 4
    beta.sql("INSERT INTO public.t VALUES (2)")
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.caught_up(beta)
    assert alpha.look_until(Phase.STANDBY).timeline == 4
    assert rows_match(alpha, beta, "SELECT sum(n) FROM public.t")


@pytest.mark.parametrize("there", [False, True])
def test_a_timeline_that_is_passed_over_is_archived_where_it_is_missing(
    pair: tuple[Member, Member], tmp_path: Path, there: bool
) -> None:
    """Who follows by the archive alone must find every number; a real file that is there must not meet ours."""
    alpha, beta = pair
    settings = {"archive_mode": "on", "archive_command": archiving_to(tmp_path)}
    dynamic = {
        **beta.standby_conf(alpha).postgresql,
        "parameters": settings,
        "recovery_conf": {"restore_command": f"cp {tmp_path}/%f %p"},
    }
    beta.server.restart(replace(beta.standby_conf(alpha), postgresql=dynamic), deadline=soon())
    alpha.server.stop(StopMode.FAST, deadline=soon())
    if there:
        (tmp_path / "00000002.history").write_text("# real\n")
    assert beta.server.promote(timeline=3, deadline=soon(), point_of_no_return=lambda: True) == 3
    until = soon()
    while not (tmp_path / "00000003.history").exists() and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.1))
    assert (tmp_path / "00000003.history").exists()
    assert (tmp_path / "00000002.history").read_text() == ("# real\n" if there else timeline_history.PLACEHOLDER_TEXT)


def test_the_first_checkpoint_removes_no_inherited_wal_however_late_the_agent_is(pair, monkeypatch):
    alpha, beta = pair
    parameters = {"archive_mode": "on", "archive_command": "false", "wal_keep_size": "16MB"}
    conf = beta.standby_conf(alpha)
    beta.server.restart(replace(conf, postgresql={**conf.postgresql, "parameters": parameters}), deadline=soon())
    alpha.sql("CREATE TABLE public.t (n int)")
    inherited = set()
    for _ in range(4):
        inherited.add(alpha.sql("SELECT pg_walfile_name(pg_switch_wal())")[0][0])
        alpha.sql("INSERT INTO public.t VALUES (1)")
    assert beta.caught_up(alpha)
    monkeypatch.setattr(archive_backlog, "hold", lambda *_: None)  # the agent ends as soon as the server is promoted
    beta.server.promote(lsn=beta.look().lsn, deadline=soon(), point_of_no_return=lambda: True)
    beta.sql("CHECKPOINT")
    data = Path(beta.section.data_dir)
    assert inherited <= set(os.listdir(data / "pg_wal"))
    backlog = archive_backlog.read(data)
    assert (backlog.timeline, set(backlog.held[-4:])) == (2, inherited)


def test_a_timeline_that_turns_out_to_be_real_is_followed(pair: tuple[Member, Member]) -> None:
    """beta was to pass timeline 2 over, and was not promoted; then alpha leads on it."""
    alpha, beta = pair
    assert beta.caught_up(alpha)
    stop_fast(beta)
    left = Path(beta.section.data_dir) / "pg_wal" / "00000002.history"
    left.write_text(timeline_history.PLACEHOLDER_TEXT)
    alpha.server.stop(StopMode.FAST, deadline=soon())
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.server.promote(timeline=2, deadline=soon(), point_of_no_return=lambda: True) == 2
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert beta.caught_up(alpha)
    assert beta.look_until(Phase.STANDBY).timeline == 2
    assert left.read_text() != timeline_history.PLACEHOLDER_TEXT


def test_the_first_checkpoint_after_promotion_hurries_on_request(pair: tuple[Member, Member]) -> None:
    """PostgreSQL itself would take up to 4.5 minutes for it, and whoever is to be rewound would wait."""
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t AS SELECT n, repeat('x', 500) FROM generate_series(1, 60000) n")
    assert beta.caught_up(alpha)
    alpha.server.kill()
    beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
    assert beta.look().checkpoint_timeline == 1  # a rule chooses the moment
    beta.server.request_checkpoint(Seconds(60))
    until = soon()
    while beta.look().checkpoint_timeline != 2 and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    assert beta.look().checkpoint_timeline == 2


@pytest.mark.pg(">= 17")
def test_failover_slots_are_synchronized_and_survive_a_promotion(pair: tuple[Member, Member]) -> None:
    """PostgreSQL's own way for logical slots: it asks for dbname in primary_conninfo, and our slots are left to it."""
    alpha, beta = pair
    wanted = {"max_connections": 50, "wal_level": "logical", "sync_replication_slots": True}
    dynamic = {**DYNAMIC, "parameters": wanted}
    for one, conf in ((alpha, alpha.primary_conf()), (beta, beta.standby_conf(alpha))):
        one.server.restart(replace(conf, postgresql=dynamic, hot_standby_feedback=True), deadline=soon())
    alpha.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput', false, false, true)")
    until = soon()
    while not (found := [slot for slot in beta.look().slots if slot.synced and not slot.temporary]) and CLOCK.now() < until:
        alpha.sql("SELECT pg_log_standby_snapshot()")
        CLOCK.sleep(Seconds(0.1))
    assert [(slot.name, slot.type, slot.failover) for slot in found] == [("feed", "logical", True)]
    alpha.server.kill()
    beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
    assert [slot.name for slot in beta.look().slots if slot.failover] == ["feed"]
    assert beta.sql("SELECT slot_name FROM pg_replication_slot_advance('feed', pg_current_wal_lsn())") == [("feed",)]


def test_a_killed_postmaster_is_seen_and_starts_again(alpha: Member) -> None:
    """The pidfd tells at once; backends that outlive the postmaster do not keep the new one from starting."""
    state, fd = alpha.look(), alpha.server.postmaster_fd()
    assert fd is not None and state.postmaster is not None
    assert alpha.server.postmaster_fd() == fd
    os.kill(state.postmaster.pid, signal.SIGKILL)
    down = alpha.look_until(Phase.DOWN)
    assert down.control is not None and down.control.state == "in production"
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert alpha.look().phase is Phase.PRIMARY
    assert alpha.server.postmaster_fd() is not None


def test_a_single_user_server_that_was_killed_is_not_in_the_way(alpha: Member) -> None:
    """Its pid is another program's by now."""
    stop_fast(alpha)
    with subprocess.Popen(["sleep", "60"]) as other:
        lock = Path(alpha.section.data_dir, "postmaster.pid")
        lock.write_text(f"-{other.pid}\n{alpha.section.data_dir}\n1\n{alpha.section.port}\n\n")
        alpha.server.start(alpha.primary_conf(), deadline=soon())
        other.kill()
    assert alpha.look().phase is Phase.PRIMARY


def test_a_frozen_server_hangs_and_the_look_does_not(alpha: Member) -> None:
    state = alpha.look()
    assert state.postmaster is not None
    os.kill(state.postmaster.pid, signal.SIGSTOP)
    family = (*os_processes.children(state.postmaster.pid), state.postmaster.pid)  # a child that ends stays as a zombie
    for pid in family:
        os.kill(pid, signal.SIGSTOP)
    hung = alpha.server.probe(Seconds(0.5))
    again = alpha.server.probe(Seconds(0.5))
    assert (hung.phase, again.phase) == (Phase.HUNG, Phase.HUNG)
    assert "no answer" in hung.problem
    for pid in family:
        os.kill(pid, signal.SIGCONT)
    assert alpha.look_until(Phase.PRIMARY).phase is Phase.PRIMARY


def test_a_frozen_postmaster_counts_as_closed_only_when_it_acts_on_the_signal(alpha: Member) -> None:
    """Its sessions commit until then, so the write downtime has not begun."""
    pid, seen = alpha.look().postmaster.pid, []
    os.kill(pid, signal.SIGSTOP)

    def thaw() -> None:
        if "thawed" not in seen:
            seen.append("thawed")
            os.kill(pid, signal.SIGCONT)

    alpha.server.stop(StopMode.FAST, deadline=None, on_closed=lambda: seen.append("closed"), meanwhile=thaw)
    assert seen == ["thawed", "closed"]


def test_a_stop_escalates_when_its_time_is_over(alpha: Member) -> None:
    """A smart stop waits for sessions for ever, unless it is given a deadline."""
    alpha.look()
    begun = CLOCK.now()
    control = alpha.server.stop(StopMode.SMART, deadline=soon(0.5))
    assert CLOCK.now() - begun > 0.4
    assert control is not None and control.state == "in production"
    assert alpha.look().phase is Phase.DOWN


def test_a_stop_that_drains_lets_a_login_finish(alpha: Member, monkeypatch) -> None:
    """libpq would not try its next host. This client sends its startup packet only when the shutdown has begun."""
    monkeypatch.setattr(postmasters, "_LOGIN_WITHIN", PATIENCE)
    postmaster, pid_file = alpha.look().postmaster, Path(alpha.section.data_dir, "postmaster.pid")
    with socket.create_connection(("127.0.0.1", alpha.section.port), PATIENCE) as client, ThreadPoolExecutor() as pool:
        client.sendall(struct.pack("!ii", 8, 80877103))  # SSLRequest
        assert client.recv(1) == b"N"
        stopped = pool.submit(alpha.server.stop, StopMode.IMMEDIATE, deadline=soon(), drain=True)
        wait_for(lambda: not postmasters.accepts_connections(pid_file, postmaster), what="the shutdown")
        startup = struct.pack("!i", 196608) + b"user\0postgres\0\0"
        client.sendall(struct.pack("!i", len(startup) + 4) + startup)
        assert client.recv(1) == b"R"  # it is asked for its password
        client.close()
        alpha.look()  # as the next cycle, which closes the agent's session
        stopped.result()
    assert alpha.look().phase is Phase.DOWN


@pytest.mark.parametrize("is_seen_at_first", [True, False])
def test_a_server_that_recovers_from_the_crash_of_a_child_can_be_stopped(
    alpha: Member, monkeypatch, is_seen_at_first
) -> None:
    """PostgreSQL 15 would wait to the deadline: here its recovery, not a short one, is held until the stop has begun."""
    if not is_seen_at_first:
        monkeypatch.setattr("pgctl.postgresql.process.postmasters._has_startup_process", lambda *_: False)
    alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 500000) AS n")
    postmaster = alpha.look().postmaster
    assert postmaster is not None
    children = Path(f"/proc/{postmaster.pid}/task/{postmaster.pid}/children")

    def named(word: str) -> list[int]:
        return [pid for pid in map(int, children.read_text().split()) if word in os_processes.title(pid)]

    os.kill(named("walwriter")[0], signal.SIGKILL)
    until = soon()
    while not (recovery := named(": startup")):  # without a pause, or the recovery could be missed
        if CLOCK.now() > until:
            pytest.fail("the server did not begin to recover")
    os.kill(recovery[0], signal.SIGSTOP)
    threading.Timer(0.5, os.kill, (recovery[0], signal.SIGCONT)).start()
    alpha.server.stop(StopMode.FAST, deadline=soon(3600))
    assert alpha.look().phase is Phase.DOWN


def test_a_running_primary_gets_no_standbys_configuration(alpha: Member) -> None:
    """As when somebody starts or promotes the server after the agent has decided on that configuration."""
    conf = alpha.standby_conf(alpha)
    with pytest.raises(ServerError, match="may be a primary"):
        alpha.server.write_conf(conf, reload=True)
    alpha.server.check_restart(conf)
    alpha.server.check_files(conf)
    assert not alpha.look().standby_signal


@pytest.mark.parametrize("mode", [StopMode.FAST, StopMode.IMMEDIATE])
def test_a_primary_ends_although_its_files_hang(alpha: Member, mode) -> None:
    """Whoever opens a named pipe waits for its other end. The stop does, and so does the postmaster after its signal."""
    postmaster = alpha.look().postmaster
    control_file = Path(alpha.section.data_dir, "global/pg_control")
    pid_file = Path(alpha.section.data_dir, "postmaster.pid")
    for path in (control_file, pid_file):
        path.rename(path.with_suffix(".kept"))
        os.mkfifo(path)
    stop = threading.Thread(target=alpha.server.stop, args=(mode,), kwargs={"deadline": soon(0.5)})
    stop.start()
    try:
        wait_for(lambda: not postmasters.is_alive(postmaster), what="the end of the server")
    finally:
        for path in (control_file, pid_file):
            other_end = os.open(path, os.O_RDWR)
            path.with_suffix(".kept").rename(path)
            os.close(other_end)
        stop.join()


def test_the_synchronous_standbys_change_although_postgresql_conf_cannot_be_written(alpha: Member) -> None:
    data = Path(alpha.section.data_dir)
    alpha.server.write_conf(alpha.primary_conf(sync_names='"b"'), reload=True)
    data.chmod(0o500)
    try:
        for names in ('"c"', "", '"d"', None):
            alpha.server.write_conf(alpha.primary_conf(sync_names=names), reload=True)
            wait_for(lambda names=names: alpha.look().sync_names == (names or ""), what="the names")
            assert alpha.look().altered_sync_names == (names or "")
        assert ["could not write" in error.message for error in alpha.server.failures.published()] == [True]
        wait_for(lambda: alpha.look().conf_write_due, what="the next attempt")
    finally:
        data.chmod(0o700)
    alpha.server.write_conf(alpha.primary_conf(sync_names=None), reload=True)
    state = alpha.look()
    assert (state.altered_sync_names, state.conf_write_due, alpha.server.failures.published()) == (None, False, ())


def test_a_stopped_server_shows_whether_it_was_the_subscriber_of_an_upgrade(alpha: Member) -> None:
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert not alpha.look().was_read_only_subscriber
    alpha.server.write_conf(alpha.primary_conf(sync_names=ABSENT_STANDBY), reload=False)
    assert alpha.look().was_read_only_subscriber


def test_after_alter_system_the_agent_still_tells_its_names_from_the_operators(alpha: Member) -> None:
    data = Path(alpha.section.data_dir)

    def override(names: str | None) -> None:
        data.chmod(0o500)
        try:
            alpha.server.write_conf(alpha.primary_conf(sync_names=names), reload=True)
        finally:
            data.chmod(0o700)

    def names_after_write() -> str | None:
        alpha.server.write_conf(alpha.primary_conf(sync_names=None), reload=True)
        assert "pgctl" not in (data / "postgresql.auto.conf").read_text()
        return alpha.look().altered_sync_names

    override('"b"')
    override('"c d"')
    alpha.sql("alter system set work_mem = '8MB'")
    override(None)
    assert alpha.look().altered_sync_names == ""
    alpha.sql("alter system set work_mem = '9MB'")
    assert names_after_write() is None and "9MB" in (data / "postgresql.auto.conf").read_text()

    with (data / "postgresql.auto.conf").open("a") as file:  # as the previous release writes it
        file.write("synchronous_standby_names = 'b'  # by pgctl, until it can write postgresql.conf again\n")
    assert names_after_write() is None

    override("b")
    alpha.sql("alter system set synchronous_standby_names = 'b'")
    assert names_after_write() == "b"


def test_an_unwritable_standby_gets_only_the_names_for_its_promotion(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    conf = replace(beta.standby_conf(alpha), upstream=None)
    data = Path(beta.section.data_dir)
    data.chmod(0o500)
    try:
        with pytest.raises(ServerError, match="could not write"):
            beta.server.write_conf(conf, reload=True)
        beta.server.write_conf(replace(conf, sync_names='"c"'), reload=True)
        wait_for(lambda: beta.look().sync_names == '"c"', what="the names")
    finally:
        data.chmod(0o700)


def test_a_standby_reports_the_end_of_its_wal_until_it_has_replayed_it(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    conf = beta.standby_conf(alpha)
    delayed = replace(conf, postgresql={**conf.postgresql, "recovery_conf": {"recovery_min_apply_delay": "1h"}})
    beta.server.restart(delayed, deadline=soon())
    alpha.sql("CREATE TABLE public.t ()")
    committed = alpha.look().lsn
    wait_for(lambda: beta.look().lsn >= committed, what="the commit")
    assert beta.look().wal_end is None
    beta.server.restart(replace(delayed, upstream=None), deadline=soon())
    state = beta.look()
    assert state.phase is Phase.STANDBY and state.lsn < committed <= state.wal_end.lsn
    beta.server.write_conf(replace(conf, upstream=None), reload=True)
    wait_for(lambda: beta.look().awaits_wal, what="the end of the replay")
    assert beta.look().wal_end is None


def test_bypassed_standbys_are_marked_until_a_configuration_says_otherwise(alpha: Member) -> None:
    for is_bypassed in (True, False):
        alpha.server.write_conf(alpha.primary_conf(sync_bypassed=is_bypassed), reload=True)
        assert alpha.look().sync_bypassed is is_bypassed


def test_a_stop_can_be_called_off(alpha: Member) -> None:
    alpha.look()
    until = soon(0.3)
    with pytest.raises(ServerError, match="cancelled"):
        alpha.server.for_job(print, lambda: CLOCK.now() > until).stop(StopMode.SMART, deadline=None)
    assert alpha.look().phase is Phase.STOPPING


@pytest.mark.parametrize("is_agent_slow", [False, True])
def test_the_shutdown_checkpoint_is_told_while_the_archiver_still_works(
    alpha: Member, tmp_path: Path, monkeypatch, is_agent_slow
) -> None:
    """The archiver goes on only once the checkpoint is reported. A slow agent gets to run only after that checkpoint."""
    told = tmp_path / "told"
    archive = {"parameters": {"archive_mode": "on", "archive_command": f"until test -e {told}; do sleep 0.05; done"}}
    conf = alpha.primary_conf(postgresql={**alpha.primary_conf().postgresql, **archive})
    alpha.server.restart(conf, deadline=soon())
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS n")
    reports: list[tuple[bool, bool]] = []

    def report(control: ControlData) -> None:
        reports.append((control.cleanly_stopped, alpha.server.is_running()))
        told.touch()

    def signal_and_await_checkpoint(pidfd, number, send=os_processes.signal_pidfd):
        send(pidfd, number)
        wait_for(is_checkpoint_written, what="the shutdown checkpoint")

    def is_checkpoint_written():
        control = controldata.read_if_possible(alpha.server.configured())
        return control is not None and control.cleanly_stopped

    if is_agent_slow:
        monkeypatch.setattr(os_processes, "signal_pidfd", signal_and_await_checkpoint)
    alpha.server.stop(StopMode.FAST, deadline=soon(), on_safe=report)
    assert reports == [(True, True)]


@pytest.mark.pg(">= 15")
def test_an_archiver_that_fails_is_told_of_until_it_works_again(alpha: Member, tmp_path: Path) -> None:
    archive = {"parameters": {"archive_mode": "on", "archive_command": f"test -e {tmp_path}/archive"}}
    alpha.server.restart(alpha.primary_conf(postgresql={**alpha.primary_conf().postgresql, **archive}), deadline=soon())

    def told(failing: bool) -> bool:
        until = soon()
        while bool(alpha.look().archive_failure) is not failing and CLOCK.now() < until:
            alpha.sql("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
            CLOCK.sleep(Seconds(0.3))
        return bool(alpha.look().archive_failure) is failing

    assert alpha.look().archive_failure == ""
    assert told(failing=True)
    for mark in (alpha.server.instance.wal_dir / "archive_status").glob("*.ready"):
        mark.rename(mark.with_suffix(".done"))
    assert alpha.look().archive_failure == "", "pg_stat_archiver still names a file that no longer waits"
    assert told(failing=True)
    (tmp_path / "archive").touch()
    assert told(failing=False)


def failed_start(one: Member, **changes: object) -> ServerError:
    with pytest.raises(ServerError) as caught:
        one.server.start(one.primary_conf(**changes), deadline=soon())
    return caught.value


def test_a_port_in_use_is_named(alpha: Member) -> None:
    stop_fast(alpha)
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", alpha.section.port))
        taken.listen()
        error = failed_start(alpha)
    assert f"port {alpha.section.port} is in use" in error.message
    assert "postgresql.listen" in error.hint
    assert str(alpha.section.port) in alpha.look().problem


BAD = {
    "parameters": {
        "work_men": "5MB",  # each: name, what is used
        "maintenance_work_mem": "1gb",
        "checkpoint_timeout": 10,
        "log_line_prefix": {"db=%d": None},
        "max_connections": 20,
        "datestyle": "roman",
        "deadlock_timeout": "7s",
        "an_extension.setting": "kept",
    },
    "pg_hba": [*DYNAMIC["pg_hba"], None],
}


def test_a_server_starts_without_what_it_cannot_take(alpha: Member, caplog: pytest.LogCaptureFixture) -> None:
    """One such value would keep it from starting. Each is logged once, and told."""
    stop_fast(alpha)
    alpha.server.start(alpha.primary_conf(postgresql=BAD), deadline=soon())
    assert {each.name: each.used for each in alpha.look().rejected_parameters} == {
        "work_men": "",
        "maintenance_work_mem": "",
        "checkpoint_timeout": "30",
        "log_line_prefix": "",
        "max_connections": "100",
        "datestyle": "",
    }
    assert caplog.text.count('work_men = "5MB": no parameter of this PostgreSQL version (did you mean "work_mem"?)') == 1
    said = next(line for line in caplog.messages if "checkpoint_timeout" in line)
    assert 'checkpoint_timeout = "10": 10 s is outside the valid range (30' in said and "30 is used instead" in said
    assert alpha.sql("SHOW checkpoint_timeout") == [("30s",)]
    assert alpha.sql("SHOW deadlock_timeout") == [("7s",)]
    assert alpha.sql("SHOW an_extension.setting") == [("kept",)]


def test_a_reload_is_taken_whatever_the_server_cannot_take_of_it(alpha: Member) -> None:
    """One unknown name would make it reject everything, a standby's primary_conninfo too."""
    alpha.server.write_conf(alpha.primary_conf(postgresql=BAD), reload=True)
    until = soon()
    while alpha.sql("SHOW deadlock_timeout") != [("7s",)] and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    assert alpha.sql("SHOW deadlock_timeout") == [("7s",)]
    alpha.server.write_conf(alpha.primary_conf(), reload=True)
    assert alpha.look().rejected_parameters == ()


def test_a_server_keeps_what_its_slots_need(alpha: Member) -> None:
    """It would start neither below wal_level logical nor with fewer slots than it has."""
    conf = {**DYNAMIC, "parameters": {"wal_level": "logical", "max_replication_slots": 6}}
    alpha.server.restart(alpha.primary_conf(postgresql=conf), deadline=soon())
    alpha.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
    for number in range(4):
        alpha.sql(f"SELECT pg_create_physical_replication_slot('s{number}')")
    lowered = {**DYNAMIC, "parameters": {"max_replication_slots": 4}}
    alpha.server.restart(alpha.primary_conf(postgresql=lowered), deadline=soon())
    told = {each.name: each.reason for each in alpha.look().rejected_parameters}
    if alpha.sql(f"SELECT current_setting('server_version_num')::int / 10000 < {DECODING_ON_DEMAND}") == [(True,)]:
        assert alpha.sql("SHOW wal_level") == [("logical",)]
        assert told["wal_level"] == "the logical slot feed needs more; drop it first"
    else:  # the slot raises the level by itself
        assert alpha.sql("SHOW effective_wal_level") == [("logical",)] and "wal_level" not in told
    assert alpha.sql("SHOW max_replication_slots") == [("5",)]
    alpha.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    alpha.server.restart(alpha.primary_conf(postgresql=lowered), deadline=soon())
    assert alpha.sql("SHOW wal_level") == [("replica",)]
    assert alpha.look().rejected_parameters == ()


def test_a_library_that_is_not_installed(alpha: Member) -> None:
    """A server that runs is not stopped for it, and one that is down starts without it."""
    before = alpha.look().postmaster
    conf = alpha.primary_conf(postgresql={**DYNAMIC, "parameters": {"shared_preload_libraries": "auto_explain,pg_serach"}})
    with pytest.raises(ServerError, match="without a library.*pg_serach is not installed on this host"):
        alpha.server.restart(conf, deadline=soon())
    assert alpha.look().postmaster == before
    stop_fast(alpha)
    alpha.server.start(conf, deadline=soon())
    assert alpha.sql("SHOW shared_preload_libraries") == [("auto_explain",)]


def test_a_server_starts_with_the_last_pg_hba_that_it_took(alpha: Member) -> None:
    """As it would have gone on with it, had it not been stopped."""
    good = alpha.primary_conf(postgresql={**DYNAMIC, "pg_hba": [*DYNAMIC["pg_hba"], "host all all 10.1.2.0/24 reject"]})
    alpha.server.write_conf(good, reload=True)
    alpha.server.kill()
    wrong = alpha.primary_conf(postgresql={**DYNAMIC, "pg_hba": ["local all all trust", "hst all all all trust"]})
    alpha.server.start(wrong, deadline=soon())
    assert alpha.sql("SELECT count(*) FROM pg_hba_file_rules WHERE auth_method = 'reject' AND error IS NULL") == [(1,)]
    assert 'invalid connection type "hst"' in alpha.look().start_error


def test_permissions_that_the_server_refuses_are_taken_back(alpha: Member, caplog: pytest.LogCaptureFixture) -> None:
    stop_fast(alpha)
    data = Path(alpha.section.data_dir)
    data.chmod(0o2770)
    (data / "server.key").touch()
    (data / "server.key").chmod(0o660)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert [path.stat().st_mode & 0o777 for path in (data, data / "server.key")] == [0o750, 0o600]
    assert "corrected the permissions" in caplog.text


def test_another_versions_data_is_refused(alpha: Member) -> None:
    stop_fast(alpha)
    (Path(alpha.section.data_dir) / "PG_VERSION").write_text("99\n")
    assert "another version" in failed_start(alpha).message


def test_verbs_are_refused_from_the_wrong_phase(alpha: Member) -> None:
    for verb in (
        lambda: alpha.server.start(alpha.primary_conf(), deadline=soon()),
        lambda: alpha.server.promote(deadline=soon(), point_of_no_return=lambda: True),
        lambda: alpha.server.set_data_aside("test", required=True),
        lambda: alpha.bootstrap(),
    ):
        with pytest.raises(ServerError, match="cannot"):
            verb()
    assert alpha.look().phase is Phase.PRIMARY


def test_a_refused_or_failed_promotion_changes_nothing(pair: tuple[Member, Member]) -> None:
    _, beta = pair
    with pytest.raises(ServerError, match="refused"):
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: False)
    beta.server.set_dynamic_section({"pre_promote": "false"})
    with pytest.raises(ServerError, match="pre_promote"):
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
    assert beta.look().phase is Phase.STANDBY


def test_configuration_applies_and_shows_what_waits_for_a_restart(alpha: Member) -> None:
    changed = {"parameters": {"max_connections": 60, "work_mem": "5MB"}}
    conf = alpha.primary_conf(postgresql={**alpha.primary_conf().postgresql, **changed})
    assert alpha.server.write_conf(conf, reload=True)
    assert not alpha.server.write_conf(conf, reload=True)
    until = soon()
    while not alpha.look().pending_restart and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    pending = {one.name: (one.old, one.new) for one in alpha.look().pending_restart}
    assert pending == {"max_connections": ("50", "60"), "shared_buffers": ("16MB", "128MB")}
    assert alpha.sql("SHOW work_mem") == [("5MB",)]
    alpha.server.restart(conf, deadline=soon())
    assert alpha.look().pending_restart == ()


def test_what_a_restart_cannot_change_is_not_pending(alpha: Member, caplog: pytest.LogCaptureFixture) -> None:
    """The command line says how many connections there are, whatever ALTER SYSTEM says; it is told once."""
    alpha.sql("ALTER SYSTEM SET max_connections = 77")
    alpha.sql("ALTER SYSTEM SET max_files_per_process = 999")
    alpha.server.reload()
    try:
        until = soon()
        while not (pending := alpha.look().pending_restart) and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.02))
        assert [one.name for one in pending] == ["max_files_per_process"]
        assert alpha.look().pending_restart == pending
        for _ in range(2):
            alpha.server.watch_files(alpha.primary_conf(), force=True)
        assert caplog.text.count("a restart would not change max_connections") == 1
        assert [(each.subject, each.work) for each in alpha.server.failures.published()] == [
            ("parameter", "max_connections")
        ]
        alpha.sql("ALTER SYSTEM RESET max_connections")
        alpha.server.watch_files(alpha.primary_conf(), force=False)
        assert alpha.server.failures.published() == ()
    finally:
        alpha.sql("ALTER SYSTEM RESET ALL")
        alpha.server.reload()


def test_a_server_that_could_not_start_again_is_not_stopped(alpha: Member, caplog: pytest.LogCaptureFixture) -> None:
    """And is told of as soon as it is written, for PostgreSQL itself would only say it at the next start."""
    before = alpha.look().postmaster
    fault, message = {"pg_hba": ["hst all all all trust"]}, 'invalid connection type "hst"'
    conf = alpha.primary_conf(postgresql={**alpha.primary_conf().postgresql, **fault})
    alpha.server.write_conf(conf, reload=True)
    assert message in caplog.text
    assert "could not start again" in alpha.look().start_error
    with pytest.raises(ServerError, match="could not start again") as caught:
        alpha.server.restart(conf, deadline=soon())
    assert message in caught.value.detail and caught.value.hint
    assert alpha.look().postmaster == before
    alpha.server.write_conf(alpha.primary_conf(), reload=True)
    assert alpha.look().start_error == ""
    alpha.server.restart(alpha.primary_conf(), deadline=soon())
    assert alpha.look().phase is Phase.PRIMARY


def test_synchronous_names(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair
    alpha.server.write_conf(alpha.primary_conf(sync_names='"beta-1"'), reload=True)
    until = soon()
    while not any(sender.sync_state == "sync" for sender in alpha.look().senders) and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    state = alpha.look()
    assert state.sync_names == '"beta-1"'
    assert [sender.sync_state for sender in state.senders] == ["sync"]


def test_a_standby_keeps_slots_and_moves_them_as_far_as_it_replays(pair: tuple[Member, Member]) -> None:
    """What the core relies on: a standby's own slots can be made, moved and dropped in recovery."""
    alpha, beta = pair
    beta.server.change_slots(SlotPlan(create=(WantedSlot("alpha"), WantedSlot("gamma"))))
    before = {slot.name: slot.restart_lsn for slot in beta.look().slots}
    assert None not in before.values()
    alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS n")
    assert beta.caught_up(alpha)
    replayed = beta.look().replay_lsn
    assert replayed is not None
    beta.server.change_slots(SlotPlan(advance=(("alpha", replayed), ("gamma", Lsn(replayed + 0x1000000)))))
    after = {slot.name: slot.restart_lsn for slot in beta.look().slots}
    assert after["alpha"] == replayed and replayed <= (after["gamma"] or 0) <= (beta.look().replay_lsn or 0)
    beta.server.change_slots(SlotPlan(drop=("gamma",)))
    assert [slot.name for slot in beta.look().slots] == ["alpha"]


def test_a_slot_that_feedback_went_through_holds_an_xmin_until_it_is_made_anew(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    beta.server.write_conf(replace(beta.standby_conf(alpha), hot_standby_feedback=True), reload=True)
    until = soon()
    while not alpha.look().slots[0].has_xmin and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.05))
    stop_fast(beta)
    wait_for(lambda: not alpha.look().slots[0].active, what="the WAL sender to end")
    (slot,) = alpha.look().slots
    assert slot.has_xmin and not slot.active
    alpha.server.change_slots(SlotPlan(drop=("beta_1",), create=(WantedSlot("beta_1"),)))
    (slot,) = alpha.look().slots
    assert not slot.has_xmin and slot.restart_lsn is not None


def test_slots_are_made_moved_and_dropped(alpha: Member) -> None:
    plan = SlotPlan(create=(WantedSlot("one"), WantedSlot("two")))
    for _ in range(2):
        alpha.server.change_slots(plan)
    position = alpha.look().lsn
    assert position is not None
    alpha.sql("SELECT pg_switch_wal()")
    alpha.server.change_slots(SlotPlan(drop=("one",), advance=(("two", position),)))
    (slot,) = alpha.look().slots
    assert (slot.name, slot.restart_lsn) == ("two", position)
    with pytest.raises(ServerError, match="missing"):
        alpha.server.change_slots(SlotPlan(advance=(("missing", position),), drop=("two",), create=(WantedSlot("three"),)))
    assert [slot.name for slot in alpha.look().slots] == ["three"]


def test_a_slot_that_cannot_be_moved_keeps_no_other_from_it(alpha: Member) -> None:
    names = [f"feed{number}" for number in range(5)]
    alpha.server.change_slots(SlotPlan(create=tuple(map(WantedSlot, names))))
    for goals in (names, ["missing", *names]):
        alpha.sql("SELECT pg_switch_wal()")
        position = alpha.look().lsn
        assert position is not None
        plan = SlotPlan(advance=tuple((name, position) for name in goals))
        with nullcontext() if goals == names else pytest.raises(ServerError, match="missing"):
            alpha.server.change_slots(plan)
        assert {slot.restart_lsn for slot in alpha.look().slots} == {position}


def test_a_failed_clone_leaves_the_directory_as_it_was(alpha: Member, tmp_path: Path, pg_bindir: Path) -> None:
    wrong = Credentials("replicator", "wrong")
    with member(tmp_path, "gamma", pg_bindir, replication=wrong) as gamma:
        data = Path(gamma.section.data_dir)
        data.mkdir(mode=0o700)
        (data / ".keep").touch()
        with pytest.raises(ServerError) as caught:
            gamma.server.clone(alpha.upstream(), gamma.standby_conf(alpha))
        assert os.listdir(data) == [".keep"]
        assert "could not clone" in str(caught.value) and "wrong" not in str(caught.value)
        assert gamma.look().phase is Phase.EMPTY


def test_a_failed_bootstrap_sets_its_data_aside(tmp_path: Path, pg_bindir: Path) -> None:
    with member(tmp_path, "delta", pg_bindir) as delta:
        section = BootstrapSection(post_bootstrap="false", initdb=({"locale": "C"}, {"auth": "scram-sha-256"}))
        (Path(delta.section.data_dir) / ".pgctl-clone").mkdir(parents=True)  # of a copy that was cut short
        with pytest.raises(ServerError, match="post_bootstrap"):
            delta.server.bootstrap(section, delta.primary_conf())
        assert delta.look().phase is Phase.EMPTY
        assert (tmp_path / "delta" / "data.failed" / "PG_VERSION").exists()
        assert not delta.server.is_running()


@pytest.mark.pg("13")
def test_md5_passwords_by_default_are_explained(tmp_path: Path, pg_bindir: Path) -> None:
    with member(tmp_path, "delta", pg_bindir) as delta:
        section = BootstrapSection(initdb=({"locale": "C"},))
        with pytest.raises(ServerError, match="could not connect") as caught:
            delta.server.bootstrap(section, delta.primary_conf())
        assert "password authentication failed" in caught.value.detail
        assert "auth: scram-sha-256" in caught.value.hint


def test_removal_follows_symlinks_of_its_own(alpha: Member, tmp_path: Path) -> None:
    stop_fast(alpha)
    data, wal, space = Path(alpha.section.data_dir), tmp_path / "wal", tmp_path / "space"
    (data / "pg_wal").rename(wal)
    (data / "pg_wal").symlink_to(wal)
    (space / f"PG_{(data / 'PG_VERSION').read_text().strip()}_1").mkdir(parents=True)
    (space / "not ours").touch()
    (data / "pg_tblspc" / "16384").symlink_to(space)
    remove_data.remove(data, "a test", FOR_PRESENT_DATA)
    assert (os.listdir(data), os.listdir(wal), os.listdir(space)) == ([".pg_wal"], [], ["not ours"])
    assert alpha.look().phase is Phase.EMPTY


def test_an_unreadable_directory_says_why(alpha: Member) -> None:
    stop_fast(alpha)
    control = Path(alpha.section.data_dir) / "global" / "pg_control"
    control.rename(control.with_name("elsewhere"))
    state = alpha.look()
    assert state.phase is Phase.UNREADABLE and "pg_control" in state.problem
    control.write_bytes(b"")
    assert alpha.look().phase is Phase.UNREADABLE


def test_a_server_that_loses_its_data_while_it_is_queried_is_hung(alpha: Member, monkeypatch) -> None:
    """It still accepts writes. Were it taken for down, the leader lock would be released beside it."""
    control = Path(alpha.section.data_dir) / "global" / "pg_control"
    read_state = queries.read_state

    def without_pg_control(*arguments):
        with suppress(FileNotFoundError):
            control.rename(control.with_name("elsewhere"))
        return read_state(*arguments)

    monkeypatch.setattr(queries, "read_state", without_pg_control)
    state = alpha.look()
    control.with_name("elsewhere").rename(control)
    assert state.phase is Phase.HUNG and state.postmaster is not None and state.lost_data


def test_a_custom_clone_method(alpha: Member, tmp_path: Path, pg_bindir: Path) -> None:
    """The first method fails and leaves nothing, the second copies; no password is among its arguments."""
    script = tmp_path / "copy"
    script.write_text(
        f'#!/bin/sh\necho "$@" > {tmp_path}/arguments\nfor each; do case $each in --datadir=*) to=${{each#*=}};; '
        f"--connstring=*) from=${{each#*=}};; esac; done\n"
        f'exec {pg_bindir}/pg_basebackup -D "$to" -d "$from" --checkpoint=fast\n'
    )
    script.chmod(0o755)
    methods = {"create_replica_methods": ["bad", "copy"], "bad": {"command": "false"}, "copy": {"command": str(script)}}
    with member(tmp_path, "gamma", pg_bindir) as gamma:
        conf = replace(gamma.standby_conf(alpha), postgresql={**gamma.standby_conf(alpha).postgresql, **methods})
        gamma.server.clone(alpha.upstream(gamma), conf)
        assert gamma.look().standby_signal
        gamma.server.start(conf, deadline=soon())
        assert gamma.caught_up(alpha)
    arguments = (tmp_path / "arguments").read_text()
    assert "--role=replica" in arguments and not [word for word in PASSWORDS.values() if word in arguments]


def test_a_standby_without_upstream_knows_its_timeline(pair: tuple[Member, Member]) -> None:
    alpha, beta = pair
    stop_fast(alpha)
    until = soon()
    while beta.look().replication_state is not None and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    state = beta.look()
    assert (state.phase, state.timeline, state.replication_state) == (Phase.STANDBY, 1, None)
    assert state.lsn is not None and state.lsn == max(state.receive_lsn or 0, state.replay_lsn or 0)


def test_callbacks_and_scripts(alpha: Member, tmp_path: Path) -> None:
    calls = tmp_path / "calls"
    hook = f"sh -c 'echo $1 $2 $3 >> {calls}' --"
    alpha.server.set_dynamic_section(
        {"callbacks": {"on_start": hook}, "before_stop": f"sh -c 'echo before_stop >> {calls}'"}
    )
    alpha.server.run_callback("on_start", "primary")
    until = soon()
    while not (calls.exists() and calls.read_text()) and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    stop_fast(alpha)
    assert calls.read_text() == "on_start primary test\nbefore_stop\n"


def test_a_promotion_does_not_wait_for_the_next_attempt_to_stream(pair: tuple[Member, Member]) -> None:
    """After a fast stop of the primary, a startup process may sleep through the request: here it would for an hour."""
    primary, standby = pair
    sleepy = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "wal_retrieve_retry_interval": "1h"}}
    for turn in range(3):
        standby.server.write_conf(replace(standby.standby_conf(primary), postgresql=sleepy), reload=True)
        primary.sql(f"CREATE TABLE public.t{turn} AS SELECT 1")
        assert standby.caught_up(primary)
        stop_fast(primary)
        assert standby.server.promote(deadline=soon(), point_of_no_return=lambda: True) == turn + 2
        primary.server.start(primary.standby_conf(standby), deadline=soon())
        primary, standby = standby, primary
        assert standby.caught_up(primary)


def test_a_new_copy_lies_where_the_old_one_did(alpha, tmp_path, pg_bindir, monkeypatch):
    """pg_wal on a volume with leftovers, a tablespace beside another version's files, and what a killed copy left."""
    wal, space, away = tmp_path / "wal", tmp_path / "space", tmp_path / "away"
    for path in (wal / "lost+found", space / "PG_9.6_1", away):
        path.mkdir(parents=True)
    (wal / "000000010000000000000009").write_text("without its data")
    alpha.sql(f"CREATE TABLESPACE far LOCATION '{space}'")
    alpha.sql("CREATE TABLE public.t TABLESPACE far AS SELECT generate_series(1, 1000) AS n")
    (theirs,) = [entry for entry in space.iterdir() if entry.name != "PG_9.6_1"]
    (space / ".pgctl-clone" / "PG_15_1").mkdir(parents=True)
    with member(tmp_path, "beta", pg_bindir) as beta:
        data = Path(beta.section.data_dir)
        (data / ".pgctl-clone" / "base").mkdir(parents=True)
        (data / ".pg_wal").symlink_to(wal)
        assert beta.look().phase is Phase.EMPTY
        with pytest.raises(ServerError, match="holds files of a server of this version"):
            beta.clone_of(alpha)

        # The source is on this host, too: it makes room once it is copied.
        prepare, finish = staging.prepare, staging.finish

        def make_room(staged):
            stop_fast(alpha)
            theirs.rename(away / theirs.name)
            finish(staged)

        monkeypatch.setattr(staging, "prepare", lambda data_dir, tablespaces, major: prepare(data_dir, tablespaces, 0))
        monkeypatch.setattr(staging, "finish", make_room)
        beta.server.clone(alpha.upstream(), beta.standby_conf(alpha, slot=False))
        beta.server.start(beta.standby_conf(alpha, slot=False), deadline=soon())
        assert beta.sql("SELECT count(*) FROM public.t") == [(1000,)]
        assert (data / "pg_wal").resolve() == wal and sorted(os.listdir(space)) == sorted(["PG_9.6_1", theirs.name])
        assert data.stat().st_mode & 0o777 == 0o700 and not [name for name in os.listdir(data) if name.startswith(".pg")]
        (kept,) = data.parent.glob("data.diverged-*")
        assert (kept / "pg_wal" / "000000010000000000000009").read_text() == "without its data"


def test_a_method_that_keeps_data_finds_it(pair, tmp_path):
    """The next one, which does not, finds none."""
    alpha, beta = pair
    stop_fast(beta)
    seen, data = tmp_path / "seen", Path(beta.section.data_dir)
    script = tmp_path / "restore"
    script.write_text(f'#!/bin/sh\n[ -f "{data}/PG_VERSION" ] && echo there >> {seen}\nexit 1\n')
    script.chmod(0o755)
    methods = {"create_replica_methods": ["delta", "basebackup"], "delta": {"command": str(script), "keep_data": True}}
    conf = beta.standby_conf(alpha)
    conf = replace(conf, postgresql={**conf.postgresql, **methods})
    with (data / "PG_VERSION").open() as old:  # held open: else a new file may get its number
        beta.server.clone(alpha.upstream(beta), conf, replacing=Replacement("an order", permission=FOR_PRESENT_DATA))
        assert seen.read_text() == "there\n" and not os.path.samestat(os.fstat(old.fileno()), (data / "PG_VERSION").stat())
    beta.server.start(conf, deadline=soon())
    assert beta.caught_up(alpha)


def test_a_member_whose_name_begins_with_a_digit_is_cloned(alpha: Member, tmp_path: Path, pg_bindir: Path) -> None:
    with member(tmp_path, "10.0.0.2", pg_bindir) as beta:
        assert beta.clone_of(alpha).caught_up(alpha)
        assert alpha.sql("SELECT slot_name FROM pg_replication_slots") == [("10_0_0_2",)]


def test_the_error_of_a_subscriptions_worker_is_read_from_the_log(alpha, tmp_path):
    alpha.sql(f"CREATE SUBSCRIPTION s CONNECTION 'host={tmp_path}' PUBLICATION p WITH (connect = off)")
    alpha.sql("ALTER SUBSCRIPTION s ENABLE")

    def quoted():
        return complaints.worker_error(tail.Tail().read(alpha.server.instance)) or ""

    wait_for(lambda: "could not connect to the publisher" in quoted(), what="the worker's error")
