"""`--all` and `--match`: `status`, `list`, `history` and `restart --pending` for every cluster in the DCS."""

import json
import socket
import threading
from functools import partial

import pytest
import yaml
from click.testing import CliRunner

from pgctl.cli import fleet as fleet_reader
from pgctl.cli.context import CommandContext, GlobalOptions
from pgctl.cli.procedures import outcome
from pgctl.cli.program import cli
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.rest.client import MemberClient
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster, interrupt

CRON = ("restart", "--pending", "--all", "--force")
HUGE = {"huge_pages": {"old_value": "try", "new_value": "on"}}
BUFFERS = {"shared_buffers": {"old_value": "1GB", "new_value": "2GB"}}
FALLEN_BACK = {"failed_start": {"parameters": HUGE, "reason": "no memory"}}


class NamedCluster(FakeCluster):
    """This is one of several clusters in a DCS. Its members add their restarts to `restarted`."""

    def __init__(self, directory, scope, restarted):
        super().__init__(directory)
        self.scope = scope
        self.store = self.open(scope)
        self.restarted = restarted
        self.create()

    def member(self, name, role=None, **fields):
        super().member(name, "primary" if name == "a" else "replica", conn_url="postgres://127.0.0.1:9/postgres", **fields)
        answers = self.agent(name).answers
        answers["GET", "/patroni"][1]["patroni"]["scope"] = self.scope
        answers["POST", "/restart"] = partial(self.restart, name)

    def restart(self, name, _body):
        if not self.get(f"members/{name}").get("pending_restart"):
            return 503, "restart conditions are not satisfied"
        self.restarted.append(f"{self.scope}/{name}")
        self.member(name)
        return 200, "restarted successfully"

    def pend(self, reasons):
        for name in "abc":
            self.member(name, pending_restart=True, pending_restart_reason=reasons)

    def die(self):
        for key in ("leader", "members/a", "members/b", "members/c"):
            self.store.delete(key, budget=BUDGET)

    def refuse(self):
        for agent in self.agents.values():
            agent.answers["GET", "/patroni"] = (401, "no auth header received")


@pytest.fixture
def fleet(tmp_path):
    restarted = []
    clusters = [NamedCluster(tmp_path, scope, restarted) for scope in ("app-1", "app-2", "shop")]
    yield clusters
    for each in clusters:
        each.close()


@pytest.fixture
def pending(fleet):
    for each in fleet:
        each.pend(HUGE)
    return fleet


def turns(*scopes):
    return [f"{scope}/{name}" for scope in scopes for name in "bca"]


def document(cluster, *words):
    return json.loads(cluster.run(*words, "-f", "json").stdout)


# --- choosing clusters ---

COMMANDS = [("list",), ("list", "--check"), ("status",), ("history",), ("restart", "--pending", "--dry-run")]


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_chooses_by_the_same_patterns(pending, command):
    first = pending[0]

    def chosen(*words):
        return {row["cluster"] for row in first.rows(*command, *words)}

    assert chosen("--all") == {"app-1", "app-2", "shop"}
    assert chosen("--match", "app-*") == {"app-1", "app-2"}
    assert chosen("--all", "--match", "*-[2-9]", "--match", "shop") == {"app-2", "shop"}
    mistyped = first.run(*command, "--match", "app-*", "--match", "shopp")
    assert (mistyped.exit_code, mistyped.stdout) == (1, "") and 'no cluster matches "shopp"' in mistyped.stderr
    assert first.run(*command, "--match", "app-1", "app-2").exit_code == 2


def listed(cluster, *words):
    return {row["cluster"] for row in cluster.rows("list", *words)}


def test_a_pattern_is_read_as_by_a_shell_or_refused(fleet):
    for pattern in ("app-[^1]", "app-[!1]", "[^s]*[^]1]"):
        assert listed(fleet[0], "--match", pattern) == {"app-2"}
    assert listed(fleet[0], "--match", "app-[1^]") == {"app-1"}
    for pattern in ("app-[![:digit:]]", "app-{1,2}*", "!(shop)*", r"app\-*"):
        for option in ("--match", "--exclude"):
            refused = fleet[0].run("list", "--all", option, pattern)
            assert refused.exit_code == 2 and "is not supported in the pattern" in refused.stderr


