"""`pgctl list --all`: every cluster of the store's namespace in a line."""

import json
import time

import pytest
import yaml

from tests.unit.cli.fake_cluster import BUDGET, FakeCluster


@pytest.fixture
def several(prod: FakeCluster) -> FakeCluster:
    """Beside prod: one in maintenance mode with two members down, one without a leader, and something that is none."""
    prod.member("c", lag=1000)
    ailing = prod.open("ailing")
    ailing.put("config", json.dumps({"pause": True}), budget=BUDGET)
    ailing.put("leader", "x", budget=BUDGET)
    ailing.put("members/x", json.dumps({"role": "primary", "state": "running", "timeline": 7}), budget=BUDGET)
    why = {"problems": ["could not start the server: " + "a long story " * 9]}
    for name, state in (("y", "start failed"), ("z", "stopped")):
        ailing.put(f"members/{name}", json.dumps({"role": "replica", "state": state, "pgctl": why}), budget=BUDGET)
    prod.open("without").put("members/v", json.dumps({"role": "replica", "state": "stopped"}), budget=BUDGET)
    prod.open("backup").put("last/night", "done", budget=BUDGET)
    prod.open("").put("note", "by somebody else", budget=BUDGET)
    return prod


def test_those_in_trouble_stand_first(several: FakeCluster) -> None:
    lines = [line.split("|")[1:-1] for line in several.run("list", "--all").stdout.splitlines() if line.startswith("|")]
    assert [[cell.strip() for cell in line[:6]] for line in lines] == [
        ["Cluster", "Leader", "Well", "TL", "Lag", "Paused"],
        ["without", "", "0/1", "", "0", ""],
        ["ailing", "x", "1/3", "7", "0", "yes"],
        ["prod", "a", "3/3", "3", "1000 B", ""],
    ]
    problems = [line[6].strip() for line in lines[1:]]
    assert problems[0] == "the cluster has no leader (and 1 more)"
    assert problems[1] == "y failed to start: could not... (and 1 more)"
    assert problems[2] == ""


def test_it_fits_a_narrow_terminal(several: FakeCluster) -> None:
    with several.terminal("list", "--all", COLUMNS="80") as terminal:
        assert terminal.end() == 0
    lines = terminal.shown.splitlines()
    assert "Problem" in terminal.shown and "Lag" not in terminal.shown
    assert max(map(len, lines)) <= 80 and len(lines) == 8


def test_the_last_line_counts(several: FakeCluster) -> None:
    last = several.run("list", "-a").stdout.splitlines()[-1]
    assert last == " Clusters: 3, with problems: 2, without a working leader: 1"


def test_programs_get_values(several: FakeCluster) -> None:
    found = json.loads(several.run("list", "--all", "-f", "json").stdout)
    assert found == yaml.safe_load(several.run("list", "--all", "-f", "yaml").stdout)
    assert found[2] == {
        "cluster": "prod",
        "leader": "a",
        "members": 3,
        "members_well": 3,
        "timeline": 3,
        "lag_bytes": 1000,
        "paused": False,
        "problems": [],
        "pending_restart": [],
        "drained": [],
    }
    assert found[0]["leader"] is None and found[0]["problems"] == ["the cluster has no leader", "v is stopped"]
    header, *rows = several.run("list", "--all", "-f", "tsv").stdout.splitlines()
    assert header.split("\t") == list(found[0]) and len(rows) == 3
    assert rows[2] == "prod\ta\t3\t3\t3\t1000\tfalse\t\t\t"


def test_it_judges_as_the_list_of_one_cluster(several: FakeCluster) -> None:
    result = several.run("list", "--all", "--check")
    assert result.exit_code == 1
    alone = [several.run("list", name, "--check").stderr for name in ("without", "ailing", "prod")]
    assert result.stderr == "".join(alone) and "ailing: z is stopped" in result.stderr


def test_check_of_the_well(prod: FakeCluster) -> None:
    assert prod.run("list", "--all", "--check").exit_code == 0


def test_a_leader_that_vanished_counts_as_a_member(prod: FakeCluster) -> None:
    prod.store.delete("members/a", budget=BUDGET)
    (row,) = json.loads(prod.run("list", "--all", "-f", "json").stdout)
    assert (row["leader"], row["members"], row["members_well"]) == ("a", 3, 2)


def test_a_name_beside_all_is_wrong_usage(prod: FakeCluster) -> None:
    result = prod.run("list", "--all", "prod")
    assert result.exit_code == 2 and "--all" in result.stderr


def test_an_empty_store_says_so(cluster: FakeCluster) -> None:
    result = cluster.run("list", "--all")
    assert (result.exit_code, result.stdout) == (1, "") and "/service/ holds no cluster" in result.stderr


def test_a_store_that_is_away_ends_with_4(cluster: FakeCluster) -> None:
    assert cluster.run("-d", "etcd3://127.0.0.1:9", "--timeout", "0.3", "list", "--all").exit_code == 4


@pytest.mark.parametrize(("due_in", "problems"), [(3600, []), (-1, ["c is stopped"]), (2**30, ["c is stopped"])])
def test_a_drained_member_is_no_problem_until_it_is_due_back(prod: FakeCluster, due_in, problems) -> None:
    prod.member("c", state="stopped")
    prod.put("drains", {"c": {"until": time.time() + due_in}})
    assert prod.rows("list", "--all")[0]["problems"] == problems
    assert prod.rows("list")[0]["problems"] == problems
