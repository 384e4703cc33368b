"""A cluster of the last release is updated member by member, while a client writes and a logical consumer reads.

In between, the command lines of both releases work with the agents of both. No acknowledged row and no change is missing.
"""

import json
import logging
import re
import select
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection

from pgctl.cli.demo.plan import SUPERUSER
from pgctl.model.settings.settings_table import NEW_CLUSTER
from pgctl.primitives.errors import ExitCode
from tests.e2e import cluster as clusters
from tests.e2e import last_release, store_outage
from tests.e2e.last_release import UpdatedCluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.store("etcd3"),
    pytest.mark.pg(">= 13"),
    pytest.mark.timeout(900),
]

TTL = 15
HAS_SLOT = "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'feed' AND confirmed_flush_lsn IS NOT NULL"
SETTINGS = {
    **NEW_CLUSTER,
    "ttl": TTL,
    "slots": {"feed": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}},
    "postgresql": {
        "use_pg_rewind": True,
        "parameters": {"max_connections": 50, "shared_buffers": "16MB", "wal_level": "logical"},
    },
}


class Consumer(threading.Thread):
    """Streams the slot from whichever member is the primary, and confirms each change after it has noted its row."""

    def __init__(self, cluster: UpdatedCluster) -> None:
        super().__init__(daemon=True)
        self.received: set[int] = set()
        self.done = threading.Event()
        self._cluster = cluster

    def run(self) -> None:
        while not self.done.wait(0.2):
            with suppress(psycopg2.Error):
                if primary := next(filter(self._cluster.writable, self._cluster.names), None):
                    self._stream(primary)

    def _stream(self, name: str) -> None:
        login = {"user": SUPERUSER, "password": self._cluster.plan.passwords["superuser"], "dbname": "postgres"}
        address = {"host": "127.0.0.1", "port": self._cluster.port(name)}
        with closing(psycopg2.connect(**address, **login, connection_factory=LogicalReplicationConnection)) as session:
            cursor = session.cursor()
            cursor.start_replication("feed", decode=True, status_interval=1)
            while not self.done.is_set():
                if (message := cursor.read_message()) is None:
                    select.select([cursor], [], [], 0.2)
                    continue
                if row := re.match(r"table public\.load: INSERT: id\[bigint\]:(\d+)", message.payload):
                    self.received.add(int(row[1]))
                cursor.send_feedback(flush_lsn=message.data_start)


@pytest.fixture
def cluster(tmp_path, bin_dir) -> Iterator[UpdatedCluster]:
    programs = last_release.programs() or pytest.skip("needs the last release: scripts/develop/last-release.sh")
    if reason := clusters.why_not("etcd3"):
        pytest.skip(reason)
    with UpdatedCluster(tmp_path / "cluster", programs, bin_dir, SETTINGS).running() as made:
        yield made


@contextmanager
def losing_nothing(cluster: UpdatedCluster) -> Iterator[Writer]:
    """Runs the client and the consumer during an update, and judges both at its end."""
    cluster.wait("the slot exists", lambda: bool(cluster.query(cluster.wait_leader(), HAS_SLOT)))
    consumer = Consumer(cluster)
    consumer.start()
    try:
        with SplitBrainDetector(cluster, period=0.1) as detector, Writer(cluster, pause=0.05) as writer:
            yield writer
            writer.wait_more(10)
        rows = {row_id for (row_id,) in cluster.query(cluster.wait_leader(), "SELECT id FROM load")}
        cluster.wait("the consumer has the last row", lambda: max(rows) in consumer.received)
    finally:
        consumer.done.set()
        consumer.join()
    assert writer.lost() == ()
    assert consumer.received == rows
    assert detector.overlaps == ()
    assert cluster.updated == set(cluster.names)
    for name in cluster.names:
        assert "Traceback" not in cluster.log(name)


def succeeds(cluster: UpdatedCluster, pgctl, *arguments: str, on: str = "") -> str:
    done = pgctl(*arguments, on=on)
    logging.getLogger("e2e").info("%s %s\n%s%s", pgctl.__name__, " ".join(arguments), done.stdout, done.stderr)
    assert done.returncode == 0, f"{pgctl.__name__} {arguments}\n{done.stdout}{done.stderr}{cluster.last_words()}"
    return done.stdout


def settle(cluster: UpdatedCluster, writer: Writer) -> None:
    """Waits until a standby is synchronous, and both have a copy of the slot that is ready."""

    def is_ready() -> bool:
        state = cluster.read()
        return state is not None and bool(state.sync.standbys) and not any(each.unready_slots for each in state.members)

    def has_slot(name: str) -> bool:
        with suppress(psycopg2.Error):
            return bool(cluster.query(name, HAS_SLOT))
        return False

    # A standby restarts to get its copy, and its key names no unready slot meanwhile.
    cluster.wait("all members have the slot", lambda: all(map(has_slot, cluster.names)), 120)
    cluster.wait_healthy()
    writer.wait_more(5)
    cluster.wait_published(*cluster.replicas())
    cluster.wait("a standby is synchronous, and the slot is ready", is_ready, 120)


