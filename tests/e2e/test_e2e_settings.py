"""Settings that PostgreSQL cannot take: refused where they are written, and never what keeps a server from running."""

import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.cluster import START, Cluster
from tests.e2e.editing import edit, section

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

Build = Callable[..., Cluster]


def test_servers_run_without_the_parameters_that_they_cannot_take(build: Build) -> None:
    pair = build(nodes=2)

    def misspell(document: dict[str, object]) -> None:
        dynamic = section(document, "bootstrap", "dcs")
        postgresql = dynamic.setdefault("postgresql", {})
        wrong = {"max_relication_slots": 6, "no_such_directory": "pg_stat_tmp", "checkpoint_timeout": 10, "work_mem": "5MB"}
        postgresql["parameters"] = {**postgresql.get("parameters", {}), **wrong}
        section(document, "postgresql")["pg_hba"].append(None)

    for name in pair.names:
        edit(pair.plan, name, misspell)
    edit(pair.plan, "pg2", lambda document: section(document, "postgresql", "parameters").update(work_mem="5MB", jit="off"))
    command = [sys.executable, "-m", "pgctl.agent.main", "--validate-config", pair.plan.agent_file(pair.plan.node("pg1"))]
    validated = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert 'PostgreSQL cannot take checkpoint_timeout = "10": 10 s is outside the valid range' in validated.stderr
    pair.start()
    leader = pair.wait_leader(timeout=START)
    pair.wait_healthy(START)
    for name in pair.names:
        assert pair.query(name, "SHOW checkpoint_timeout") == [("30s",)]
        assert pair.query(name, "SHOW work_mem") == [("5MB",)]

    checked = pair.pgctl("list", "--check")
    assert checked.returncode == 1
    assert 'max_relication_slots = "6"' in checked.stdout and '(did you mean "max_replication_slots"?)' in checked.stderr

    assert pair.pgctl("edit-config", "-p", "jit=on", "--force").returncode == 0
    effective = ("show-config", "--effective")
    pair.wait("what pg2 overrides is shown", lambda: "pg2:\n  - parameters.jit\n" in pair.pgctl(*effective).stdout)
    assert "overrides the cluster's parameters.jit" in pair.pgctl("explain", "pg2").stdout

    for wrong in (
        "maintenance_work_mem=1gb",
        "work_men=8MB",
        "statement_timeout=5MB",
        "random_page_cost=1,1",
        "include=/etc/hostname",
    ):
        refused = pair.pgctl("edit-config", "-p", wrong)
        assert refused.returncode == 1 and f'{wrong.partition("=")[0]} = "' in refused.stderr, refused.stderr
    assert pair.pgctl("edit-config", "-p", "work_men=8MB", "-p", "work_mem=7MB", "--force").returncode == 0
    pair.wait("the rest of the change is taken", lambda: pair.query("pg1", "SHOW work_mem") == [("7MB",)])  # pg2 has its own

    # The same in the operator's own file.
    base = Path(pair.plan.data_dir(pair.plan.node(leader))) / "postgresql.base.conf"
    base.write_text("log_connections = on\nmaintenance_work_men = 8MB\n")
    done = pair.pgctl("reload", leader, "--force")
    assert "could not start again" not in done.stdout
    pair.wait("the rest is taken", lambda: pair.query(leader, "SHOW log_connections") != [("off",)])

    pair.kill_server(leader)
    pair.wait("the killed server runs again", lambda: pair.server(leader) is not None, START)
    pair.wait_healthy(START)
    assert f'"{base}" line 2' in pair.pgctl("explain", leader).stdout
    assert f'"{base}" line 2' in pair.pgctl("list", "--check").stderr


@pytest.mark.slow
@pytest.mark.expiry
def test_the_newest_settings_win_when_the_store_has_lost_them(build: Build) -> None:
    """Who leads first was away when they were changed last."""
    pair = build(nodes=2).start()
    first, (away,) = pair.wait_leader(), pair.replicas()
    copies = {name: Path(pair.plan.data_dir(pair.plan.node(name))) / "patroni.dynamic.json" for name in pair.names}

    def end(name: str) -> None:
        pair.signal_agent(name, signal.SIGTERM)
        pair.agents[name].wait(timeout=60)

    end(away)
    assert pair.pgctl("edit-config", "-s", "maximum_lag_on_failover=777777", "--force").returncode == 0
    pair.wait("a copy is kept", lambda: "777777" in copies[first].read_text())
    end(first)
    pair.empty_store()
    since = copies[away].with_suffix(".since")
    written, digest = since.read_text().split()
    since.write_text(f"{int(written) - 3600} {digest}")  # as if that had been an hour ago

    pair.start_agent(away)
    pair.wait("it leads with what it knows", lambda: pair.leader() == away and "ttl" in pair.raw_get("config"), START)
    assert "777777" not in pair.raw_get("config")
    pair.start_agent(first)
    pair.wait_healthy(START)
    assert "777777" in pair.raw_get("config")
    assert "down.07" in pair.log(first)
