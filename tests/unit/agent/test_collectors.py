"""What the collectors publish, and for how long. A standby's hazard is remembered for the election."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from pgctl.agent.collectors import table
from pgctl.agent.collectors.collector import Collector, Trigger
from pgctl.agent.collectors.hazard import FirstComparison
from pgctl.agent.collectors.other_agents import OtherAgents
from pgctl.agent.collectors.server_log import LogWatch
from pgctl.agent.shared.observations import Part
from pgctl.agent.shared.services import OwnConfiguration
from pgctl.config.sections import PostgresSection
from pgctl.ha.types.view import Decision
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.partner import Contact, Report
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.model.settings.pair_setting import Pair
from pgctl.postgresql.server import Server
from pgctl.primitives.net import Response
from pgctl.rest.calls import CallResult
from pgctl.verdict import observed
from tests.docs import finding_examples
from tests.unit.agent import site, snapshots
from tests.unit.agent.fakes import FakeClock, SteppedTasks, rest_services


class Standby:
    """Its server sorts by version 2.41, and can no longer be asked."""

    def __init__(self):
        self.services = rest_services(replace(snapshots.host(), name="b"), FakeClock())
        self.services.name = "b"
        self.services.own = OwnConfiguration(read=lambda: None, ask_reload=lambda: None)
        section = PostgresSection("/nonexistent")
        self.services.server = Server(section, "prod", self.services.clock, name="b", environment={})
        self.services.tasks = SteppedTasks(self.services.clock)
        self.services.tasks.start(task for task in table.tasks(self.services) if task.name == "hazard")
        self.settings = None
        self.observe(collations={"de_DE": "2.41"}, failed_trials=())

    def observe(self, **fields):
        self.services.published_state.collected.put("databases", Part(MemberReport(**fields)))

    def hazard(self, leader, version=None, **own):
        """After some seconds in which that leader answers with that version, or not at all."""
        own = {"failed_trials": [], **own}
        cluster = site.cluster("a", "b", "c", leader=leader, settings=self.settings)
        published = self.services.published_state
        answers = (
            {leader: site.answer(cluster.member(leader), cluster, collations={"de_DE": version}, **own)} if version else {}
        )
        self.services.client.answers = answers
        view = replace(published.last_view, cluster=cluster, server=ServerState(Phase.DOWN))
        published.set_decision(view, Decision("follow.90", "", "", (), view.memory, view.now))
        self.services.tasks.see(view, 4)
        return published.observations.hazard or ""


def test_a_hazard_outlasts_the_leader_and_ends_with_its_cause():
    standby = Standby()
    assert standby.hazard("a", "2.36") == "collation"
    assert standby.hazard("a") == standby.hazard(None) == "collation"
    assert standby.hazard("c", "2.41") == ""


def test_a_standby_that_sorts_differently_gets_no_readers_whatever_its_first_hazard():
    standby = Standby()
    refused = [{"trial": "replication-login", "message": "FATAL: no pg_hba.conf entry", "target": "b"}]
    for version, answers_differ in (("2.36", True), (None, True), ("2.41", None)):
        assert standby.hazard("a", version, failed_trials=refused) == "replication-login"
        assert standby.services.published_state.observations.answers_differ is answers_differ


def test_a_parameter_is_a_hazard_unless_the_leader_only_lags_behind_a_change():
    standby = Standby()
    tokyo = {"timezone": "asia/tokyo"}
    standby.observe(failed_trials=(), result_parameters=tokyo)
    assert standby.hazard("a", "2.41", result_parameters={}) == standby.hazard("a", "2.41", result_parameters=tokyo) == ""
    standby.observe(failed_trials=(), result_parameters={})
    assert [standby.hazard("a", "2.41", result_parameters=tokyo) for _ in range(3)][-1] == "parameters"
    assert standby.services.published_state.observations.answers_differ
    assert standby.hazard("a", "2.41", result_parameters={}) == ""


def test_a_new_standby_gets_no_readers_until_one_comparison_was_attempted():
    services = Standby().services
    published = services.published_state
    comparison = FirstComparison(services, Mock(), Mock(), hazard := Mock())
    published.awaits_comparison = comparison.is_awaited
    hazard.compare_new_standby.side_effect = lambda: seen.append(comparison.is_awaited(view))
    for pid in (7, 8):
        seen = []
        view = replace(published.last_view, server=replace(snapshots.standby(), postmaster=Postmaster(pid, 1)))
        published.set_decision(view, Decision("follow.90", "", "", (), view.memory, view.now))
        comparison.task.work()
        assert seen == [True] and not comparison.is_awaited(view)


def test_a_standby_cluster_gets_no_readers_while_it_differs_from_its_partner():
    standby = Standby()
    standby.settings = snapshots.STANDBY_CLUSTER._replace(pair=Pair("id", "east"))
    published = standby.services.published_state

    def differs(rounds, **findings):
        published.contact = Contact("id", Report("id", "east", "e1", accepts_writes=bool(findings), findings=findings))
        for _ in range(rounds):
            standby.observe(collations={"de_DE": "2.41"}, failed_trials=(), result_parameters={})
            standby.services.tasks.bring_forward("hazard")
            assert standby.hazard("b") == ""
        return bool(published.observations.answers_differ)

    assert differs(1, collations={"de_DE": "2.36"}) and differs(1), "a partner that is no primary says nothing"
    assert not differs(1, collations={"de_DE": "2.41"})
    tokyo = {"timezone": "asia/tokyo"}
    assert not differs(3, result_parameters=tokyo) and differs(8, result_parameters=tokyo)
    assert not differs(1, result_parameters={})


@pytest.mark.parametrize(("settings", "answers_differ"), [(snapshots.STANDBY_CLUSTER, True), (None, None)])
def test_a_standby_that_agrees_with_a_standby_leader_shares_its_difference(settings, answers_differ):
    standby = Standby()
    standby.settings = settings
    assert standby.hazard("a", "2.41", answers_differ=True) == ""
    assert standby.services.published_state.observations.answers_differ is answers_differ
    standby.hazard("a", "2.41")
    standby.services.tasks.see(standby.services.published_state.last_view, 60)
    assert not standby.services.published_state.observations.answers_differ


def test_the_leader_has_no_hazard():
    standby = Standby()
    assert (standby.hazard("a", "2.36"), standby.hazard("b")) == ("collation", "")


def test_the_leader_is_not_asked_in_every_poll():
    standby = Standby()
    assert standby.hazard("a", "2.41") == standby.hazard("a", "2.41") == ""
    assert standby.services.client.asked == 1


def test_a_standby_that_the_leader_could_not_follow_has_a_hazard():
    refused = {"trial": "replication-login", "message": "FATAL: no pg_hba.conf entry"}
    assert Standby().hazard("a", "2.41", failed_trials=[{**refused, "target": "b"}]) == "replication-login"
    assert Standby().hazard("a", "2.41", failed_trials=[{**refused, "target": "c"}]) == ""


def test_requests_cannot_flood_the_servers_with_trials():
    standby = Standby()
    standby.hazard("a", "2.41")
    for _ in range(5):
        standby.services.published_state.repeat_trials(True)
    assert standby.services.client.asked == 2
    for _ in range(5):  # a routine request does not stand in for a full one
        standby.services.published_state.repeat_trials(False)
    assert standby.services.client.asked == 3


def test_a_new_observation_is_compared_at_once():
    standby = Standby()
    assert standby.hazard("a", "2.41") == ""
    standby.observe(collations={"de_DE": "2.42"}, failed_trials=())
    assert standby.hazard("a", "2.41") == "collation"


def test_a_hazard_does_not_end_because_one_side_is_unknown():
    standby = Standby()
    assert standby.hazard("a", "2.36") == standby.hazard("a", "2.41", failed_trials=None) == "collation"
    standby.observe()
    assert standby.hazard("a", "2.36") == "collation"


class Tables(Collector):
    name = "tables"
    needs_server = True

    def collect(self, view, _trigger):
        self._publish(view, MemberReport(unlogged_tables=("carts",)))


@pytest.mark.parametrize(
    ("later", "change", "tables"),
    [
        (10, {}, ("carts",)),
        (100, {}, None),
        (1, {"phase": Phase.PRIMARY}, None),
        (1, {"postmaster": Postmaster(7, 7.0)}, None),
        (1, {"phase": Phase.DOWN, "postmaster": None}, None),
    ],
)
def test_an_observation_ends_with_its_age_and_with_its_server(later, change, tables):
    services = Standby().services
    published = services.published_state
    view = replace(published.last_view, server=snapshots.standby())
    published.set_view(view)
    Tables(services).run_for_request()
    published.set_view(replace(view, now=view.now + later, server=replace(view.server, **change)))
    assert published.read().observations.unlogged_tables == tables


def test_the_log_is_read_rarely_until_the_server_has_a_trouble(monkeypatch):
    services = Standby().services
    polls = []
    monkeypatch.setattr(LogWatch, "poll", lambda _, view: polls.append(view) or ())
    tasks = SteppedTasks(services.clock)
    tasks.start(task for task in table.tasks(services) if task.name == "server log")

    def count_polls(replication_state, seconds):
        polls.clear()
        server = ServerState(Phase.STANDBY, replication_state=replication_state)
        view = replace(services.published_state.last_view, server=server)
        services.published_state.set_view(view)
        tasks.see(view, seconds)
        return len(polls)

    assert count_polls("streaming", 22) == 3
    assert count_polls(None, 8) == 3


def test_an_agent_is_unreached_from_its_second_failure_until_it_answers():
    services = Standby().services
    published = services.published_state
    collector = OtherAgents(services)
    whole = site.cluster("a", "b", "c", leader="a")

    def unreached(*closed, cluster=whole, trigger=Trigger.SCHEDULE):
        services.client.call_all = lambda calls, budget: [
            CallResult(call, None if call.name in closed else Response(503, {}, b"")) for call in calls
        ]
        published.set_view(replace(published.last_view, cluster=cluster))
        collector.run_for_request(trigger)
        agents = published.observations.unreached_agents
        return None if agents is None else [each.name for each in agents]

    assert [unreached("c"), unreached("c"), unreached(), unreached("c")] == [[], ["c"], [], []]
    assert unreached("c", cluster=site.cluster("a", "b", leader="a")) == []
    assert unreached("c", cluster=None) is None
    assert unreached("c", trigger=Trigger.FULL_REQUEST) == ["c"]


@pytest.mark.parametrize(
    ("uptime", "for_s", "lost", "is_found"),
    [(60, 3, (), True), (3, 60, (), False), (60, 60, ("db2",), False), (None, 20, (), False), (None, 60, (), True)],
)
def test_neither_a_restart_nor_a_lost_host_is_taken_for_a_closed_port(uptime, for_s, lost, is_found):
    unreached = {"name": "db2", "address": "192.0.2.2:8008", "for_s": for_s}
    reading = finding_examples.read(
        own={"db1": {"unreached_agents": [unreached]}, "db2": {"agent_uptime_s": uptime}}, lost=lost
    )
    problems = [each.problem for each in observed.unreached_agents(reading)]
    assert problems == (["db1 cannot reach the agent of db2 at 192.0.2.2:8008"] if is_found else [])
