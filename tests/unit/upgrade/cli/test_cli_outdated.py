"""After a package update: status names what still runs the former release, and upgrade restarts it."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

import pgctl
from pgctl.agent.system import updates
from pgctl.upgrade.agent import own_restart
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.cli.recorded import silent
from tests.unit.upgrade.cli.installations import installed, reports, restarts, updated


def test_status_names_outdated_agents_and_servers_and_stays_healthy(prod: FakeCluster) -> None:
    reports(prod, "a", version="1.1.0", installed="1.1.0")
    assert "Update:" not in prod.run("status").stdout
    reports(prod, "a", version="1.1.0", installed="1.1.0", new_binaries=True)
    reports(prod, "b", version="1.0.1", installed="1.1.0")
    reports(prod, "c", version="1.1.0", installed="1.1.0")
    shown = prod.run("status")
    said = " ".join(shown.stdout.split())
    assert shown.exit_code == 0, said
    assert "the agent of b still runs pgctl 1.0.1, and 1.1.0 is installed: pgctl upgrade prod" in said
    assert "the server of a still runs binaries that an update has replaced" in said
    reports(prod, "c", version="1.0.1", installed="1.1.0")
    assert "the agents of b and c still run pgctl 1.0.1" in prod.run("status").stdout


def test_an_update_waits_for_members_that_are_down(prod: FakeCluster) -> None:
    reports(prod, "a", version="1.1.0", installed="1.1.0", new_binaries=True)
    for name in "bc":
        silent(prod, name)
    assert "wait until b and c are back, and run `pgctl upgrade prod`" in " ".join(prod.run("status").stdout.split())
    refused = prod.run("upgrade", "--force")
    assert "b is unreachable" in refused.stderr and "pgctl restart" not in refused.stderr


def test_an_update_waits_for_the_end_of_a_rollback(prod: FakeCluster) -> None:
    reports(prod, "a", version="1.0.1", installed="1.1.0")
    prod.put("upgrade", {"to": 17, "way": "live", "step": "done", "leader": "b", "first": "a", "back": "b", "former": 15})
    said = " ".join(prod.run("status").stdout.split())
    assert "give up the rollback with `pgctl upgrade prod --finish`, and then restart the agents" in said


@pytest.mark.parametrize("obstacle", ["Patroni", "no candidate", "no synchronous candidate"])
def test_upgrade_is_not_advised_where_it_would_be_refused(prod: FakeCluster, obstacle: str) -> None:
    reports(prod, "a", version="1.0.1", installed="1.1.0", new_binaries=True)
    if obstacle == "Patroni":
        answers = prod.agent("b").answers
        status = {name: value for name, value in answers["GET", "/patroni"][1].items() if name != "pgctl"}
        answers["GET", "/patroni"] = (200, {**status, "patroni": {"version": "4.0.6", "scope": "prod", "name": "b"}})
    else:
        is_synchronous = obstacle == "no synchronous candidate"
        if is_synchronous:
            prod.put("config", {"synchronous_mode": True})
            prod.put("sync", {"leader": "a", "sync_standby": None})
        for name in "bc":
            prod.member(name, tags={"nosync" if is_synchronous else "nofailover": True})
    said = " ".join(prod.run("status").stdout.split())
    assert "an update has replaced: pgctl restart prod" in said
    assert "is installed: restart the agents on their hosts" in said
    assert "pgctl upgrade" not in said + prod.run("doctor").stdout


@pytest.mark.parametrize("replaced", [True, False])
def test_a_standby_that_cannot_reconnect_after_an_update_is_restarted_and_not_cloned(prod: FakeCluster, replaced) -> None:
    prod.member("b", replication_state="in archive recovery")
    reports(prod, "b", version="1.0.1", new_binaries=replaced)
    said = " ".join(prod.run("status").stdout.split())
    assert ("pgctl restart prod b" in said, "reinit" in said) == (replaced, False), said


def test_an_agent_restarts_after_its_server_has_shown_that_the_binaries_start(prod: FakeCluster) -> None:
    installed(prod, "c")
    done = updated(prod, "b", "c")
    assert "On b and c the agent will restart too" in prod.run("upgrade", "--check").stdout and not done
    result = prod.run("upgrade", "--force")
    assert result.exit_code == 0 and done == ["b", "c"] and restarts(prod) == ["c"], result.output
    assert "runs the installed release" in result.stdout
    assert "Nothing to do" in prod.run("upgrade").stdout


def test_the_leaders_agent_is_the_last_after_one_switchover(prod: FakeCluster) -> None:
    installed(prod)
    updated(prod, "a", "b", "c")
    steps = [line.split()[:3] for line in prod.run("upgrade", "--check").stdout.splitlines()]
    assert [" ".join(step) for step in steps if step[1:2] == ["will"]][:3] == ["b will be", "c will be", "a will hand"]


def test_an_agent_that_nothing_would_start_again_is_named_and_left_running(prod: FakeCluster) -> None:
    installed(prod)
    done = updated(prod, "b", problem="its unit lacks Restart=always")
    result = prod.run("upgrade", "--force")
    assert not done and "b: the agent runs pgctl 1.0.1" in result.stdout and "lacks Restart=always" in result.stdout


@pytest.mark.parametrize(
    ("unit", "why"),
    [
        ("echo Restart=always; echo MainPID=7", None),
        ("echo Restart=on-failure; echo MainPID=7", "its unit lacks Restart=always"),
        ("echo Restart=always; echo MainPID=77", "it does not run as a unit of systemd"),
        ("exit 1", "it does not run as a unit of systemd"),
    ],
)
def test_an_agent_ends_only_if_systemd_starts_the_next(tmp_path: Path, monkeypatch, unit: str, why: str | None) -> None:
    (tmp_path / "7").mkdir()
    (tmp_path / "7/cgroup").write_text("0::/system.slice/system-patroni.slice/patroni@15-main.service\n")
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\n[ "$5" = patroni@15-main ] || exit\n{unit}\n')
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert own_restart.restart_blocker(7, str(tmp_path)) == why


def test_what_is_installed_is_read_from_the_disk(tmp_path: Path) -> None:
    assert updates.installed_version() == pgctl.__version__
    package = tmp_path / "__init__.py"
    assert updates.installed_version(str(package)) == ""
    package.write_text('"""A later one."""\n\n__version__ = "7.0.0+3.gabc"\n')
    assert updates.installed_version(str(package)) == "7.0.0+3.gabc"


def test_a_replaced_program_is_noticed(tmp_path: Path) -> None:
    program, new = (Path(shutil.copy("/bin/sh", tmp_path / name)) for name in ("postgres", "new"))
    with subprocess.Popen([program], stdin=subprocess.PIPE) as running:
        assert not updates.is_replaced(running.pid)
        new.replace(program)
        assert updates.is_replaced(running.pid)


def test_a_replaced_proxy_is_named_with_the_cost_of_its_restart(prod: FakeCluster) -> None:
    prod.put("config", prod.get("config") | {"proxy": {"hosts": {"a": "127.0.0.1"}}})
    installed(prod)
    reports(prod, "a", version=pgctl.__version__, replaced_proxies=["haproxy"])
    for words in (("status",), ("upgrade", "--check")):
        result = prod.run(*words)
        said = " ".join((result.stdout + result.stderr).split())
        assert "`systemctl reload pgctl-haproxy`" in said and "Sessions continue" in said and "Nothing to do" not in said


def test_a_proxy_is_replaced_if_its_program_is_younger_than_its_process(tmp_path: Path) -> None:
    (unit := tmp_path / "pgctl-pgbouncer.service").mkdir()
    (unit / "cgroup.procs").write_text(f"{os.getpid()}\n")
    (tmp_path / "pgbouncer").touch(0o755)
    assert updates.replaced_proxies(time.time(), tmp_path, str(tmp_path)) == ("pgbouncer",)
    assert updates.replaced_proxies(time.time() + 30 * 86400, tmp_path, str(tmp_path)) == (), "installed a month before"


def test_status_advises_a_restart_where_upgrade_would_refuse_to_hold_up_commits(prod: FakeCluster) -> None:
    reports(prod, "b", version="1.1.0", installed="1.1.0", new_binaries=True)
    for name in ("a", "c"):
        reports(prod, name, version="1.1.0", installed="1.1.0")
    prod.put("config", {"synchronous_mode": True, "synchronous_mode_strict": True})
    assert "replaced: pgctl upgrade prod" in " ".join(prod.run("status").stdout.split())
    prod.member("c", tags={"nosync": True})
    reports(prod, "c", version="1.1.0", installed="1.1.0")
    assert "replaced: pgctl restart prod" in " ".join(prod.run("status").stdout.split())
