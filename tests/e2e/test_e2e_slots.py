"""Slots that outlive their leader: standbys keep the log for each other, and a logical consumer misses nothing.

One cluster, hurt in the order of the tests. What each version does for a logical slot is named in `docs/internals/slots.md`.
"""

from collections.abc import Iterator
from contextlib import suppress

import psycopg2
import pytest

from pgctl.model.wal import lsns
from tests.e2e import cluster as clusters
from tests.e2e.cluster import QUICK, Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.pg(">= 13"), pytest.mark.xdist_group("slots")]

SETTINGS = {
    **QUICK,
    "slots": {"feed": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}},
    "ignore_slots": [{"name": "theirs"}],
    "postgresql": {
        "use_pg_rewind": True,
        "parameters": {
            "max_connections": 50,
            "shared_buffers": "16MB",
            "wal_level": "logical",
            "password_encryption": "scram-sha-256",
        },
    },
}
CHANGES = "SELECT data FROM pg_logical_slot_{}_changes('feed', NULL, NULL) WHERE data LIKE 'table public.t:%'"


class Consumer:
    """Inserts numbers, and takes what the slot gives of them, wherever the leader is."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.next, self.received = 1, set[int]()

    def insert(self, count: int) -> None:
        for _ in range(count):
            self._run(f"INSERT INTO t VALUES ({self.next})")
            self.next += 1

    def consume(self) -> None:
        """Reads before it confirms: a statement that times out may have confirmed changes that it never returned."""
        for verb in ("peek", "get"):
            self.received |= {int(str(text).rpartition(":")[2]) for (text,) in self._run(CHANGES.format(verb))}

    def missed(self) -> set[int]:
        """Rows that are there and never came."""
        return {int(str(row[0])) for row in self._run("SELECT n FROM t")} - self.received

    def _run(self, sql: str) -> list[tuple[object, ...]]:
        found: list[list[tuple[object, ...]]] = []

        def done() -> bool:
            leader = self.cluster.leader()
            with suppress(psycopg2.Error):
                if leader is not None and self.cluster.writable(leader):
                    found.append(self.cluster.query(leader, sql))
            return bool(found)

        self.cluster.wait(f"the leader does {sql!r}", done, 30)
        return found[-1]


def slots(cluster: Cluster, name: str, kind: str = "physical") -> set[str]:
    rows = cluster.query(name, f"SELECT slot_name FROM pg_replication_slots WHERE slot_type = '{kind}' AND NOT temporary")
    return {str(row[0]) for row in rows}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    if reason := clusters.why_not("etcd3"):
        pytest.skip(reason)
    with Cluster(str(tmp_path_factory.mktemp("slots")), dcs="etcd3", settings=SETTINGS, head_start=True).running() as made:
        yield made


@pytest.fixture(scope="module")
def consumer(running: Cluster) -> Consumer:
    running.query(running.wait_leader(), "CREATE TABLE t (n int)")
    return Consumer(running)


def settle(consumer: Consumer) -> None:
    """The consumer has caught up, and every standby says that its slot is ready."""
    cluster = consumer.cluster

    def ready() -> bool:
        with suppress(psycopg2.Error):
            if all(slots(cluster, name, "logical") == {"feed"} for name in cluster.names):
                consumer.consume()
                _cycles(consumer)
                return all((member := cluster.member(name)) and not member.unready_slots for name in cluster.replicas())
        consumer.insert(1)
        with suppress(psycopg2.Error):
            cluster.query(cluster.wait_leader(), "CHECKPOINT")  # a slot restarts at a record of running transactions
        consumer.consume()
        return False

    cluster.wait("the slot is ready everywhere", ready, 120)
    cluster.wait_healthy()


def _cycles(consumer: Consumer) -> None:
    """Every standby's agent has looked at its server again."""
    cluster = consumer.cluster
    consumer.insert(1)
    text = str(cluster.query(cluster.wait_leader(), "SELECT pg_current_wal_lsn()")[0][0])
    now = lsns.parse(text)

    def looked() -> bool:
        return all((member := cluster.member(name)) and (member.xlog_location or 0) >= now for name in cluster.replicas())

    cluster.wait(f"all have told of {text}", looked, 30)


def test_every_member_keeps_the_log_for_every_other(running: Cluster) -> None:
    """And lets go of it as they move on, whether or not anybody streams through the slot."""
    leader = running.wait_leader()
    running.query(leader, "SELECT pg_create_physical_replication_slot('theirs', true)")
    for name in running.names:
        others = set(running.names) - {name} | ({"theirs"} if name == leader else set())
        running.wait(
            f"{name} has slots for {others}",
            lambda name=name, others=others: slots(running, name) == others,
            20,
        )
    running.query(leader, "SELECT pg_switch_wal()")
    at = running.query(leader, "SELECT pg_current_wal_lsn()")[0][0]
    moved = f"SELECT bool_and(restart_lsn >= '{at}') FROM pg_replication_slots WHERE slot_type = 'physical'"
    running.query(leader, "CHECKPOINT")
    running.wait_replayed(leader)
    for name in running.replicas():
        running.query(name, "CHECKPOINT")  # the leader's slot follows only as far as the last restartpoint
        running.wait(
            f"the slots on {name} moved",
            lambda name=name: running.query(name, moved) == [(True,)],
            20,
        )


