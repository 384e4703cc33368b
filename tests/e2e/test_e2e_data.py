"""What becomes of a member's data: sound data is kept, whatever keeps its server from starting."""

import os
import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest

from pgctl.postgresql.operations import remove_data
from tests import process
from tests.e2e.editing import edit

pytestmark = pytest.mark.e2e


def data_dir(cluster, name):
    return Path(cluster.plan.data_dir(cluster.plan.node(name)))


def identity(cluster, name):
    """Of the files, not of their contents: a copy has others."""
    return os.stat(data_dir(cluster, name) / "PG_VERSION").st_ino


def is_new_copy(cluster, name, before):
    with suppress(FileNotFoundError):  # it is being made
        return identity(cluster, name) != before
    return False


@pytest.mark.slow
def test_a_standby_that_cannot_start_keeps_its_data_and_says_why(build):
    cluster = build(nodes=2).start()
    (name,) = cluster.replicas()
    before, data = identity(cluster, name), data_dir(cluster, name)

    def told(*words):
        output = cluster.pgctl("list", "--check")
        return output.returncode == 1 and all(word in output.stdout and word in output.stderr for word in words)

    cluster.signal_agent(name, 19)  # its server must not come back before the port is taken
    cluster.kill_server(name)
    with socket.create_server(("127.0.0.1", cluster.plan.node(name).port)):
        cluster.signal_agent(name, 18)
        cluster.wait("the port is named", lambda: told("is in use"))
        cluster.wait("it was tried again and again", lambda: cluster.log(name).count("start failed") >= 5)
        assert "is in use" in cluster.pgctl("explain").stdout
        assert told("is in use"), "also after the agent has read the server's log"
    cluster.wait_healthy()
    assert identity(cluster, name) == before
    assert cluster.pgctl("list", "--check").returncode == 0

    (data / "postgresql.auto.conf").write_text("ssl = on\nssl_cert_file = 'PG_VERSION'\n")
    cluster.kill_server(name)
    cluster.wait("the certificate is named", lambda: told("certificate"))
    cluster.wait("it was tried again and again", lambda: cluster.log(name).count("start failed") >= 10)
    (data / "postgresql.auto.conf").write_text("")
    # Whoever mends something does not wait for the next try: a changed setting brings it on.
    assert cluster.pgctl("edit-config", "--force", "-s", "maximum_lag_on_failover=2000000").returncode == 0
    cluster.wait_healthy()
    assert identity(cluster, name) == before


ROWS = "SELECT count(*) FROM diverged"


def kept(cluster, name):
    """What was set aside, oldest first."""
    data = data_dir(cluster, name)
    return sorted(data.parent.glob(f"{data.name}.diverged-*"))


def test_rows_that_nobody_else_has_are_kept(build):
    """Where pg_rewind is off: as long as the settings say so in its place, then beside it; and at an order, too."""
    cluster = build(nodes=2).start()

    def settings(**changes):
        pairs = [word for name, value in changes.items() for word in ("-s", f"postgresql.{name}={value}")]
        assert cluster.pgctl("edit-config", "--force", *pairs).returncode == 0

    def faulty(name, *words):
        output = cluster.pgctl("list", "--check")
        return output.returncode == 1 and all(f" {name}: " in output.stdout and word in output.stderr for word in words)

    settings(use_pg_rewind="false", remove_data_directory_on_diverged_timelines="false")
    former = cluster.wait_leader()
    before = identity(cluster, former)
    cluster.diverge(former)
    cluster.start_agent(former)
    cluster.wait("an operator is asked for", lambda: faulty(former, "diverged", "pgctl reinit"))
    assert cluster.query(former, ROWS) == [(1000,)]

    settings(remove_data_directory_on_diverged_timelines="null")
    cluster.wait_healthy()
    assert cluster.query(former, ROWS) == [(0,)]
    (aside,) = kept(cluster, former)
    assert os.stat(aside / "PG_VERSION").st_ino == before and str(aside) in cluster.log(former)
    cluster.wait("status names them", lambda: f"rm -r {aside}" in cluster.pgctl("status", "-f", "json").stdout)
    cluster.wait("it is told what was lost", lambda: " transaction" in cluster.pgctl("history").stdout)

    # A server that cannot even recover proves nothing: it is kept until somebody orders a copy, and then beside it.
    leader = cluster.wait_leader()
    cluster.diverge(leader)
    cluster.break_rewind(leader)
    cluster.start_agent(leader)
    advice = f"`pgctl reinit {cluster.plan.scope} {leader}`"
    cluster.wait("the WAL is missed", lambda: faulty(leader, "not locate a valid checkpoint record", advice))
    assert "`pgctl reinit`" in cluster.pgctl("explain", leader).stdout
    assert kept(cluster, leader) == []
    ordered = cluster.pgctl("reinit", cluster.plan.scope, leader, "--force", "--wait")
    assert ordered.returncode == 0, ordered.stdout + ordered.stderr
    cluster.wait_healthy()
    assert len(kept(cluster, leader)) == 1


