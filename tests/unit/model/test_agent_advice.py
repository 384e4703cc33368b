"""Advice about an agent names the tool that runs it."""

import re

import pytest

from pgctl.model.documents import member_document
from pgctl.model.event_history import events
from pgctl.model.event_history.events import EventHistory, Reported
from pgctl.model.members.member import Member
from pgctl.model.overview import agent_advice
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings import settings_table
from pgctl.model.stored.cluster import Cluster
from pgctl.rest.schema import COMPATIBLE_VERSION


@pytest.mark.parametrize(
    "advice", [agent_advice.for_unreachable_agent, agent_advice.describe_log, agent_advice.how_to_start]
)
def test_only_pods_get_kubectl(advice):
    on_hosts = Cluster("prod", settings=settings_table.Settings())
    in_pod = advice(on_hosts._replace(pod_namespace="db"), "prod-1")
    assert "`kubectl -n db " in in_pod and "prod-1" in in_pod and "host" not in in_pod
    assert "kubectl" not in advice(on_hosts, "db1")


def answer(name, *, patroni):
    return PeerStatus(name, True, patroni=patroni, report=MemberReport(state="running"))


@pytest.mark.parametrize(
    "advice", [agent_advice.for_unreachable_agent, agent_advice.describe_log, agent_advice.how_to_start]
)
@pytest.mark.parametrize(
    ("versions", "answers", "has_events", "named"),
    [
        ({"a": "3.0.2"}, [answer("b", patroni=False)], True, ["patroni"]),
        ({"a": COMPATIBLE_VERSION}, [answer("a", patroni=True)], True, ["patroni"]),
        ({"b": "4.1.5"}, [answer("a", patroni=False)], False, ["pgctl-agent"]),
        ({"a": COMPATIBLE_VERSION}, [], True, ["pgctl-agent"]),
        ({"b": "3.3.2"}, [answer("c", patroni=False)], False, ["patroni", "pgctl-agent"]),
        ({}, [], False, ["patroni"]),
        ({}, [], True, ["pgctl-agent"]),
    ],
)
def test_it_names_what_the_member_runs_or_else_what_its_cluster_does(advice, versions, answers, has_events, named):
    members = tuple(Member(name, version=version) for name, version in versions.items())
    revisions = {"initialize": 1, "events": 2} if has_events else {"initialize": 1}
    text = advice(Cluster("prod", members=members, revisions=revisions), "a", answers)
    assert [program for program in ("patroni", "pgctl-agent") if program in text] == named


def moved(name, unit):
    return Member(name, version=COMPATIBLE_VERSION, unit=unit)


@pytest.mark.parametrize(
    "advice", [agent_advice.for_unreachable_agent, agent_advice.describe_log, agent_advice.how_to_start]
)
@pytest.mark.parametrize(
    ("scope", "members", "last_leaders", "unit"),
    [
        ("prod", [moved("a", "patroni@15-main"), moved("b", "patroni")], "", "patroni@15-main"),
        ("prod", [moved("a", ""), moved("b", "patroni")], "patroni", "pgctl-agent"),
        ("prod", [moved("b", "postgres-ha"), Member("c", version="3.0.2")], "", "postgres-ha"),
        ("prod", [Member("a", version="3.0.2"), moved("b", "postgres-ha")], "", "postgres-ha"),
        ("prod", [], "patroni@15-main", "patroni@15-main"),
        ("15-main", [Member("a", version="3.0.2")], "", "patroni@15-main"),
        ("prod", [moved("a", "a;b")], "", "pgctl-agent"),
    ],
)
def test_it_names_the_unit_that_runs_the_member(advice, scope, members, last_leaders, unit):
    journal = events.read(events.write(EventHistory(reported=Reported("b", unit=last_leaders))))
    members = tuple(member_document.read_member(each.name, member_document.write_member(each)) for each in members)
    text = advice(Cluster(scope, members=members, event_history=journal, revisions={"initialize": 1, "events": 2}), "a")
    assert set(re.findall(r"(?:start|-u) ([^ `]+)", text)) == {unit}
