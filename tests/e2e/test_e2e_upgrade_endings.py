"""A live upgrade can always be ended: by its own error, by an operator, and after the loss of the new primary."""

import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2
import pytest

from pgctl.model.features.upgrade import Step
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import Build
from tests.e2e.live_upgrade import begin, first, version
from tests.e2e.upgrading import all_hosts, left_over, prepare_live, remove_column_marks
from tests.e2e.writer import Writer
from tests.signals import send_all

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900)]

SCHEMA = """CREATE ROLE app LOGIN PASSWORD 'app'; CREATE TABLE item (id serial PRIMARY KEY);
CREATE TABLE gate (id int PRIMARY KEY); GRANT ALL ON item, item_id_seq TO app"""


@pytest.fixture
def ready(build: Build, monkeypatch: pytest.MonkeyPatch, to: int) -> Cluster:
    cluster = prepare_live(build(), monkeypatch).start()
    cluster.query(cluster.wait_leader(), SCHEMA)
    return cluster


def wait_step(cluster: Cluster, step: Step) -> None:
    cluster.wait(f"the upgrade is {step}", lambda: (now := cluster.read()) is not None and now.upgrade.step == step, 240)


@contextmanager
def held_up(cluster: Cluster, to: int) -> Iterator[list[str]]:
    """An upgrade whose comparison waits for a lock, as if it took long. Afterwards the list has what the command said."""
    said, leader = list[str](), cluster.wait_leader()
    waits = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name = 'pgctl upgrade'"
    with closing(cluster.connect(leader)) as session, session.cursor() as cursor, begin(cluster, to) as command:
        try:
            cursor.execute("BEGIN; LOCK gate")
            cluster.wait("the comparison waits", lambda: bool(cluster.query(leader, waits)), 240)
            yield said
            said.append(command.communicate(timeout=200)[0])
        finally:
            command.kill()
    assert command.returncode == 1, said
    cluster.wait_healthy(200)
    cluster.wait("nothing is left of it", lambda: not left_over(cluster))
    assert to not in {version(cluster, name) for name in cluster.names}


def test_replication_that_stops_ends_the_upgrade_with_its_error(ready: Cluster, to: int) -> None:
    with held_up(ready, to) as said:
        ready.query(ready.wait_leader(), "ALTER TABLE item ADD note text; INSERT INTO item DEFAULT VALUES")
    assert 'missing replicated column: "note"' in said[0], said