def test_a_standby_promoted_by_hand_and_a_rewind_that_is_refused(build):
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    cluster.query(standby, "SELECT pg_promote(false)")
    cluster.wait("it is rewound", lambda: "rewind done" in cluster.log(standby), 90)
    cluster.wait_healthy()
    assert cluster.leader() == leader
    assert cluster.log(standby).count("rewind starts") <= 3

    before = identity(cluster, leader)
    for function in ("pg_read_binary_file(text)", "pg_read_binary_file(text, bigint, bigint, boolean)"):
        cluster.query(leader, f"REVOKE EXECUTE ON FUNCTION {function} FROM rewinder")
    cluster.diverge(leader)
    cluster.start_agent(leader)
    cluster.wait("the right is named", lambda: "may not read the files" in cluster.pgctl("list", "--check").stderr)
    for function in ("pg_read_binary_file(text)", "pg_read_binary_file(text, bigint, bigint, boolean)"):
        cluster.query(standby, f"GRANT EXECUTE ON FUNCTION {function} TO rewinder")
    cluster.wait_healthy()
    assert identity(cluster, leader) == before


@pytest.mark.expiry
def test_a_standby_whose_wal_is_gone_says_so_and_gets_a_new_copy(build):
    """Its slot was dropped while it was away, as member_slots_ttl does, and the leader went on."""
    cluster = build(nodes=2).start()
    leader, (name,) = cluster.wait_leader(), cluster.replicas()
    off = "postgresql.remove_data_directory_on_diverged_timelines"
    changes = (f"{off}=false", "member_slots_ttl=0", "postgresql.parameters.wal_keep_size=16MB")
    assert cluster.pgctl("edit-config", "--force", *(word for one in changes for word in ("-s", one))).returncode == 0
    cluster.signal_agent(name, 19)
    cluster.kill_server(name)
    cluster.wait("the slot is gone", lambda: cluster.query(leader, "SELECT 1 FROM pg_replication_slots") == [], 90)
    cluster.query(leader, "CREATE TABLE more (id int)")
    for _ in range(5):
        cluster.query(leader, "INSERT INTO more VALUES (1)")
        cluster.query(leader, "SELECT pg_switch_wal()")
        cluster.query(leader, "CHECKPOINT")
    before = identity(cluster, name)
    cluster.signal_agent(name, 18)
    cluster.wait(
        "it is said", lambda: "neither the leader nor an archive has" in cluster.pgctl("list", "--check").stderr, 90
    )
    assert identity(cluster, name) == before
    assert cluster.pgctl("edit-config", "--force", "-s", f"{off}=null").returncode == 0
    cluster.wait("it has a new copy", lambda: is_new_copy(cluster, name, before))
    cluster.wait_healthy()
    assert cluster.query(name, "SELECT count(*) FROM more") == [(5,)]
    assert identity(cluster, name) != before and kept(cluster, name) == []