def exclude_in_file(cluster, patterns):
    document = yaml.safe_load(cluster.config.read_text())
    cluster.config.write_text(yaml.safe_dump(document | {"ctl": {"exclude_clusters": patterns}}))


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_leaves_out_what_is_excluded(pending, command):
    first = pending[0]

    def chosen(*words):
        return {row["cluster"] for row in first.rows(*command, *words)}

    assert chosen("--all", "--exclude", "shop", "--exclude", "none-yet-*") == {"app-1", "app-2"}
    assert chosen("--match", "app-*", "--exclude", "*1") == {"app-2"}
    exclude_in_file(first, ["app-?"])
    assert chosen("--all") == {"shop"}
    nothing = first.run(*command, "--all", "--exclude", "shop")
    assert nothing.exit_code == 1 and "every chosen cluster is excluded" in nothing.stderr
    assert first.run(*command, "--exclude", "shop").exit_code == 2


def test_cron_is_silent_about_an_excluded_cluster(pending, monkeypatch):
    pending[1].die()
    assert pending[0].run(*CRON, "--dry-run").exit_code == 1
    monkeypatch.setenv("PGCTL_CTL_EXCLUDE_CLUSTERS", "app-2,shop")
    result = pending[0].run(*CRON)
    assert (result.exit_code, result.output) == (0, "")
    assert {each.partition("/")[0] for each in pending[0].restarted} == {"app-1"}


def test_the_advice_for_a_cluster_without_any_member_is_remove(fleet):
    first = fleet[0]
    first.store.delete("leader", budget=BUDGET)
    assert "pgctl remove" not in first.run("status", "app-1").output
    first.die()
    for agent in first.agents.values():
        agent.close()
    for words in (("status", "app-1"), ("doctor", "app-1"), CRON):
        assert "is retired, `pgctl remove app-1` deletes its keys" in " ".join(first.run(*words).output.split())
    assert first.run("remove", "app-1", "--yes").exit_code == 0
    assert first.run("status", "--all").exit_code == first.run(*CRON).exit_code == 0


def test_a_mistyped_exclusion_is_noticed(pending):
    first = pending[0]
    for name in ("shopp", ""):
        result = first.run(*CRON, "--exclude", name)
        assert result.exit_code == 1 and f'no cluster matches "{name}"' in result.stderr and not first.restarted
    exclude_in_file(first, ["shopp"])
    assert 'ctl.exclude_clusters has "shopp", which is no cluster' in first.run("list", "--all").stderr


@pytest.mark.parametrize("command", COMMANDS)
def test_the_keys_of_other_programs_are_no_cluster(pending, command):
    first = pending[0]
    before = first.run(*command, "--all", "-f", "tsv")
    billing = first.open("billing")
    for key, value in {"leader": '{"Node": "web1"}', "config": "threads: 8", "members/web1": '{"state": "running"}'}.items():
        billing.put(key, value, budget=BUDGET)
    after = first.run(*command, "--all", "-f", "tsv")
    billing.close()
    assert after.exit_code == before.exit_code and "billing" not in after.output


def test_a_name_with_a_slash_is_a_cluster_of_its_own(fleet, tmp_path):
    nested = [NamedCluster(tmp_path, scope, []) for scope in ("shop/eu", "team/app", "citus/0")]
    try:
        assert listed(fleet[0], "--all") == {"app-1", "app-2", "shop", "shop/eu", "team/app", "citus/0"}
        problems = {row["cluster"]: row["problems"] for row in fleet[0].rows("list", "--all") if row["problems"]}
        assert problems == {"citus/0": ["its name is that of a Citus group, and those are not supported"]}
        assert fleet[0].run("remove", "shop", "--yes", "--confirm-leader", "a").exit_code == 0
        assert listed(fleet[0], "--match", "shop*") == {"shop/eu"} and nested[0].get("members/a")
    finally:
        for each in nested:
            each.close()


@pytest.mark.parametrize("command", COMMANDS)
def test_a_filtered_answer_is_said(pending, command, monkeypatch):
    kind = type(pending[0].store)
    snapshot = kind.snapshot
    monkeypatch.setattr(kind, "snapshot", lambda self, budget: snapshot(self, budget=budget)._replace(is_filtered=True))
    result = pending[0].run(*command, "--all")
    assert "shop" in result.stdout and result.stderr.count("warning: clusters may be missing: Consul has left out") == 1