def look(cluster: UpdatedCluster) -> None:
    """Both command lines show the same roles, and call the cluster healthy."""
    for pgctl in cluster.released_pgctl, cluster.pgctl:
        members = json.loads(succeeds(cluster, pgctl, "list", "-f", "json"))
        assert [member["Member"] for member in members if member["Role"] == "Leader"] == [cluster.leader()]
        assert sorted(member["State"] for member in members) == ["running", "streaming", "streaming"]
        assert "healthy" in succeeds(cluster, pgctl, "status")


def switch(cluster: UpdatedCluster, writer: Writer, pgctl, candidate: str) -> None:
    succeeds(cluster, pgctl, "switchover", "--candidate", candidate, "--force")
    assert cluster.leader() == candidate
    settle(cluster, writer)


def restart(cluster: UpdatedCluster, writer: Writer, pgctl, name: str) -> None:
    server = cluster.server(name)
    succeeds(cluster, pgctl, "restart", cluster.plan.scope, name, "--force")
    assert cluster.server(name) not in (server, None)
    settle(cluster, writer)


def update(cluster: UpdatedCluster, writer: Writer, name: str) -> None:
    cluster.update(name)
    settle(cluster, writer)
    look(cluster)


def test_both_command_lines_move_and_restart_the_members_of_both_releases(cluster: UpdatedCluster) -> None:
    released, current = cluster.released_pgctl, cluster.pgctl
    last, (first, second) = cluster.wait_leader(), cluster.replicas()
    with losing_nothing(cluster) as writer:
        settle(cluster, writer)
        look(cluster)

        update(cluster, writer, first)
        restart(cluster, writer, released, first)
        restart(cluster, writer, current, last)
        switch(cluster, writer, released, first)
        look(cluster)
        switch(cluster, writer, current, last)

        update(cluster, writer, second)
        switch(cluster, writer, current, second)
        restart(cluster, writer, released, second)
        restart(cluster, writer, current, last)
        switch(cluster, writer, released, last)

        update(cluster, writer, last)
        assert cluster.leader() != last


def test_the_update_continues_during_outages_of_the_dcs(cluster: UpdatedCluster) -> None:
    last, (first, second) = cluster.wait_leader(), cluster.replicas()
    with losing_nothing(cluster) as writer:
        settle(cluster, writer)

        with outage(cluster, writer):
            cluster.update(first)
            outlast_lease(cluster, writer)
            look_without_dcs(cluster, last, on=first)

        switch(cluster, writer, cluster.pgctl, first)
        with outage(cluster, writer):
            look_without_dcs(cluster, first, on=second)

        update(cluster, writer, second)
        switch(cluster, writer, cluster.released_pgctl, last)
        with outage(cluster, writer):  # the leader's new agent resumes by the record of the last release
            cluster.update(last)
            outlast_lease(cluster, writer)
        assert cluster.leader() == last
        look(cluster)


def look_without_dcs(cluster: UpdatedCluster, leader: str, on: str) -> None:
    """Both command lines get the roles from the agents."""
    for pgctl in cluster.released_pgctl, cluster.pgctl:
        listed = pgctl("list", "-f", "json", on=on)
        assert listed.returncode == ExitCode.DCS_UNREACHABLE, listed.stderr
        assert [member["Member"] for member in json.loads(listed.stdout) if member["Role"] == "Leader"] == [leader]
        status = pgctl("status", on=on)
        assert f"Primary {leader} accepts writes" in status.stdout, status.stdout + status.stderr


def outlast_lease(cluster: UpdatedCluster, writer: Writer) -> None:
    """Waits until a row is acknowledged that was sent after the present lease had ended."""
    end = time.monotonic() + TTL
    cluster.wait("a commit works after a whole ttl", lambda: writer.acknowledged[-1].sent > end, 120)


@contextmanager
def outage(cluster: UpdatedCluster, writer: Writer) -> Iterator[None]:
    """The DCS is down during the block, and has been for a whole lease, which the primary survives."""
    leader = cluster.wait_leader()
    server = cluster.server(leader)
    store_outage.stop_store(cluster, signal.SIGKILL)
    outlast_lease(cluster, writer)
    assert cluster.server(leader) == server
    yield
    store_outage.bring_store_back(cluster, signal.SIGKILL)
    cluster.wait("all promises have ended", lambda: not any(store_outage.active(cluster, name) for name in cluster.names))
    settle(cluster, writer)