def test_what_data_that_is_gone_left_in_other_places_keeps_no_copy_away(build, tmp_path):
    """Somebody deleted the data directory, and neither its tablespace nor its WAL. pg_basebackup wants both empty."""
    space, copied, wal = (tmp_path / name for name in ("space", "copied", "wal"))
    cluster = build(nodes=2)
    options = {"waldir": str(wal), "tablespace-mapping": f"{space}={copied}"}
    edit(cluster.plan, "pg2", lambda document: document["postgresql"].update(basebackup=options))
    space.mkdir()
    cluster.start_store()
    cluster.start_agent("pg1")
    cluster.wait_leader(timeout=120)
    cluster.query("pg1", f"CREATE TABLESPACE elsewhere LOCATION '{space}'")
    cluster.query("pg1", "CREATE TABLE there (id int) TABLESPACE elsewhere")
    cluster.start_agent("pg2")
    cluster.wait_healthy(120)
    cluster.kill_agent("pg2")
    cluster.kill_server("pg2")
    shutil.rmtree(data_dir(cluster, "pg2"))
    assert os.listdir(copied) and os.listdir(wal)
    cluster.start_agent("pg2")
    cluster.wait("it has a new copy", (data_dir(cluster, "pg2") / "PG_VERSION").exists)
    cluster.wait_healthy(120)
    assert cluster.query("pg2", "SELECT count(*) FROM there") == [(0,)]
    assert (data_dir(cluster, "pg2") / "pg_wal").resolve() == wal
    assert list(tmp_path.glob("copied.left-*/PG_*"))


@pytest.fixture
def volume():
    """The small disk, which is empty before and after. Name it before `build`, so that the cluster has stopped by then."""
    path = os.environ.get("PGCTL_SMALL_DISK")
    if not path:
        pytest.skip("needs a small disk, which `make test` as root mounts")
    remove_data.empty(Path(path), keep=frozenset())
    yield path
    remove_data.empty(Path(path), keep=frozenset())


@pytest.mark.xdist_group("small disk")
def test_a_volume_of_its_own_is_not_set_aside(volume, build):
    """It cannot be renamed: what only this member has stays where it is, and is told, until somebody orders a copy."""
    cluster = build(nodes=2)
    small = {"min_wal_size": "32MB", "max_wal_size": "32MB", "wal_keep_size": "16MB"}
    settings = {**cluster.plan.dcs_settings, "postgresql": {"parameters": small, "use_pg_rewind": False}}

    def configure(document):
        document["bootstrap"]["dcs"] = {**document["bootstrap"]["dcs"], **settings}
        if document["name"] == "pg1":
            document["postgresql"]["data_dir"] = volume

    for name in cluster.names:
        edit(cluster.plan, name, configure)
    os.chmod(volume, 0o700)
    data_dir(cluster, "pg1").parent.mkdir(exist_ok=True)
    data_dir(cluster, "pg1").symlink_to(volume)
    cluster.start_store()
    cluster.start_agent("pg1")
    cluster.wait_leader(timeout=120)
    cluster.start_agent("pg2")
    cluster.wait_healthy(120)
    before = identity(cluster, "pg1")
    cluster.diverge("pg1")
    cluster.start_agent("pg1")

    def told():
        said = cluster.pgctl("list", "--check")
        return said.returncode == 1 and "is a volume of its own" in said.stderr and "`pgctl reinit`" in said.stderr

    cluster.wait("it is told", told)
    assert identity(cluster, "pg1") == before
    ordered = cluster.pgctl("reinit", cluster.plan.scope, "pg1", "--force", "--wait")
    assert ordered.returncode == 0, ordered.stdout + ordered.stderr
    cluster.wait_healthy()
    assert cluster.query("pg1", ROWS) == [(0,)]


