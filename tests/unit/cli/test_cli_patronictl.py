"""The program under the name `patronictl`: the words that programs look for, and the answers that they pipe."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from pgctl.cli import invocation
from pgctl.cli.changes.record import Outcome
from pgctl.cli.commands.inspect import query
from pgctl.cli.commands.inspect.query import QueryResult
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.patronictl import ANSWERS, PatronictlContext
from pgctl.primitives.errors import NoReply
from tests.unit.cli.agent_replies import switch_over
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.cli.patience import PatientPatronictl, VirtualClock

ROOT = Path(__file__).parents[3]


def test_a_switchover_with_all_answers_from_a_pipe(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = switch_over(prod, "b")
    result = prod.patronictl("switchover", input="a\nb\nnow\ny\n")
    assert result.exit_code == 0, result.stderr
    assert prod.agent("a").changes() == [("POST", "/switchover", {"leader": "a", "candidate": "b"})]
    assert 'switched over to "b"' in result.stdout
    assert [question in result.stderr for question in ("Primary [a]: ", "Candidate ['b', 'c'] []: ", "[now]: ")] == [
        True
    ] * 3


def test_answers_left_empty_are_the_defaults_and_wrong_ones_are_refused(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = (202, "scheduled")
    assert prod.patronictl("switchover", input="b\n\n\ny\n").exit_code == 1
    assert prod.patronictl("switchover", input="\n\n01/02/2099\ny\n").exit_code == 2
    assert prod.patronictl("switchover", "--leader", "a", "--candidate", "b", input="now\nn\n").exit_code == 1
    assert not prod.agent("a").changes()
    result = prod.patronictl("switchover", input="\n\n2099-01-01 10:00 UTC\ny\n")
    assert "Switchover scheduled\n" in result.stdout
    assert prod.agent("a").changes()[0][2] == {"leader": "a", "scheduled_at": "2099-01-01T10:00:00+00:00"}


def test_a_failover(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/failover"] = switch_over(prod, "c")
    result = prod.patronictl("failover", input="c\ny\n")
    assert result.exit_code == 0 and 'Successfully failed over to "c"' in result.stdout


@pytest.mark.parametrize(
    ("arguments", "request_line", "reply", "wanted"),
    [
        (("restart", "prod", "b", "--force"), ("POST", "/restart"), (200, "x"), "Success: restart on member b\n"),
        (
            ("restart", "prod", "b", "--force", "--scheduled", "2099-01-01"),
            ("POST", "/restart"),
            (202, "x"),
            "Success: restart scheduled on member b\n",
        ),
        (
            ("restart", "prod", "b", "--force"),
            ("POST", "/restart"),
            (500, "no luck"),
            "Failed: restart for member b, status code=500, (no luck)\n",
        ),
        (("reinit", "prod", "b", "--force"), ("POST", "/reinitialize"), (200, "x"), "Success: reinitialize for member b\n"),
        (("reload", "prod", "b", "--force"), ("POST", "/reload"), (202, "x"), "Reload request received for member b and "),
        (("pause",), ("PATCH", "/config"), (200, "{}"), "Success: cluster management is paused\n"),
        (("edit-config", "-s", "ttl=40", "--force"), ("POST", "/config"), (200, "{}"), "Configuration changed\n"),
        (("edit-config", "-s", "ttl=30", "--force"), ("POST", "/config"), (200, "{}"), "Not changed\n"),
        (("flush", "prod", "b", "restart", "--force"), ("GET", "/"), (200, ""), "No scheduled restart for member b\n"),
        (("flush", "prod", "switchover"), ("GET", "/"), (200, ""), "No pending scheduled switchover\n"),
        (("version",), ("GET", "/"), (200, ""), "patronictl version 4.1.0\n"),
    ],
)
def test_sentences(prod: FakeCluster, arguments, request_line, reply, wanted) -> None:
    for name in "ab":
        prod.agent(name).answers[request_line] = reply
    assert prod.patronictl(*arguments).stdout.startswith(wanted)
    assert wanted not in prod.run(*arguments).stdout.replace("Not changed\n", "") or wanted == "Not changed\n"


def test_a_restart_asks_for_the_time_too(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/restart"] = (200, "restarted successfully")
    result = prod.patronictl("restart", "prod", "b", input="now\ny\n")
    assert result.stdout == "Success: restart on member b\n" and result.exit_code == 0


def test_the_leader_is_not_indented_and_lag_is_a_number(prod: FakeCluster) -> None:
    prod.member("c", lag=3 * 1048576, tags={"replicatefrom": "b"})
    rows = [line.split("|")[1:-1] for line in prod.patronictl("topology").stdout.splitlines()[3:-1]]
    assert [row[0].rstrip() for row in rows] == [" a", " + b", "   + c"]
    assert rows[2][6].strip() == "3" and rows[2][8].strip() == "3"
    assert [line.split("|")[1].rstrip() for line in prod.run("topology").stdout.splitlines()[3:5]] == [" + a", "   + b"]


def test_every_cluster_is_listed_alike(prod: FakeCluster) -> None:
    assert prod.patronictl("list", "--all").stdout == prod.run("list", "--all").stdout != ""


def test_values_of_a_query() -> None:
    found = QueryResult(("a", "b", "c"), ((True, False, None),), "SELECT 1")
    assert query.render(found, PatronictlContext.show_value).rows.rows == (("True", "False", "None"),)
    assert query.render(found).rows.rows == (("t", "f", ""),)


def test_programs_that_read_json_see_no_difference(prod: FakeCluster) -> None:
    for command in ("list", "history", "topology"):
        assert prod.patronictl(command, "-f", "json").stdout == prod.run(command, "-f", "json").stdout


def test_a_link_is_all_it_takes_and_the_pipe_may_stay_open(prod: FakeCluster, tmp_path: Path) -> None:
    """All answers arrive at once, from a program that does not close its end."""
    program = tmp_path / "pgctl"
    program.write_text(f"#!{sys.executable}\nfrom pgctl.cli.main import main\nmain()\n", encoding="utf-8")
    program.chmod(0o755)
    (tmp_path / "patronictl").symlink_to("pgctl")
    command = [str(tmp_path / "patronictl"), "-c", str(prod.config), "switchover"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, env={**os.environ, "PYTHONPATH": str(ROOT)}, **pipes) as process:
        process.stdin.write("a\nb\nnow\nno\n")
        process.stdin.flush()
        assert process.wait(30) == 1
        assert "cancelled: nothing was changed" in process.stderr.read()


def test_after_waiting_a_copy_is_called_completed() -> None:
    output = CommandOutput(value=[{"member": "b", "result": "done"}, {"member": "c", "result": "failed", "detail": "x"}])
    context = PatronictlContext()
    first, _, last = ANSWERS["reinit"](context, {"wait": True}, output)
    assert (first, last) == ("Success: reinitialize for member b", "Reinitialize is completed on: b")
    assert len(list(ANSWERS["reinit"](context, {"wait": False}, output))) == 2


def test_a_dsn_of_any_member_names_one_host(prod: FakeCluster) -> None:
    assert prod.patronictl("dsn", "-r", "any").stdout == "host=a.example port=5432\n"
    assert prod.run("dsn", "-r", "any").stdout == "host=a.example,b.example,c.example port=5432,5432,5432\n"


def test_a_failover_keeps_its_ending_if_the_timeout_cuts_the_table_short(cluster: FakeCluster, capsys) -> None:
    cluster.create({"failsafe_mode": True})
    cluster.put("failsafe", {name: cluster.agent(name).url for name in "abc"})
    for key in ("leader", "members/a"):
        cluster.store.delete(key, budget=BUDGET)
    clock = VirtualClock()

    def run_out_of_time(_body):
        clock.skipped = 1
        raise NoReply("timed out")

    cluster.agent("a").answers["GET", "/patroni"] = run_out_of_time
    output = CommandOutput(value={"cluster": "prod", "action": "failover", "result": "unknown"})
    with closing(PatientPatronictl((), cluster.agents, clock)) as context:
        context.configure({"config_file": str(cluster.config), "timeout": 1})
        context.complete_parameters("failover", {"force": True})
        context.outbox.conclude(Outcome.UNKNOWN)
        assert invocation.end(output, context, debug=False) == 3
    assert "Failover failed" in capsys.readouterr().out
