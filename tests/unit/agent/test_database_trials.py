"""A request has all databases tried, an idle round only a few, and one without a result never counts as passed."""

from types import SimpleNamespace

import pytest
import urllib3

from pgctl.agent.collectors.collector import Trigger
from pgctl.agent.collectors.database_trials import DatabaseTrials
from pgctl.agent.collectors.databases import Databases
from pgctl.config.sections import PostgresSection
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import trials
from pgctl.primitives.errors import ServerError
from tests.unit.agent import site
from tests.unit.agent.api_server import Site
from tests.unit.agent.fakes import FakeClock

NAMES = tuple(f"db{number}" for number in range(300))


class Server:
    def __init__(self):
        self.instance = Instance(PostgresSection("/nonexistent"), "prod", "a", FakeClock(), {})
        self.runner = DatabaseTrials()
        self.busy = ()
        self.broken = ()
        self.libraries = {}
        self.collations = {}

    def try_database(self, instance, name, _session):
        self.visited.append(name)
        instance.clock.sleep(0.01)
        if name in self.busy:
            raise ServerError("too many clients")
        failures = (FailedTrial(Trial.DATABASE, name, "no locale"),) * (name in self.broken)
        report = MemberReport(collations=self.collations.get(name))
        return trials.TriedDatabase(report, failures, ("plpgsql", *self.libraries.get(name, ())))

    def round(self, names=NAMES):
        self.visited = []
        self.runner.try_databases(self.instance, names, None)
        return self.visited


@pytest.fixture
def server(monkeypatch):
    server = Server()
    monkeypatch.setattr(trials, "try_database", server.try_database)
    return server


@pytest.mark.parametrize("is_requested", [False, True])
def test_new_databases_are_tried_ten_at_a_time_and_are_unknown_until_then(server, is_requested):
    for left in range(290, -1, -10):
        if is_requested:
            server.runner.request_some()
        for_plpgsql = is_requested and left < 290
        assert (len(server.round()), len(server.runner.untried)) == (10 + for_plpgsql, left)
    server.instance.clock.sleep(3601)
    assert (len(server.round()), len(server.runner.untried)) == (10, 290)


def test_a_routine_request_tries_one_database_for_each_library_and_collation(server):
    server.libraries = dict.fromkeys(NAMES[90:101], ("postgis",))
    server.collations = {"db200": {"de_DE": "2.41"}}
    server.runner.request_all(0)
    server.round()
    server.runner.request_some()
    assert server.round() == [*NAMES[:10], "db100", "db200"]


def test_a_thousand_databases_keep_a_result_without_any_request(server):
    names = tuple(f"tenant{number}" for number in range(1000))
    server.runner.request_all(0)
    for _ in range(120):
        server.round(names)
        assert not server.runner.untried
        server.instance.clock.sleep(60)


def test_failing_databases_stay_within_the_budget_and_starve_no_others(server):
    server.broken = NAMES[:100]
    rounds = [server.round() for _ in range(60)]
    assert max(map(len, rounds)) == 10 and not server.runner.untried


@pytest.mark.parametrize(
    ("count", "busy", "broken", "may_skip"),
    [(25, (), (), True), (26, (), (), False), (2, NAMES, (), False), (2, (), NAMES, False)],
)
def test_only_a_few_sound_databases_may_skip_a_round(server, count, busy, broken, may_skip):
    server.busy = busy
    server.broken = broken
    server.visited = []
    server.runner.request_all(0)
    server.runner.try_databases(server.instance, NAMES[:count], None)
    assert server.runner.may_skip_a_round is may_skip


def test_all_are_tried_on_request_and_else_once_in_fifty_rounds(server):
    server.runner.request_all(0)
    assert server.round() == list(NAMES)
    assert [name for _ in range(50) for name in server.round()] == list(NAMES)
    server.runner.request_all(server.instance.clock.now() + 3600)
    assert len(server.runner.untried) == 300
    assert server.round() == list(NAMES) and not server.runner.untried


def test_a_busy_server_is_left_alone_and_the_rest_is_untried_until_the_next_rounds(server):
    server.runner.request_all(0)
    server.round()
    server.busy = NAMES[50:]
    server.runner.request_all(server.instance.clock.now())
    assert (len(server.round()), len(server.runner.untried)) == (53, 250)
    server.busy = NAMES[50:53]
    for _ in range(26):
        server.round()
    assert server.runner.untried == set(server.busy)


def test_the_api_refuses_a_candidate_with_untried_databases():
    agent = Site()
    try:
        cluster = site.cluster("a", "b", leader="a")
        agent.lead(cluster)
        agent.members.answers = {"b": site.answer(cluster.member("b"), cluster, untried_databases=250)}
        url = f"http://127.0.0.1:{agent.server.ports[0]}/switchover"
        with urllib3.PoolManager() as http:
            answer = http.request("POST", url, json={"leader": "a", "candidate": "b"}, timeout=60)
    finally:
        agent.server.stop()
        agent.wakeup.close()
    assert answer.status == 412 and b"b has not tried 250 of its databases" in answer.data


def test_a_restart_of_the_server_tries_all_databases_only_if_it_has_other_data(server):
    databases = Databases(None, None, None)
    databases._trials = server.runner

    def round_after_start(pid, identifier):
        state = ServerState(Phase.STANDBY, postmaster=Postmaster(pid, 1), system_identifier=identifier)
        databases._request_trials(SimpleNamespace(server=state, last_read=None), Trigger.SCHEDULE, server.instance)
        return len(server.round())

    server.libraries = {"db200": ("postgis",)}
    assert round_after_start(1, "7") == 300
    assert round_after_start(2, "7") == 11 and "db200" in server.visited and not server.runner.untried
    assert round_after_start(3, "8") == 300