@pytest.mark.xdist_group("small disk")
def test_an_abandoned_slot_is_kept_until_it_would_fill_the_disk_and_its_consumer_then_gets_an_error(volume, build):
    cluster = build(nodes=1, head_start=False)
    small = {"min_wal_size": "4MB", "max_wal_size": "8MB", "wal_keep_size": "16MB", "wal_level": "logical"}

    def configure(document):
        document["bootstrap"]["dcs"] |= {**cluster.plan.dcs_settings, "postgresql": {"parameters": small}}
        document["bootstrap"]["initdb"] = [*document["bootstrap"].get("initdb", ()), {"wal-segsize": "1"}]
        document["postgresql"]["data_dir"] = volume

    edit(cluster.plan, "pg1", configure)
    os.chmod(volume, 0o700)
    data_dir(cluster, "pg1").parent.mkdir(exist_ok=True)
    data_dir(cluster, "pg1").symlink_to(volume)
    cluster.start_store()
    cluster.start_agent("pg1")
    cluster.wait_leader(timeout=120)
    create = "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')"
    for sql in create, "CREATE TABLE t ()", "SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)":
        cluster.query("pg1", sql)
    cluster.wait("the slot is a finding", lambda: "cdc" in cluster.pgctl("doctor").stdout)

    written_mb = 0
    while cluster.query("pg1", "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'cdc' AND slot_type = 'logical'"):
        ((end,),) = cluster.query("pg1", "SELECT pg_logical_emit_message(true, 'load', repeat('x', 4000000)) - '0/0'")
        written_mb += 4
        cluster.wait("the agent has seen that", lambda end=end: cluster.read().status.optime >= end)
    assert written_mb > 16

    cluster.wait("the loss is reported", lambda: "logical slot cdc is lost" in cluster.pgctl("list", "--check").stderr)
    with pytest.raises(psycopg2.errors.DuplicateObject):
        cluster.query("pg1", create)
    for _ in range(25):  # more than the whole disk
        cluster.query("pg1", "SELECT pg_logical_emit_message(true, 'load', repeat('x', 4000000))")
        cluster.query("pg1", "CHECKPOINT")


def replace_by_copy(data: Path) -> None:
    copy = data.with_name("copy")
    subprocess.run(["cp", "-a", data, copy], check=False, timeout=60)  # files may vanish meanwhile
    data.rename(data.with_name("moved"))
    copy.rename(data)


NO_RESTART = {"primary_start_timeout": 0}
LOSSES = {
    "moved": lambda data: data.rename(data.with_name("moved")),
    "replaced": replace_by_copy,
    "removed": lambda data: shutil.rmtree(data, ignore_errors=True),
    "inaccessible": lambda data: data.chmod(0),
    "without postmaster.pid": lambda data: (data / "postmaster.pid").unlink(),
    "without pg_control": lambda data: (data / "global" / "pg_control").unlink(),
}


@pytest.mark.parametrize(
    "lose",
    [
        pytest.param(lose, id=name, marks=[] if name in ("replaced", "removed") else [pytest.mark.slow])
        for name, lose in LOSSES.items()
    ],
)
def test_a_primary_that_runs_on_without_its_data_is_stopped_before_another_leads(build, lose):
    cluster = build(nodes=2, settings=NO_RESTART).start()
    leader = cluster.wait_leader()
    server = cluster.server(leader)
    try:
        lose(data_dir(cluster, leader))
        cluster.wait("another member has the key", lambda: cluster.leader() not in (None, leader))
        assert not process.alive(server)
    finally:
        process.send(server, signal.SIGQUIT)
        with suppress(FileNotFoundError):
            data_dir(cluster, leader).chmod(0o700)
    cluster.wait_leader(other_than=leader)
    assert "Traceback" not in cluster.log(leader), cluster.last_words(40)


def test_a_backend_that_outlives_its_postmaster_cannot_commit_after_another_leads(build):
    cluster = build(nodes=2, settings=NO_RESTART).start()
    leader = cluster.wait_leader()
    busy = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'DO %'"
    with ThreadPoolExecutor() as pool, closing(cluster.connect(leader)) as session:
        cursor, backend = session.cursor(), process.identify(session.get_backend_pid())
        cursor.execute("SET statement_timeout = 0")
        pool.submit(cursor.execute, "DO 'BEGIN LOOP END LOOP; END'")
        try:
            cluster.wait("the statement runs", lambda: cluster.query(leader, busy) == [(1,)])
            cluster.kill_server(leader)
            cluster.wait("the key is given up", lambda: cluster.leader() != leader)
            assert not process.alive(backend)
        finally:
            process.send(backend, signal.SIGKILL)
