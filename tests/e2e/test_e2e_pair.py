"""Two paired clusters on real servers: a planned switch and back, an emergency promotion, and the return of the old site."""

import json
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e import cluster as clusters
from tests.e2e.cluster import STEADY, Cluster
from tests.e2e.pairs import await_ready, changes_once, paired, rows, succeeds, tell, verdict
from tests.e2e.webhook import SECRET, Webhook

pytestmark = pytest.mark.e2e


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[tuple[Cluster, Cluster]]:
    with paired(tmp_path, STEADY) as both:
        yield both


def checks_found(cluster: Cluster) -> list[str]:
    return [finding["check"] for finding in verdict(cluster)["findings"]]


def await_finding(cluster: Cluster, check: str) -> None:
    cluster.wait(f"the finding {check}", lambda: check in checks_found(cluster))


def test_the_primary_role_moves_by_plan_and_in_an_emergency(pair: tuple[Cluster, Cluster]) -> None:
    main, standby = pair
    await_ready(main)
    assert "No data will be lost" in succeeds(main, "switchover", "--to-cluster", standby.plan.scope, "--dry-run")
    tell(main, "before")
    assert "dr1 is the primary on timeline 2" in succeeds(main, "switchover", "--to-cluster", standby.plan.scope, "--yes")
    assert rows(standby) == {"before"} and not main.writable("pg1")

    # The site of the primary is lost, with a commit that has not left it.
    main.signal_agent("pg1", signal.SIGSTOP)
    main.kill_server("pg1")
    standby.wait("nobody streams", lambda: standby.query("dr1", "SELECT count(*) FROM pg_stat_replication") == [(0,)])
    tell(standby, "left behind")
    standby.lose_host("dr1")
    main.signal_agent("pg1", signal.SIGCONT)
    await_finding(main, "pair-link")
    main.wait_healthy()
    assert "is only cut off, it still accepts writes" in succeeds(main, "promote-cluster", "--yes")
    tell(main, "after")

    # It returns while it cannot ask, and accepts no write.
    main.signal_agent("pg1", signal.SIGSTOP)
    standby.start_agent("dr1")
    await_finding(standby, "pair-waits")
    assert standby.server("dr1") is None
    main.signal_agent("pg1", signal.SIGCONT)
    await_ready(main, standby)
    standby.wait("it has the new row", lambda: rows(standby) == {"before", "after"})
    standby.wait("the loss is told", lambda: "1 transaction (" in verdict(standby)["lines"].get("Left behind", ""))
    assert list(Path(standby.plan.data_dir(standby.plan.node("dr1"))).parent.glob("*.diverged-*"))


@pytest.mark.slow
def test_a_primary_cluster_restarts_without_a_partner_that_is_declared_lost(pair: tuple[Cluster, Cluster]) -> None:
    main, standby = pair
    await_ready(main)
    warning = f"until {standby.plan.scope} answers"
    assert warning not in main.pgctl("may-reboot", "-m", "pg1").stderr
    standby.lose_host("dr1")
    await_finding(main, "pair-link")
    assert warning in verdict(main)["lines"]["Restart"]
    assert warning in main.pgctl("may-reboot", "-m", "pg1").stderr
    assert warning in main.pgctl("stop").stderr  # which nobody confirms
    assert "will restart without asking it" in succeeds(main, "promote-cluster", "--yes")
    main.lose_host("pg1")
    main.start_agent("pg1")
    main.wait("it accepts writes", lambda: main.writable("pg1"))


@pytest.mark.slow
def test_a_mistaken_promotion_is_withdrawn(pair: tuple[Cluster, Cluster]) -> None:
    main, standby = pair
    await_ready(main, standby)
    assert "switchover --to-cluster" in main.pgctl("demote-cluster", "--yes").stderr
    main.kill_agent("pg1")  # its server continues, as behind a broken link
    await_finding(standby, "pair-link")
    assert "pg1 still accepts writes" in standby.pgctl("promote-cluster", "--yes").stderr
    changes_once(standby, "promote-cluster", "--force")
    tell(standby, "by mistake")
    tell(main, "production")
    changes_once(standby, "demote-cluster", "--yes")
    assert not standby.writable("dr1")
    started = main.query("pg1", "SELECT pg_postmaster_start_time()")
    main.start_agent("pg1")
    await_ready(main, standby)
    assert main.query("pg1", "SELECT pg_postmaster_start_time()") == started
    assert list(Path(standby.plan.data_dir(standby.plan.node("dr1"))).parent.glob("*.diverged-*"))
    succeeds(main, "switchover", "--to-cluster", standby.plan.scope, "--yes")
    assert rows(standby) == {"production"}