@pytest.mark.parametrize("command", COMMANDS)
def test_a_cluster_that_the_dcs_hides_is_named_beside_the_others(pending, command, monkeypatch):
    kind = type(pending[0].store)
    snapshot = kind.snapshot
    monkeypatch.setattr(kind, "snapshot", lambda self, budget: snapshot(self, budget=budget)._replace(denied={"vault"}))
    result = pending[0].run(*command, "--all")
    assert result.exit_code == (0 if command == ("list",) else 1) and "shop" in result.stdout
    assert any("vault" in line and "does not let this login read" in line for line in result.output.splitlines())


@pytest.mark.parametrize("command", [("list",), ("history",), ("restart", "--pending", "--force")])
def test_the_link_patronictl_changes_nothing(fleet, command):
    fleet[0].die()
    words = (*command, "--match", "app-*")
    linked = CliRunner().invoke(cli, ["-c", str(fleet[0].config), *words], prog_name="patronictl")
    assert linked.output == fleet[0].run(*words).output != ""


def test_a_long_survey_reads_the_keys_again(fleet, monkeypatch):
    monkeypatch.setattr(fleet_reader, "_MAX_SNAPSHOT_AGE", 0.0)
    context = CommandContext()
    context.options = GlobalOptions(str(fleet[0].config))
    entries = fleet_reader.read(context, (), for_verdict=True)
    next(entries)
    fleet[1].put("leader", "b")
    assert next(entries).cluster.leader_name == "b"
    context.options = context.options._replace(timeout=0.001)
    assert list(entries) == [("shop", fleet_reader.TIME_IS_UP)]


# --- status and list ---


def test_status_asks_the_dcs_for_its_servers_once_for_all_clusters(fleet, monkeypatch):
    polls = []
    lost = DcsServer("e3", "e3:2379", Health.DOWN, "it is so")
    dcs = DcsServers("etcd", (DcsServer("e1", "", Health.UP), DcsServer("e2", "", Health.UP), lost))
    monkeypatch.setattr(ClusterStore, "servers", lambda self, budget: polls.append(budget) or dcs)
    summaries = [each["summary"] for each in document(fleet[0], "status", "--all")]
    assert len(polls) == 1 and len(summaries) == 3 and all("etcd on e3 is down" in each for each in summaries)


def test_status_has_the_verdict_of_each_cluster_and_the_worst_first(fleet):
    first, second, shop = fleet
    assert first.run("status", "--all").exit_code == 0
    first.put("config", {"pause": True})
    second.refuse()
    shop.die()
    alone = [document(first, "status", scope) for scope in ("shop", "app-2", "app-1")]
    assert [each["level"] for each in alone] == ["down", "unknown", "degraded"]
    assert document(first, "status", "--all") == alone == yaml.safe_load(first.run("status", "-a", "-f", "yaml").stdout)
    rows = [line.split("\t") for line in first.run("status", "--all", "-f", "tsv").stdout.splitlines()[1:]]
    assert rows == [[each["cluster"], each["level"], "false", each["failover"]["text"], each["summary"]] for each in alone]
    result = first.run("status", "--all")
    assert result.exit_code == 1 and "3 clusters: 1 down, 1 unknown, 1 degraded. Ready for a failover: 0." in result.stdout
    assert [line.split("|")[3].strip() for line in result.stdout.splitlines()[3:6]] == ["not possible", "unknown", "off"]
    plugin = first.run("status", "--all", "--nagios")
    assert plugin.exit_code == 2 and plugin.stdout.startswith("CRITICAL - 3 clusters") and "shop is down." in plugin.stdout


def test_no_cluster_waits_for_another(fleet):
    all_are_asked = threading.Barrier(len(fleet), timeout=60)

    def answer_with_the_others(reply, _body):
        all_are_asked.wait()
        return reply

    for each in fleet:
        answers = each.agent("a").answers
        answers["GET", "/patroni"] = partial(answer_with_the_others, answers["GET", "/patroni"])
    assert [each["level"] for each in fleet[0].rows("status", "--all")] == ["healthy"] * 3


def test_the_server_of_an_agent_that_hangs_is_tried_meanwhile(fleet, monkeypatch):
    shop = fleet[2]
    monkeypatch.setattr(MemberClient, "listens", lambda *_: threading.current_thread().name == "server")
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        shop.member("a", api_url=f"http://127.0.0.1:{hanging.getsockname()[1]}/patroni")
        shop.slow.add("a")
        worst = document(shop, "status", "--all")[0]
    assert worst["writes"] == {"work": True, "why": "the agent of a is unreachable, and its server answers"}


