"""Faults that overlap with a job, a request or the DCS's own mistakes, judged by what clients can do."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgctl.postgresql.process import os_processes
from tests.process import send
from tests.signals import send_all

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]


def synchronous_standby(cluster, other_than=""):
    cluster.wait(
        "one synchronous standby", lambda: len(names := cluster.read().sync.standbys) == 1 and other_than not in names
    )
    return cluster.read().sync.standbys[0]


def test_a_lost_standby_is_replaced_while_a_restart_waits_for_its_checkpoint(build):
    cluster = build({"synchronous_mode": True}).start()
    leader, lost = cluster.wait_leader(), synchronous_standby(cluster)
    processes = list(os_processes.children(cluster.server(leader).pid))
    checkpointer = [pid for pid in processes if "checkpointer" in os_processes.title(pid)]
    with ThreadPoolExecutor(1) as pool:
        send_all(checkpointer, signal.SIGSTOP)
        try:
            restart = pool.submit(cluster.pgctl, "restart", cluster.plan.scope, leader, "--force", timeout=180)
            cluster.wait("the restart has begun", lambda: cluster.member(leader).state == "restarting")
            cluster.lose_host(lost)
            replacement = synchronous_standby(cluster, other_than=lost)
            cluster.query(leader, "CREATE TABLE committed_meanwhile ()")
        finally:
            send_all(checkpointer, signal.SIGCONT)
        assert restart.result().returncode == 0, restart.result().stdout
    assert cluster.query(leader, "SHOW synchronous_standby_names") == [(f'"{replacement}"',)]
    assert "no synchronous standby" not in cluster.log(leader).partition("restart starts")[2]


def test_no_standby_is_promoted_beside_a_primary_whose_lock_vanished_early(build):
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    cluster.wait_settled()
    cluster.signal_agent(leader, signal.SIGSTOP)
    cluster.raw_delete("leader")
    cluster.wait("the standby waits", lambda: "race.27" in cluster.log(standby))
    assert cluster.writable(leader) and not cluster.writable(standby)
    # A port that refuses would not end the wait, but the checkpoint of a shutdown does.
    cluster.kill_fence(leader)
    cluster.kill_agent(leader)
    send(cluster.server(leader), signal.SIGINT)
    assert cluster.wait_leader(other_than=leader) == standby
