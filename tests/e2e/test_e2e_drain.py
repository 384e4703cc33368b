"""`pgctl drain` and `undrain` on real servers."""

import json
from contextlib import closing

import psycopg2
import pytest

from tests.contract.launchers import LAUNCHERS
from tests.e2e import patroni_peer
from tests.e2e.patroni_peer import PATRONI, PGCTL, SETTINGS, MixedCluster
from tests.e2e.served import served

pytestmark = pytest.mark.e2e


def succeed(cluster, *words):
    done = cluster.pgctl(*words, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words()
    return done


def findings(cluster):
    verdict = json.loads(cluster.pgctl("status", "-f", "json").stdout)
    return [each for each in verdict["findings"] if each["impact"] != "advice"]


def await_gate(cluster, name):
    cluster.wait(f"{name} may go down", lambda: cluster.pgctl("may-reboot", name).returncode == 0)


@pytest.mark.store("sqlite")
def test_the_leader_is_drained_with_an_access_file_and_stays_so_across_a_reboot(build, tmp_path):
    cluster = build({"synchronous_mode": True}).start()
    name = cluster.wait_leader()
    file = tmp_path / "alice.yaml"
    file.write_text(cluster.pgctl("access", "new", "alice", "--operate").stdout)
    as_alice = ("-c", str(file))
    await_gate(cluster, name)

    succeed(cluster, "drain", name, *as_alice)
    sync = cluster.read().sync
    assert sync.standbys and not sync.lists(name)
    assert f"{name}: drained by alice" in succeed(cluster, "list", *as_alice).stdout

    cluster.lose_host(name)
    cluster.end_lease(name)
    assert name not in {each["member"] for each in findings(cluster)}
    succeed(cluster, "drain", name, "--for", "1s")
    cluster.wait("the drain is overdue", lambda: {"drain", "standby"} <= {each["check"] for each in findings(cluster)})

    cluster.start_agent(name)
    cluster.wait_healthy()
    assert cluster.member(name).tags.published == {"nofailover": True, "nosync": True, "noloadbalance": True}
    succeed(cluster, "undrain", name, *as_alice)
    assert not cluster.member(name).tags.published


@pytest.mark.store("sqlite")
def test_transactions_get_their_time_and_a_drained_standby_takes_over_only_when_undrained(build):
    cluster = build({"synchronous_mode": False, "failsafe_mode": False}, nodes=2).start()
    leader = cluster.wait_leader()
    (name,) = cluster.replicas()
    sessions = "SELECT count(*) FROM pg_stat_activity WHERE pid = {}"
    with closing(cluster.connect(name)) as reader, closing(cluster.connect(name)) as idle:
        reader.cursor().execute("BEGIN")
        with cluster.begin("drain", name, "--grace", "5min") as draining:
            cluster.wait("the idle one ends", lambda: cluster.query(name, sessions.format(idle.get_backend_pid())) == [(0,)])
            assert draining.poll() is None
            reader.cursor().execute("COMMIT")
            assert draining.wait(300) == 0
    with closing(cluster.connect(name)) as reader:
        reader.cursor().execute("BEGIN")
        assert "outlasted --grace" in succeed(cluster, "drain", name, "--grace", "0").stderr
        with pytest.raises(psycopg2.Error):
            reader.cursor().execute("SELECT pg_sleep(60)")

    cluster.lose_host(leader)
    cluster.end_lease(leader)
    cluster.wait("status names the command", lambda: any("pgctl undrain" in each["remedy"] for each in findings(cluster)))
    assert not cluster.writable(name)
    succeed(cluster, "undrain", name)
    assert cluster.wait_leader(other_than=leader) == name


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(kind, marks=[pytest.mark.store(kind), *([] if kind == "etcd3" else [pytest.mark.slow])])
        for kind in LAUNCHERS
    ],
)
def test_of_two_drains_at_once_one_is_refused(kind, tmp_path, timing):
    with served(tmp_path, kind, {}, {**timing, "synchronous_mode": True}) as cluster:
        names = cluster.replicas()
        assert "cannot be drained" in cluster.pgctl("drain", "--host", "127.0.0.1").stderr  # all members are there
        assert not cluster.read().drains
        commands = [cluster.begin("drain", name) for name in names]
        outputs = [command.communicate(timeout=300) for command in commands]
        codes = [command.returncode for command in commands]
        assert sorted(codes) == [0, 1], outputs
        assert list(cluster.read().drains) == [names[codes.index(0)]]
        assert cluster.read().sync.standbys == (names[codes.index(1)],)
        succeed(cluster, "undrain", "--host", "127.0.0.1")
        assert not any(member.drained for member in cluster.read().members)


@pytest.mark.slow
@pytest.mark.store("etcd3")
def test_a_leader_that_runs_patroni_respects_a_drain_and_cannot_be_drained(tmp_path):
    if why := patroni_peer.why_not():
        pytest.skip(why)
    with MixedCluster(str(tmp_path), (PATRONI, PGCTL), {**SETTINGS, "synchronous_mode": True}).running() as cluster:
        theirs, ours = cluster.names
        cluster.wait("the standby is synchronous", lambda: cluster.read().sync.standbys == (ours,))
        assert "it runs Patroni" in cluster.pgctl("drain", theirs).stderr
        succeed(cluster, "drain", ours)
        assert not cluster.read().sync.standbys and cluster.get(ours, "/replica").status == 503
        succeed(cluster, "undrain", ours)
        assert cluster.read().sync.standbys == (ours,) and cluster.get(ours, "/replica").status == 200