def test_a_logical_consumer_misses_nothing_in_a_switchover(consumer: Consumer) -> None:
    cluster = consumer.cluster
    settle(consumer)
    consumer.insert(10)
    wanted = cluster.replicas()[0]
    done = cluster.pgctl("switchover", "--candidate", wanted, "--force")
    assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words()
    consumer.insert(10)
    consumer.consume()
    assert consumer.missed() == set(), cluster.last_words(40)
    assert "not ready here" not in cluster.log(wanted)
    cluster.wait_healthy()


def test_after_the_loss_of_a_host_a_slot_continues_only_if_its_consumer_has_waited(consumer: Consumer) -> None:
    cluster = consumer.cluster
    settle(consumer)
    lost = cluster.wait_leader()
    has_waited = int(cluster.query(lost, "SHOW server_version_num")[0][0]) >= 170000
    cluster.wait("the forecast", lambda: ("wait for no standby (feed)" in cluster.pgctl("status").stdout) is not has_waited)
    consumer.insert(10)
    cluster.lose_host(lost)
    heir = cluster.wait_leader(other_than=lost)
    consumer.insert(10)
    if has_waited:
        consumer.consume()
        assert consumer.missed() == set(), cluster.last_words(40)
    else:
        cluster.wait("the loss is reported", lambda: "logical slot feed is lost" in cluster.pgctl("list", "--check").stderr)
        with pytest.raises(psycopg2.Error, match="physical replication slot"):
            cluster.query(heir, CHANGES.format("peek"))
        cluster.query(heir, "SELECT pg_drop_replication_slot('feed')")
    cluster.heal()


def test_a_slot_that_is_not_ready_blocks_a_switchover_and_its_loss_is_an_error(consumer: Consumer) -> None:
    cluster = consumer.cluster
    settle(consumer)
    leader, (wanted, _) = cluster.wait_leader(), cluster.replicas()
    # A new clone begins after the consumer's position, so it has no use for the slot until the consumer reads again.
    for statement in "INSERT INTO t VALUES (0)", "SELECT pg_switch_wal()", "INSERT INTO t VALUES (0)", "CHECKPOINT":
        cluster.query(leader, statement)
    assert cluster.pgctl("reinit", wanted, "--force", "--wait").returncode == 0
    cluster.wait("it says so", lambda: (member := cluster.member(wanted)) is not None and member.unready_slots == ("feed",))
    cluster.wait_healthy()
    checked = cluster.pgctl("list", "--check")
    assert checked.returncode == 1 and f"{wanted}: logical slot feed is not ready" in checked.stderr, checked.stderr
    order = ("switchover", "--candidate", wanted, "--force")
    refused = cluster.pgctl(*order)
    assert refused.returncode == 1 and "not ready (feed)" in refused.stdout + refused.stderr and cluster.leader() == leader
    assert "but the slots" in cluster.pgctl(*order, "--allow-slot-loss", "--dry-run").stdout
    assert cluster.pgctl(*order, "--allow-slot-loss").returncode == 0, cluster.last_words()
    cluster.wait("the loss is reported", lambda: "logical slot feed is lost" in cluster.pgctl("list", "--check").stderr)
    cluster.wait("no member has it", lambda: not any(slots(cluster, name, "logical") for name in cluster.names))
    with pytest.raises(psycopg2.errors.DuplicateObject):
        cluster.query(wanted, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')")
    cluster.query(wanted, "SELECT pg_drop_replication_slot('feed')")
    cluster.wait("the agent creates it again", lambda: slots(cluster, wanted, "logical") == {"feed"})
    cluster.wait("it is lost no more", lambda: "is lost" not in cluster.pgctl("list", "--check").stderr)


def test_in_pause_nothing_is_dropped_and_after_it_a_strangers_slot_goes(running: Cluster) -> None:
    leader = running.wait_leader()
    assert running.pgctl("pause", "--wait").returncode == 0
    running.query(leader, "SELECT pg_create_physical_replication_slot('stray', true)")
    running.query(
        leader,
        "SELECT pg_create_physical_replication_slot('theirs', true)"
        " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'theirs')",
    )
    cycles = running.query(leader, "SELECT clock_timestamp() + '2.5 s'")[0][0]
    running.wait(
        "two cycles have gone by", lambda: running.query(leader, f"SELECT clock_timestamp() > '{cycles}'") == [(True,)], 10
    )
    assert "stray" in slots(running, leader)
    assert running.pgctl("resume", "--wait").returncode == 0
    running.wait("the stray slot is gone", lambda: "stray" not in slots(running, leader), 10)
    assert "theirs" in slots(running, leader)
    assert "stray belongs to no member and no setting" in running.log(leader)