def test_the_dry_run_names_the_standbys_that_restart_although_no_switchover_is_possible(fleet):
    cluster = fleet[0]
    cluster.pend(BUFFERS)
    cluster.member = partial(cluster.member, tags={"nofailover": True})
    for name in "bc":
        cluster.member(name, pending_restart=True, pending_restart_reason=BUFFERS)
    dry_run = cluster.run(*CRON, "--switchover", "--dry-run")
    assert "b will be restarted" in dry_run.stdout and "a will be skipped: the switchover is not possible" in dry_run.stdout
    assert dry_run.exit_code == cluster.run(*CRON, "--switchover").exit_code == 1
    assert cluster.restarted == ["app-1/b", "app-1/c"]
    assert [row["result"] for row in document(cluster, *CRON, "--switchover", "--dry-run")] == ["not tried"]


def test_list_shows_pending_restarts(fleet):
    shop = fleet[2]
    shop.member("c", pending_restart=True)
    assert [(row["cluster"], row["pending_restart"]) for row in shop.rows("list", "--all")[:2]] == [
        ("shop", ["c"]),
        ("app-1", []),
    ]
    text = shop.run("list", "--all").stdout
    assert "Pending restart" in text and text.endswith("with pending restarts: 1\n")


# --- history ---


@pytest.mark.parametrize("words", [(), ("--events",)])
def test_history_is_one_list_by_time(fleet, words):
    first, second, shop = fleet
    first.put(
        "history", [[1, 1, "", "2020-01-01T00:00:00+00:00", "b"], [2, 2, "", "2020-01-03T05:00:00+00:00", "a"], [3, 3, ""]]
    )
    second.put("history", [[1, 1, "", "2020-01-03T06:00:00+02:00", "a"]])
    shop.put("history", [[1, 1, "", "2020-01-04T00:00:00+00:00", "a"]])
    event = {"at": "2020-01-04T00:00:00+00:00", "what": "promotion", "member": "a", "timeline": 2}
    shop.put("events", {"seen": {"leader": "a"}, "events": [event]})

    def listed(*more):
        return [(row["cluster"], row["timeline"]) for row in first.rows("history", "--all", *words, *more)]

    assert listed("--since", "2020-01-02") == [("app-2", 2), ("app-1", 3), ("app-1", 4), ("shop", 2)]
    assert listed("-n", "1") == [("shop", 2)]
    assert "is recorded since" in first.run("history", "--all", *words, "--since", "1h").stdout


def test_history_names_what_may_be_missing(fleet):
    fleet[0].put("history", "garbage")
    fleet[1].die()
    result = fleet[0].run("history", "--all")
    assert result.exit_code == 1 and "shop" in result.stdout
    assert 'app-1: the key "history"' in result.stderr and "app-2: there is no leader" in result.stderr


# --- restart ---


def test_cron_restarts_one_cluster_after_another_in_silence(pending):
    for _ in range(2):
        result = pending[0].run(*CRON)
        assert (result.exit_code, result.output, pending[0].restarted) == (0, "", turns("app-1", "app-2", "shop"))


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("--pending", "--insist"),
        ("--pending", "--any"),
        ("--pending", "--scheduled", "+1h"),
        ("--pending", "--match", ""),
    ],
)
def test_wrong_usage_restarts_nothing(pending, words):
    assert (pending[0].run("restart", "--all", "--force", *words).exit_code, pending[0].restarted) == (2, [])


def test_one_question_is_asked_for_all(pending):
    first = pending[0]
    declined = first.run("restart", "--pending", "--all", input="n\n")
    assert (declined.exit_code, first.restarted) == (1, []) and "shop: b, c, a (the leader)" in declined.stdout
    result = first.run("restart", "--pending", "--all", "--role", "replica", input="y\n")
    assert "Cluster 3 of 3: shop" in result.stdout and result.stdout.endswith("Clusters restarted: 3.\n")
    assert first.restarted == [turn for turn in turns("app-1", "app-2", "shop") if not turn.endswith("/a")]