def test_a_statement_that_leaves_no_trace_is_told_at_once_and_ends_the_upgrade(ready: Cluster, to: int) -> None:
    leader = ready.wait_leader()
    ready.query(leader, "INSERT INTO item DEFAULT VALUES")
    with held_up(ready, to) as said:
        ready.query(leader, "ALTER TABLE item ALTER id TYPE int USING id + 1")
        for command in ("status", "list"):
            ready.wait(f"{command} tells it", lambda command=command: "in public.item" in ready.pgctl(command).stdout)
        ready.query(leader, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query = 'BEGIN; LOCK gate'")
    assert "the rows of the two versions differ" in said[0], said


def test_a_handover_that_fails_in_the_shutdown_is_not_tried_again(ready: Cluster, to: int) -> None:
    leader = ready.wait_leader()
    ready.pgctl("edit-config", "--force", "-s", "primary_stop_timeout=5")
    with Writer(ready) as writer, begin(ready, to) as command:
        ((pid,),) = ready.query(leader, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'autovacuum launcher'")
        send_all([pid], signal.SIGSTOP)  # the shutdown waits for it, and is forced
        said = command.communicate(timeout=280)[0]
        writer.wait_more(5)
    assert command.returncode == 1 and "did not shut down cleanly" in said, said
    ready.heal(200)
    assert ready.log(leader).count("clients are disconnected for the switchover") == 1 and writer.lost() == ()
    assert to not in {version(ready, name) for name in ready.names} and not left_over(ready)


def test_a_client_that_overrides_read_only_gets_no_acknowledgement(ready: Cluster, to: int) -> None:
    with held_up(ready, to) as said:
        session = all_hosts(ready, [first(ready)], target_session_attrs="any")
        with closing(session), session.cursor() as cursor, pytest.raises(psycopg2.OperationalError):
            cursor.execute("BEGIN READ WRITE; INSERT INTO item DEFAULT VALUES; COMMIT")
    assert "a client wrote to the server that only follows" in said[0], said


def test_a_cancellation_leaves_the_cluster_as_it_was_and_a_switchover_wins(ready: Cluster, to: int) -> None:
    leader = ready.wait_leader()
    with Writer(ready) as writer:
        with held_up(ready, to) as said:
            ready.wait("list shows it", lambda: f"{leader}: comparing" in ready.pgctl("list").stdout)
            done = ready.pgctl("upgrade", "--cancel", timeout=200)
            assert done.returncode == 0 and "runs as before" in done.stdout, done
        assert "it was cancelled by" in said[0] and ready.leader() == leader and writer.failed == 0
        with held_up(ready, to) as said:
            done = ready.pgctl("switchover", "--force", timeout=200)
            assert ready.leader() != leader, done
        assert "a switchover or failover is requested" in said[0], said
    assert writer.lost() == ()


def test_it_is_cancelled_while_pg_upgrade_works(ready: Cluster, to: int) -> None:
    """Live, the standby has been promoted by then. In place, the leader prepares a data directory."""
    leader, base = ready.wait_leader(), Path(ready.plan.directory)
    with Writer(ready) as writer:
        remove_column_marks(ready)
        for way in ((), ("--in-place",)):
            with ready.begin("upgrade", "--to", str(to), "--force", *way) as command:
                ready.wait("a data directory is prepared", lambda: any(base.glob("*/data.upgrade")), 300)
                done = ready.pgctl("upgrade", "--cancel", timeout=300)
                said = command.communicate(timeout=300)[1]
            assert done.returncode == 0 and "it was cancelled by" in said, (done, said)
            ready.wait_healthy(200)
            ready.wait(
                "nothing is left of it",
                lambda: not left_over(ready) and {each.suffix for each in base.glob("*/data.*")} == {".lock"},
            )
    assert ready.leader() == leader and writer.failed == 0 and writer.lost() == ()


def test_the_cluster_falls_back_by_itself_if_the_new_version_accepted_no_write(ready: Cluster, to: int) -> None:
    leader = ready.wait_leader()
    with Writer(ready) as writer, begin(ready, to) as command:
        wait_step(ready, Step.FOLLOWING)
        lost = first(ready)
        # Its agent passes the last check. It then cannot remove the mark of its data, and so never claims them.
        mark = Path(ready.plan.data_dir(ready.plan.node(lost)), "pgctl.yields.json")
        ready.signal_agent(lost, signal.SIGSTOP)
        mark.unlink()
        mark.mkdir()
        ready.signal_agent(lost, signal.SIGCONT)
        wait_step(ready, Step.UPGRADED)
        ready.lose_host(lost)
        ready.end_lease(lost)
        said = command.communicate(timeout=200)[0]
        writer.wait_more(5)
    assert command.returncode == 1 and "has accepted no write" in said, said
    assert ready.leader() == leader and writer.lost() == ()
    ready.heal(200)
    assert to not in {version(ready, name) for name in ready.names} and not left_over(ready)


def test_an_operator_falls_back_after_it_accepted_writes(ready: Cluster, to: int) -> None:
    leader = ready.wait_leader()
    done = ready.pgctl("upgrade", "--to", str(to), "--force", timeout=280)
    assert done.returncode == 0, done
    ready.query(ready.wait_leader(), "INSERT INTO item SELECT FROM generate_series(1, 50)")
    ready.wait("the rows arrive", lambda: len(ready.query(leader, "TABLE item")) == 50)
    for lost in sorted(set(ready.names) - {leader}, key=lambda name: name == first(ready)):
        ready.lose_host(lost)
        ready.end_lease(lost)
    assert "--back" in ready.pgctl("explain", leader).stdout
    ready.wait("no standby has taken over in time", lambda: "may have accepted writes" in ready.log(leader))
    assert ready.leader() is None
    done = ready.pgctl("upgrade", "--back", "--force", timeout=200)
    assert done.returncode == 0 and ready.wait_leader() == leader, done
    assert ready.query(leader, "INSERT INTO item DEFAULT VALUES RETURNING id") == [(100051,)]
    ready.heal(200)
    assert to not in {version(ready, name) for name in ready.names} and not left_over(ready)
