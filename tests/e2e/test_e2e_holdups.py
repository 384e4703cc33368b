"""Nothing holds up a promotion, a switchover or a commit: no query, no consumer, no slow or delayed standby."""

import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection

from pgctl.postgresql.process import os_processes
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from tests.e2e import editing
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import Build
from tests.e2e.split_brain import SplitBrainDetector, overlaps
from tests.e2e.synchrony import await_synchronous
from tests.e2e.writer import Writer
from tests.signals import send, send_all

pytestmark = pytest.mark.e2e

PATIENT = {"max_standby_streaming_delay": -1, "max_standby_archive_delay": -1, "wal_sender_timeout": 0}
"""PostgreSQL itself ends none of these waits."""
NEVER_FORCED = {"primary_stop_timeout": 600}
GATED = {
    "postgresql": {
        "use_pg_rewind": True,
        "recovery_conf": {"restore_command": "while [ -e ../gate ]; do sleep 0.05; done; false"},
    }
}
REPLAY_WAITS = "SELECT wait_event_type || wait_event FROM pg_stat_activity WHERE backend_type = 'startup'"


@contextmanager
def report(cluster: Cluster, leader: str, standby: str, conflict: str = "Lock") -> Iterator[int]:
    """A transaction on the standby that its replay waits for; yields its pid."""
    cluster.query(leader, "CREATE TABLE old AS SELECT generate_series(1, 1000) AS id")
    cluster.wait_replayed(leader)
    with closing(cluster.connect(standby)) as session:
        session.cursor().execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM old")
        for statement in ["TRUNCATE old"] if conflict == "Lock" else ["DELETE FROM old", "VACUUM old"]:
            cluster.query(leader, statement)
        cluster.wait("replay waits", lambda: conflict in str(cluster.query(standby, REPLAY_WAITS)))
        yield session.get_backend_pid()


@contextmanager
def deaf_consumer(cluster: Cluster, leader: str) -> Iterator[None]:
    """A logical consumer that reads nothing, and whose socket is full."""
    with closing(cluster.connect(leader)) as session:
        keywords = {**session.get_dsn_parameters(), "password": cluster.plan.passwords["superuser"], "options": ""}
    with closing(psycopg2.connect(connection_factory=LogicalReplicationConnection, **keywords)) as consumer:
        cursor = consumer.cursor()
        cursor.execute("CREATE_REPLICATION_SLOT feed TEMPORARY LOGICAL test_decoding")
        cursor.start_replication("feed")
        cluster.query(leader, "CREATE TABLE wide AS SELECT repeat('x', 1000000) FROM generate_series(1, 40)")
        yield


@contextmanager
def receiver_frozen(cluster: Cluster, name: str) -> Iterator[None]:
    """The standby stays connected and answers queries, and confirms nothing, as when its disk stalls."""
    receiver = [pid for pid in os_processes.children(cluster.server(name).pid) if "walreceiver" in os_processes.title(pid)]
    send_all(receiver, signal.SIGSTOP)
    try:
        yield
    finally:
        send_all(receiver, signal.SIGCONT)


def switch_to(cluster: Cluster, candidate: str, *more: str) -> str:
    done = cluster.pgctl("switchover", "--candidate", candidate, "--force", *more)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_a_switchover_makes_its_candidate_synchronous_first(build: Build) -> None:
    cluster = build({"synchronous_mode": True, "failsafe_mode": True}).start()
    leader, usual = cluster.wait_leader(), await_synchronous(cluster)
    (other,) = set(cluster.replicas()) - {usual}
    assert f"{other} will first be made a synchronous standby" in switch_to(cluster, other, "--dry-run")
    assert await_synchronous(cluster) == usual
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        assert "may be lost" not in switch_to(cluster, other)
        assert cluster.wait_leader(other_than=leader) == other
        await_synchronous(cluster)
        writer.wait_more(20)
    assert writer.lost() == () and not overlaps(detector.spans)


