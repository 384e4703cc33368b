"""Alerts and dashboard name metrics that are there and commands that work, and Prometheus fires and reads what it should."""

import json
import re
import subprocess
from dataclasses import replace

import pytest
import yaml

from pgctl.agent.api import metrics
from pgctl.cli import command_table
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.primitives.units import Instant
from tests.checks.source import ROOT
from tests.contract.services import find
from tests.unit.agent.snapshots import NOW, cluster, snapshot, standby

MONITORING = ROOT / "monitoring"
RULES = [rule for group in yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"] for rule in group["rules"]]
DASHBOARD = json.loads((MONITORING / "dashboard.json").read_text())


PANELS = [(panel["title"], target["expr"]) for panel in DASHBOARD["panels"] for target in panel["targets"]]


@pytest.mark.parametrize(("place", "expression"), [*((rule["alert"], rule["expr"]) for rule in RULES), *PANELS])
def test_each_metric_is_there(place, expression):
    named = set(re.findall(r"\b(?:patroni|pgctl)_\w+", expression))
    with_etcd = replace(snapshot(standby(), cluster()), etcd_members=(EtcdStatus("a", ""),))
    there = set(re.findall(r"^\w+", metrics.render(with_etcd, Instant(NOW)), re.MULTILINE))
    assert named and named <= there


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule["alert"])
def test_each_alert_waits_and_says_what_to_do(rule):
    assert rule["for"] and rule["labels"]["severity"] in ("critical", "warning", "info") and rule["annotations"]["summary"]
    commands = re.findall(r"`pgctl ([a-z-]+)", rule["annotations"]["description"])
    assert commands and set(commands) <= set(command_table.all_commands())


def test_prometheus_fires_the_alerts_when_it_should():
    promtool("test", "rules", *MONITORING.glob("*_test.yml"))


def test_prometheus_reads_what_the_dashboard_asks(tmp_path):
    asked = [expression.replace("$__range", "3h") for _, expression in PANELS]
    rules = [{"record": f"panel:{place}", "expr": expression} for place, expression in enumerate(asked)]
    file = tmp_path / "dashboard.yml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", file)


def promtool(*words):
    program = find("promtool")
    if not program:
        pytest.skip("needs promtool: make services, or apt-get install prometheus")
    done = subprocess.run([program, *words], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