@pytest.mark.slow
def test_settings_follow_and_the_same_command_switches_back(pair: tuple[Cluster, Cluster]) -> None:
    main, standby = pair
    assert f"gets postgresql from {main.plan.scope}" in standby.pgctl("edit-config", "--force", "-p", "work_mem=9MB").stderr
    succeeds(main, "edit-config", "--force", "-p", "work_mem=7MB")
    standby.wait("the setting has arrived", lambda: standby.query("dr1", "SHOW work_mem") == [("7MB",)])
    for asked, target in ((standby, standby), (standby, main)):
        await_ready(main, standby)
        succeeds(asked, "switchover", "--to-cluster", target.plan.scope, "--yes")
        tell(target, target.plan.scope)
    assert rows(main) == {main.plan.scope, standby.plan.scope}
    assert "is needed: " in succeeds(main, "switchover", "--to-cluster", main.plan.scope)

    # A cluster that answers is stopped first, and sends all its WAL.
    await_ready(main, standby)
    tell(main, "last")
    assert "will be stopped first" in succeeds(standby, "promote-cluster", "--yes")
    assert "last" in rows(standby) and not main.writable("pg1")
    await_ready(main, standby)

    succeeds(
        standby, "edit-config", "--force", "-s", f"notify.heartbeat=http://127.0.0.1:{main.plan.nodes[0].rest_port}/health"
    )
    main.wait("the setting has arrived", lambda: "heartbeat" in main.raw_get("config"))
    changes_once(standby, "unpair", "--yes")
    left = [json.loads(each.raw_get("config")).keys() & {"pair", "notify", "standby_cluster"} for each in (standby, main)]
    assert left == [{"notify"}, {"standby_cluster"}]

    # The cluster that stays a standby cluster connects again after the pair's slot is gone.
    def has_dropped_slot():
        standby.query("dr1", "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots")
        return not standby.query("dr1", "SELECT slot_name FROM pg_replication_slots")

    standby.wait("the slot is dropped", has_dropped_slot)
    tell(standby, "unpaired")
    main.wait("it still follows", lambda: "unpaired" in rows(main))


@pytest.mark.slow
def test_clusters_without_a_pair_exchange_their_roles_by_two_commands(tmp_path: Path) -> None:
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    with Cluster(str(tmp_path / "main"), nodes=1, head_start=True).running() as main:
        main.query("pg1", "CREATE TABLE told (what text)")
        main.query("pg1", "ALTER SYSTEM SET work_mem = '77MB'")
        remote = {"host": "127.0.0.1", "port": main.plan.node("pg1").port, "own_configuration": True}
        settings = {**STEADY, "standby_cluster": remote}
        with Cluster(str(tmp_path / "dr"), nodes=1, settings=settings, beside=main, head_start=True).running() as standby:
            assert standby.query("dr1", "SHOW work_mem") == [("4MB",)]
            assert "still accepts writes" in standby.pgctl("promote-cluster", "--yes").stderr
            tell(main, "before")
            succeeds(main, "demote-cluster", "--host", "127.0.0.1", "--port", str(standby.plan.node("dr1").port), "--yes")
            assert "has replayed all its WAL" in succeeds(standby, "promote-cluster", "--yes")
            tell(standby, "after")
            main.wait("it follows", lambda: rows(main) == {"before", "after"})
            main.wait("its stream is known", lambda: "remote-primary" not in checks_found(main))
            standby.lose_host("dr1")
            await_finding(main, "remote-primary")


@pytest.mark.slow
def test_a_major_upgrade_is_refused_and_a_silent_partner_sends_an_alert(pair: tuple[Cluster, Cluster], to: int) -> None:
    main, standby = pair
    await_ready(main)
    refused = main.pgctl("upgrade", "--to", str(to), "--yes", timeout=150)
    said = " ".join((refused.stdout + refused.stderr).split())
    assert refused.returncode == 1 and "must be cloned again" in said and "pgctl unpair" in said, said
    with closing(Webhook()) as webhook:
        webhook.answers["POST", SECRET] = (200, "ok")
        succeeds(main, "edit-config", "--force", "-s", f"notify.url={webhook.setting['notify']['url']}")
        standby.lose_host("dr1")
        silence = f"no member of {standby.plan.scope} has answered"
        main.wait("the alert arrives", lambda: any(silence in body["text"] for body in webhook.received("degraded")), 120)


def test_a_switch_is_withdrawn_while_it_is_prepared_and_can_be_requested_again(pair) -> None:
    main, standby = pair
    await_ready(main)
    started = main.query("pg1", "SELECT pg_postmaster_start_time()")
    with main.slow_checkpoint("pg1"):
        switch = main.begin("switchover", "--to-cluster", standby.plan.scope, "--yes")
        main.wait_job("pg1", "stop")
        assert "was withdrawn" in succeeds(main, "flush", "switchover")
    assert "the request was withdrawn" in switch.communicate(timeout=60)[1] and switch.returncode == 1
    assert main.query("pg1", "SELECT pg_postmaster_start_time()") == started and not standby.writable("dr1")
    await_ready(main)
    succeeds(main, "switchover", "--to-cluster", standby.plan.scope, "--yes")
    tell(standby, "after")
    findings = json.loads(main.pgctl("status", "-f", "json").stdout)["findings"]
    assert [each for each in findings if each["severity"] == "error"] == []