@pytest.mark.slow
def test_a_switchover_disconnects_a_consumer_and_a_report_that_hold_it_up(build: Build) -> None:
    cluster = build({**NEVER_FORCED, "postgresql": {"parameters": {**PATIENT, "wal_level": "logical"}}}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    with (
        deaf_consumer(cluster, leader),
        report(cluster, leader, standby) as pid,
        closing(cluster.connect(standby)) as innocent,
    ):
        innocent.cursor().execute("BEGIN; SELECT 1")

        def names_both(text: str) -> bool:
            return "consumer of the slot feed" in text and f"pid {pid}," in text

        cluster.wait("both are named", lambda: names_both(switch_to(cluster, standby, "--dry-run")))
        said = switch_to(cluster, standby)
        innocent.cursor().execute("SELECT 1")
    assert names_both(said), said
    assert cluster.wait_leader() == standby
    cluster.wait("the history names both", lambda: names_both(cluster.pgctl("history", "--events").stdout))


def test_a_planned_operation_waits_while_clients_write_and_cuts_short_the_rest(build: Build) -> None:
    hangs = {"archive_mode": "on", "archive_command": "sleep 600"}
    cluster = build({**NEVER_FORCED, "postgresql": {"parameters": {**PATIENT, **hangs}}}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    ((segment,),) = cluster.query(leader, "SELECT pg_walfile_name(pg_switch_wal())")
    ((checkpointer,),) = cluster.query(leader, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    with Writer(cluster) as writer:
        with receiver_frozen(cluster, standby), closing(cluster.connect(leader)) as session:
            session.cursor().execute("BEGIN; SELECT 1")
            send_all([checkpointer], signal.SIGSTOP)
            with cluster.begin("restart", leader, "--force") as restart:
                try:
                    assert restart.stdout.readline() == f"{leader}: waiting for a checkpoint; clients continue\n"
                    writer.wait_more(5)
                finally:
                    send_all([checkpointer], signal.SIGCONT)
                said = restart.communicate(timeout=120)
        assert restart.returncode == 0, said
        for who in ("a transaction (pid", "the archiver", "a standby (pid"):
            assert f"disconnected {who}" in cluster.log(leader)
        cluster.wait_healthy()
        switch_to(cluster, standby)
        cluster.wait_healthy()
        writer.wait_more(5)
    assert writer.lost() == () and "did not stop before the deadline" not in cluster.log(leader)
    assert Path(cluster.plan.data_dir(cluster.plan.node(leader)), f"pg_wal/archive_status/{segment}.ready").exists()


@pytest.mark.slow
def test_pgctl_stop_waits_for_no_stalled_standby_consumer_or_archiver(build: Build) -> None:
    hangs = {"archive_mode": "on", "archive_command": "sleep 600", "wal_level": "logical"}
    cluster = build({"postgresql": {"parameters": {**PATIENT, **hangs}}}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    with receiver_frozen(cluster, standby), deaf_consumer(cluster, leader):
        stop = cluster.begin("stop", "--force")
        cluster.wait("the primary has stopped", lambda: cluster.server(leader) is None, 90)
    said = stop.communicate(timeout=120)
    assert stop.returncode == 0 and "did not stop before the deadline" not in cluster.log(leader), said
    for who in ("a standby (pid", "the logical consumer", "the archiver"):
        assert f"disconnected {who}" in cluster.log(leader)


@pytest.mark.slow
def test_a_demotion_waits_for_no_stalled_member(build: Build) -> None:
    cluster = build({"postgresql": {"parameters": PATIENT}}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    with receiver_frozen(cluster, standby):
        demotion = cluster.pgctl("demote-cluster", "--restore-command", "false", "--force")
        assert cluster.query(leader, "SELECT pg_is_in_recovery()") == [(True,)], demotion
    assert "disconnected a standby (pid" in cluster.log(leader)


@pytest.mark.slow
def test_a_session_that_cannot_be_ended_calls_a_planned_operation_off(build: Build) -> None:
    cluster = build(NEVER_FORCED, nodes=2).start()
    leader = cluster.wait_leader()
    before = cluster.server(leader).pid
    with closing(cluster.connect(leader)) as session:
        session.cursor().execute("BEGIN; SELECT 1")
        pid = session.get_backend_pid()
        send_all([pid], signal.SIGSTOP)
        try:
            refused = [cluster.pgctl(*words, "--force") for words in (("restart", leader), ("switchover",))]
        finally:
            send_all([pid], signal.SIGCONT)
    for done in refused:
        assert done.returncode == 1 and f"left running: a transaction (pid {pid}," in done.stdout + done.stderr, done
    assert cluster.server(leader).pid == before and cluster.wait_leader() == leader
    cluster.wait("there is no problem", lambda: cluster.pgctl("list", "--check").returncode == 0)


@pytest.mark.slow
def test_a_candidate_that_freezes_during_a_switchover_is_given_up(build: Build) -> None:
    cluster = build({**NEVER_FORCED, "postgresql": {"parameters": PATIENT}}, nodes=2).start()
    leader, (candidate,) = cluster.wait_leader(), cluster.replicas()
    with Writer(cluster) as writer:
        writer.wait_more(5)
        with receiver_frozen(cluster, candidate):
            done = cluster.pgctl("switchover", "--candidate", candidate, "--force")
            assert done.returncode == 1 and "did not get the last of the WAL" in done.stdout + done.stderr, done
            writer.wait_more(5)
    assert writer.lost() == () and cluster.wait_leader() == leader
    assert "disconnected a receiver of WAL (replicator" in cluster.log(leader)


@pytest.mark.slow
def test_a_failover_ends_reports_on_the_candidate_and_where_strict_commits_wait(build: Build) -> None:
    strict = {"synchronous_mode": True, "synchronous_mode_strict": True, "synchronous_node_count": 2}
    cluster = build({**strict, "postgresql": {"parameters": PATIENT}}).start()
    leader, (one, other) = cluster.wait_leader(), cluster.replicas()
    cluster.wait("both are synchronous", lambda: len(cluster.read().sync.standbys) == 2)
    cluster.query(leader, "CREATE TABLE also (id int)")
    with closing(cluster.connect(other)) as session:
        cluster.wait_replayed(leader)
        session.cursor().execute("BEGIN; SELECT * FROM also")
        with report(cluster, leader, one, "Snapshot"):
            cluster.query(leader, "TRUNCATE also")
            cluster.lose_host(leader)
            cluster.end_lease(leader)
            cluster.query(cluster.wait_leader(other_than=leader), "INSERT INTO also VALUES (1)")
    assert all("disconnected a query" in cluster.log(name) for name in (one, other))


@pytest.mark.slow
def test_a_frozen_standby_does_not_hold_up_a_switchover_to_another(build: Build) -> None:
    cluster = build({**NEVER_FORCED, "postgresql": {"parameters": PATIENT}}).start()
    leader, (frozen, candidate) = cluster.wait_leader(), cluster.replicas()
    with receiver_frozen(cluster, frozen):
        cluster.query(leader, "CREATE TABLE wide AS SELECT generate_series(1, 500000)")
        switch_to(cluster, candidate, "--no-wait")
        assert cluster.wait_leader(other_than=leader) == candidate
    assert "disconnected a standby" in cluster.log(leader)
    cluster.wait_healthy()


@pytest.mark.slow
def test_a_delayed_standby_is_no_problem_after_a_switchover_and_streams_again(build: Build) -> None:
    cluster = build().start()
    leader, (delayed, candidate) = cluster.wait_leader(), cluster.replicas()

    def delay(time: str) -> None:
        settings = {"recovery_conf": {"recovery_min_apply_delay": time}}
        editing.edit(cluster.plan, delayed, lambda document: editing.section(document, "postgresql").update(settings))
        cluster.signal_agent(delayed, signal.SIGHUP)
        cluster.wait("the delay is set", lambda: cluster.query(delayed, "SHOW recovery_min_apply_delay") == [(time,)])

    cluster.query(leader, "CREATE TABLE precious AS SELECT 1 AS id")
    cluster.wait_replayed(leader)
    delay("1h")
    cluster.query(leader, "DELETE FROM precious")
    assert "do not stream from it yet" not in switch_to(cluster, candidate)
    cluster.query(candidate, "CREATE TABLE more AS SELECT generate_series(1, 50000)")
    cluster.wait("it is far behind", lambda: cluster.read().status.optime - cluster.member(delayed).xlog_location > 1 << 20)
    cluster.wait("there is no problem", lambda: cluster.pgctl("list", "--check").returncode == 0)
    assert f"{delayed}: it is delayed by 60 min" in cluster.pgctl("list").stdout
    assert cluster.query(delayed, "SELECT id FROM precious") == [(1,)]
    delay("0")
    cluster.wait_healthy()


@pytest.mark.slow
def test_a_synchronous_standby_that_does_not_confirm_is_replaced_or_reported(build: Build) -> None:
    cluster = build({"synchronous_mode": True, "loop_wait": 50, "postgresql": {"parameters": PATIENT}}).start()
    leader, slow = cluster.wait_leader(), await_synchronous(cluster)
    with Writer(cluster) as writer, receiver_frozen(cluster, slow):
        prompt = await_synchronous(cluster, other_than=slow)
        writer.wait_more(20)
        with receiver_frozen(cluster, prompt):
            cluster.wait("it is reported", lambda: f"commits wait for {prompt}" in cluster.pgctl("list", "--check").stderr)
            assert await_synchronous(cluster) == prompt
        writer.wait_more(20)
    assert f"too slow to confirm: {slow}" in cluster.log(leader)


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({"synchronous_mode": True}, id="synchronous"),
        pytest.param({}, id="asynchronous", marks=pytest.mark.slow),
        pytest.param({"synchronous_mode": "quorum", "synchronous_mode_strict": True}, id="quorum", marks=pytest.mark.slow),
        pytest.param(
            {"synchronous_mode": True, "failsafe_mode": True}, id="failsafe", marks=[pytest.mark.slow, pytest.mark.expiry]
        ),
    ],
)
def test_the_last_commits_are_fetched_from_a_member_that_may_not_be_promoted(
    build: Build, settings: dict[str, object]
) -> None:
    cluster = build({**settings, "failover_catchup_timeout": 600}).start()
    leader, (tagged, candidate) = cluster.wait_leader(), cluster.replicas()
    editing.tag(cluster, tagged, nofailover=True)
    cluster.lose_host(candidate)
    cluster.end_lease(candidate)
    if settings:
        assert await_synchronous(cluster, other_than=candidate) == tagged
    cluster.wait("the leader has noticed", lambda: candidate not in (cluster.read().failsafe or ()))
    cluster.query(leader, "CREATE TABLE late AS SELECT generate_series(1, 100)")
    ((end,),) = cluster.query(leader, "SELECT pg_current_wal_lsn()")
    cluster.wait("they arrived", lambda: cluster.query(tagged, f"SELECT pg_last_wal_receive_lsn() >= '{end}'") == [(True,)])
    cluster.lose_host(leader)
    cluster.end_lease(leader)
    cluster.start_agent(candidate)
    if settings.get("failsafe_mode"):  # the leader has not listed the candidate
        cluster.wait("status names the way out", lambda: "failsafe_mode=false" in cluster.pgctl("status").stdout)
        assert cluster.pgctl("edit-config", "--force", "-s", "failsafe_mode=false").returncode == 0
    assert cluster.wait_leader(other_than=leader) == candidate
    assert cluster.query(candidate, "SELECT count(*) FROM late") == [(100,)]
    cluster.wait_healthy(names=(tagged, candidate))


@pytest.mark.store("etcd3")
@pytest.mark.parametrize("former", ["follows", pytest.param("is down", marks=pytest.mark.slow)])
def test_the_real_primary_leads_again_after_etcd_is_restored(build: Build, former: str) -> None:
    """The snapshot names the former leader. One that is down has never heard of the promotion, and returns with etcd."""
    cluster = build({"synchronous_mode": True}).start()
    old, new = cluster.wait_leader(), await_synchronous(cluster)
    data, snapshot = cluster.plan.path("dcs"), cluster.plan.path("snapshot")

    send(cluster.store, signal.SIGSTOP)
    shutil.copytree(data, snapshot)
    send(cluster.store, signal.SIGCONT)
    if former == "follows":
        switch_to(cluster, new)
    else:
        cluster.lose_host(old)
        cluster.end_lease(old)
    assert cluster.wait_leader(other_than=old) == new
    running = [name for name in cluster.names if name != old or former == "follows"]
    records = [Path(cluster.plan.data_dir(cluster.plan.node(name)), "pgctl.promotion.json") for name in running]
    cluster.wait("the promotion is recorded", lambda: all(map(Path.exists, records)))
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.store.kill()
        cluster.store.wait()
        shutil.rmtree(data)
        shutil.move(snapshot, data)
        cluster.start_store()
        if former != "follows":
            cluster.start_agent(old)
        cluster.wait("it leads again", lambda: cluster.leader() == new and cluster.writable(new))
        writer.wait_more(20)
        cluster.wait_healthy()
    assert writer.lost() == () and not overlaps(detector.spans)
    assert f"the DCS has lost the promotion of {new}" in cluster.log(old)


@pytest.mark.slow
@pytest.mark.store("etcd3")
def test_a_full_etcd_is_named_with_its_fix(build: Build, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ETCD_QUOTA_BACKEND_BYTES", str(4 << 20))
    cluster = build(nodes=2).start()
    leader = cluster.wait_leader()
    with pytest.raises((StoreUnreachable, OutcomeUnknown), match="space exceeded"):  # etcd may apply the write that fills it
        for _ in range(1000):
            cluster.raw_put("filler", "x" * 500_000)
    cluster.query(leader, "CREATE TABLE written (id int)")
    checked, doctor = cluster.pgctl("list", "--check"), cluster.pgctl("doctor")
    assert checked.returncode == doctor.returncode == 1
    assert "NOSPACE" in checked.stderr and "NOSPACE" in doctor.stdout and "alarm disarm" in doctor.stdout


@pytest.mark.slow
def test_a_leader_whose_agent_stops_waits_for_a_standby_that_restarts(build: Build, tmp_path: Path) -> None:
    """Otherwise it leaves the leader lock to expire, and writes wait for a ttl."""
    gate = tmp_path / "gate"
    waits = {"restore_command": f"while [ -e {gate} ]; do sleep 0.05; done; false"}
    cluster = build({"postgresql": {"recovery_conf": waits}}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    gate.touch()
    with cluster.begin("restart", standby, "--force") as restart:
        cluster.wait("it is down", lambda: "starting up" in refusal(cluster, standby))
        cluster.signal_agent(leader, signal.SIGTERM)
        cluster.wait("the leader decides", lambda: "lead.65" in (log := cluster.log(leader)) or "no switchover" in log)
        gate.unlink()
        restart.communicate(timeout=60)
    assert "no switchover" not in cluster.log(leader)
    assert cluster.wait_leader(other_than=leader) == standby and "lead.70" in cluster.log(leader)


@contextmanager
def stuck_in_restart(cluster: Cluster, standby: str):
    """Its restore_command does not return while the gate exists. Yields the gate, and the command that waits."""
    gate = Path(cluster.plan.path(standby, "gate"))
    gate.touch()
    with cluster.begin("restart", standby, "--force") as restart:
        try:
            cluster.wait("it is starting", lambda: "starting up" in refusal(cluster, standby))
            yield gate, restart
        finally:
            gate.unlink(missing_ok=True)


@pytest.mark.slow
def test_a_standby_that_is_stuck_in_a_restart_follows_a_new_leader(build: Build) -> None:
    cluster = build(GATED).start()
    stuck, other = cluster.replicas()
    conf = Path(cluster.plan.path(stuck, "data"))
    with stuck_in_restart(cluster, stuck) as (gate, restart):
        assert cluster.pgctl("switchover", "--candidate", other, "--force").returncode == 0
        port = f"port={cluster.plan.node(other).port}"
        cluster.wait("its new upstream", lambda: any(port in each.read_text() for each in conf.glob("*.conf")), 90)
        assert restart.poll() is None
        gate.unlink()
        assert restart.wait(60) == 0
    cluster.wait_healthy()


@pytest.mark.slow
def test_a_standby_that_is_stuck_in_a_restart_is_rewound_if_it_has_diverged(build: Build) -> None:
    cluster = build(GATED).start()
    leader, (stuck, behind) = cluster.wait_leader(), cluster.replicas()
    cluster.lose_host(behind)
    cluster.wait("one stream", lambda: cluster.query(leader, "SELECT count(*) FROM pg_stat_replication") == [(1,)])
    cluster.query(leader, "CREATE TABLE diverged ()")
    has_table = "SELECT to_regclass('diverged') IS NOT NULL"
    cluster.wait("it has the table", lambda: cluster.query(stuck, has_table) == [(True,)])
    with stuck_in_restart(cluster, stuck) as (_, restart):
        cluster.lose_host(leader)
        cluster.end_lease(leader)
        cluster.start_agent(behind)
        cluster.wait(
            "the other is in the election", lambda: " race." in cluster.log(behind) and not refusal(cluster, behind)
        )
        cluster.pgctl("failover", "--candidate", behind, "--force")
        assert cluster.wait_leader(other_than=leader) == behind
        cluster.wait("the rewind", lambda: "rewind starts" in cluster.log(stuck), 90)
        assert restart.wait(60) == 3  # the server was still starting when the agent ended the restart
    cluster.wait_healthy(names=(stuck, behind))
    assert cluster.query(stuck, has_table) == [(False,)]


def refusal(cluster: Cluster, name: str) -> str:
    try:
        cluster.connect(name).close()
    except psycopg2.OperationalError as error:
        return str(error)
    return ""


def test_a_failover_to_a_candidate_that_cannot_catch_up_is_carried_out(build: Build) -> None:
    cluster = build({"primary_stop_timeout": 3, "postgresql": {"parameters": PATIENT}}, nodes=2).start()
    leader, (candidate,) = cluster.wait_leader(), cluster.replicas()
    ((sender,),) = cluster.query(leader, "SELECT pid FROM pg_stat_replication")
    send_all([sender], signal.SIGSTOP)
    try:
        cluster.query(leader, "CREATE TABLE wide AS SELECT generate_series(1, 200000)")
        failover = ("failover", "--candidate", candidate)
        # An agent reuses its WAL positions for a moment, so the first answer may be older than that commit.
        cluster.wait("the lag is known", lambda: "MB behind" in cluster.pgctl(*failover, "--dry-run").stdout)
        done = cluster.pgctl(*failover, "--force", timeout=120)
    finally:
        send_all([sender], signal.SIGCONT)
    assert done.returncode == 0 and cluster.wait_leader(other_than=leader) == candidate, done
    assert "will be lost" in done.stderr
    cluster.wait_healthy()


@pytest.mark.parametrize("mode", ["resume", "pause"])
def test_a_failover_does_not_wait_for_a_crash_recovery_that_does_not_end(build: Build, mode: str) -> None:
    cluster = build(nodes=2).start()
    leader, (candidate,) = cluster.wait_leader(), cluster.replicas()
    assert cluster.pgctl(mode, "--wait").returncode == 0
    ((data_dir, walwriter),) = cluster.query(
        leader, "SELECT current_setting('data_directory'), pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"
    )
    # Recovery reads this file, and a pipe lets it wait.
    origins = Path(data_dir, "pg_logical", "replorigin_checkpoint")
    origins.unlink()
    os.mkfifo(origins)
    send_all([walwriter], signal.SIGKILL)
    with origins.open("wb"):
        origins.unlink()
        cluster.wait("it recovers", lambda: cluster.member(leader).state == "starting")
        done = cluster.pgctl("failover", "--candidate", candidate, "--force", timeout=120)
    assert done.returncode == 0 and cluster.wait_leader(other_than=leader) == candidate, done
    assert "does not come up or answer: kill it" in cluster.log(leader) and not cluster.writable(leader)
    assert cluster.pgctl("resume").returncode == 0
    cluster.wait_healthy()