UNFIT = {
    "there is no leader": NamedCluster.die,
    "would refuse the request": NamedCluster.refuse,
    "maintenance mode": lambda cluster: cluster.put("config", {"pause": True}),
    "c is unreachable": lambda cluster: cluster.agent("c").close(),
    'the key "members/c"': lambda cluster: cluster.put("members/c", "garbage"),
}


@pytest.mark.parametrize("why", UNFIT)
def test_an_unfit_cluster_is_skipped_and_named(pending, why):
    first = pending[0]
    UNFIT[why](first)
    plan = first.run(*CRON, "--dry-run")
    assert (plan.exit_code, first.restarted) == (1, []) and why in plan.stdout and "2 clusters would be" in plan.stdout
    result = first.run(*CRON)
    line, done = result.output.splitlines()
    assert line.startswith("warning: app-1 is skipped: ") and why in line
    assert done == "done: " + ", ".join(f"the restart of {name} in {scope}" for scope in ("app-2", "shop") for name in "bca")
    assert (result.exit_code, first.restarted) == (1, turns("app-2", "shop"))


@pytest.mark.parametrize(
    "afterwards", [{"state": "start failed"}, {"state": "starting", "version": "3.3.0"}, {"pgctl": FALLEN_BACK}]
)
def test_a_failed_start_stops_the_run_and_no_later_run_tries_that_value(pending, afterwards):
    first, _, shop = pending
    first.put("config", {"loop_wait": 1})
    shop.pend(BUFFERS)
    first.agent("b").answers["POST", "/restart"] = lambda _: first.member("b", **afterwards) or (503, "restart failed")
    result = first.run(*CRON, "-f", "json")
    assert (result.exit_code, first.restarted) == (1, []) and "Not restarted: app-2, shop." in result.stderr
    assert [each["result"] for each in json.loads(result.stdout)] == ["failed", "not tried", "not tried"]
    again = first.run(*CRON)
    assert (again.exit_code, first.restarted) == (1, turns("shop"))
    assert "app-2 is skipped: b of app-1 " in again.stderr and "the same value of huge_pages is pending" in again.stderr


def test_a_change_that_is_not_named_may_be_the_one_that_failed(fleet):
    first, _, shop = fleet
    first.pend({})
    shop.pend({})
    shop.member("b", state="start failed")
    assert "the same change may be pending" in first.run(*CRON).stderr and first.restarted == []


def test_a_server_that_fails_for_another_reason_holds_up_no_other_cluster(fleet):
    first, _, shop = fleet
    first.member("b", state="start failed")
    shop.pend({})
    assert "b does not start" in first.run(*CRON).stderr and first.restarted == turns("shop")


def test_a_stopped_server_of_pgctl_is_no_failed_start(pending):
    first = pending[0]
    first.put("events", {})
    first.member("b", state="stopped")
    assert "app-1 is skipped: b is stopped" in first.run(*CRON).stderr and first.restarted == turns("app-2", "shop")


def test_a_standby_that_does_not_stream_again_stops_the_run(pending, monkeypatch):
    first = pending[0]
    monkeypatch.setattr(outcome, "NO_PROGRESS_TIMEOUT", 0.0)
    first.agent("b").answers["POST", "/restart"] = lambda _: (
        first.member("b", replication_state="in archive recovery") or (200, "")
    )
    result = first.run(*CRON)
    assert "b does not stream" in result.stderr and "Not restarted: app-2, shop." in result.stderr


@pytest.mark.parametrize("state", ["restarting", "starting"])
@pytest.mark.parametrize("has_failed", [False, True])
def test_a_run_waits_for_the_last_restart_of_another_one(fleet, while_waiting, has_failed, state):
    first, second, _ = fleet
    first.member("a", state=state)
    second.pend(HUGE)
    while_waiting(lambda: (first.restarted.append("other"), first.member("a", pgctl=FALLEN_BACK if has_failed else {})))
    result = first.run(*CRON)
    assert (result.exit_code, first.restarted) == ((1, ["other"]) if has_failed else (0, ["other", *turns("app-2")]))


def test_ctrl_c_says_where_the_run_was(pending):
    second = pending[1]
    second.withhold_answer("b", "/restart", interrupt)  # an answer that came first would make the restart a known success
    result = second.run(*CRON)
    assert (result.exit_code, second.restarted) == (3, turns("app-1"))
    assert (
        "may still happen: the restart of b in app-2" in result.stderr
        and "not begun: the restart of c in app-2" in result.stderr
    )
