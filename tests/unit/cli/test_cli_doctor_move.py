"""doctor before and after the move from Patroni: what will be different, and what the units have."""

from datetime import UTC, datetime

import pytest

from pgctl.cli.doctor import differences, member_units
from pgctl.config.units import Unit
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict.reading import LocalAgent, LocalUnit, Reading

NOW = datetime(2030, 1, 1, tzinfo=UTC)
AGENT = LocalUnit(Unit("pgctl-agent", (("ExecStart", "pgctl-agent f"), ("User", "postgres")), True, True), is_own=True)
OF_PATRONI = (("ExecStart", "patroni f"), ("User", "postgres"), ("Restart", "no"), ("TimeoutSec", "30"))
IN_SITE = {"file": {"site": "east"}}
REWINDS = {"postgresql": {"use_pg_rewind": True}}


def said(stored=None, file=None, units=(), patroni=("a", "b")):
    answers = tuple(PeerStatus(name, True, patroni=name in patroni, report=MemberReport(state="running")) for name in "ab")
    host = None if file is None else LocalAgent("f", "prod", "a", units=units, document=file)
    cluster = Cluster("prod", settings=settings_document.read(stored or {})[0])
    return "\n".join(differences.lines(Reading("prod", NOW, cluster, answers=answers, host=host)))


def test_differences_are_listed_only_where_patroni_still_runs():
    assert "switchover" in said(file={}, patroni="a")
    assert not said() and not said(file={}, patroni="b")


@pytest.mark.parametrize(
    ("words", "noticed", "unnoticed"),
    [
        ("has no password", {"stored": REWINDS}, {}),
        (
            "has no password",
            {"file": {"postgresql": {"use_pg_rewind": True, "authentication": {"superuser": {"password": None}}}}},
            {"stored": REWINDS, "file": {"postgresql": {"authentication": {"rewind": {"username": "r", "password": "x"}}}}},
        ),
        ("whose rewind fails", {}, {"stored": {"postgresql": {"remove_data_directory_on_rewind_failure": False}}}),
        ("pgctl.log", {"file": {"log": {"dir": "/log"}}}, {"file": {}}),
        ("primary_race_backoff", {"stored": {"primary_race_backoff": 5}}, {}),
        ("synchronous_cross_site", IN_SITE | {"stored": {"synchronous_mode": True}}, {"stored": {"synchronous_mode": True}}),
        ("failover_site_first", IN_SITE, IN_SITE | {"stored": {"synchronous_cross_site": "any"}}),
        ("no login", {"file": {}}, {"file": {"restapi": {"authentication": {"username": "a"}}}}),
        ("client certificate", {"file": {"restapi": {"verify_client": "required"}}}, {"file": {}}),
        ("whenever it ends", {"file": {}, "units": (LocalUnit(Unit("patroni", OF_PATRONI), is_own=True),)}, {"file": {}}),
    ],
)
def test_a_difference_is_listed_only_if_this_cluster_would_notice_it(words, noticed, unnoticed):
    assert words in said(**{"file": {}} | noticed) and words not in said(**{"file": {}} | unnoticed)


def found(check, *units):
    return list(check(LocalAgent("f", "prod", "a", units=units), Reading("prod", NOW)))


def test_the_unit_that_does_not_run_the_member_is_to_be_disabled():
    patroni = LocalUnit(Unit("patroni@15-main", OF_PATRONI, is_enabled=True))
    (finding,) = found(member_units.competing_units, patroni, AGENT)
    assert "`systemctl disable patroni@15-main`" in finding.remedy
    moved = LocalUnit(Unit("patroni", (("ExecStart", "pgctl-agent --instead-of patroni"),), True, True))
    (finding,) = found(member_units.competing_units, AGENT._replace(unit=AGENT.unit._replace(is_running=False)), moved)
    assert finding.remedy == "run `systemctl disable pgctl-agent`"
    assert not found(member_units.competing_units, LocalUnit(Unit("patroni", OF_PATRONI)), AGENT)


def test_what_only_patronis_unit_has_is_named_without_its_value():
    more = (("ExecStartPre", "chown postgres /dev/watchdog"), ("LimitNOFILE", "9"), ("Environment", "PASS=secret"))
    patroni = LocalUnit(Unit("patroni", OF_PATRONI + more), frozenset({"PASS"}))
    (finding,) = found(member_units.dropped_settings, patroni, AGENT)
    assert finding.problem.endswith("has: PASS, ExecStartPre, LimitNOFILE") and "secret" not in str(finding)
    completed = LocalUnit(AGENT.unit._replace(lines=AGENT.unit.lines + more), patroni.variables, is_own=True)
    assert not found(member_units.dropped_settings, patroni, completed)
    assert not found(member_units.dropped_settings, LocalUnit(Unit("patroni", OF_PATRONI)), AGENT)


def test_a_setting_that_the_agent_depends_on_is_named_only_in_a_unit_that_runs_it():
    lines = (("KillMode", "process"), ("Restart", "always"), ("NotifyAccess", "all"))
    moved = LocalUnit(Unit("patroni", (("ExecStart", "pgctl-agent /etc/p.yml"), *lines), is_enabled=True))
    (finding,) = found(member_units.unfit_settings, moved)
    assert finding.problem == "patroni.service runs the agent without NotifyAccess=main"
    assert not found(member_units.unfit_settings, LocalUnit(Unit("patroni", OF_PATRONI + lines, is_enabled=True)))
