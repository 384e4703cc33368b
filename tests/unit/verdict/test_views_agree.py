"""On random clusters the commands, the page, the metrics and the alerts all show the same verdict."""

import json
import random
import re
from dataclasses import replace

import pytest

from pgctl.agent.api import metrics, overview, status
from pgctl.agent.api.members import MemberPoller
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.config.sections import CtlSection
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.view import View
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.clock import SystemClock
from pgctl.rest.client import MemberClient
from pgctl.verdict import alerts
from tests.unit.agent import snapshots
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster

LEVELS = ("healthy", "degraded", "down")
TROUBLES = (
    lambda prod, name: prod.member(name, lag=20 * 1024**2),
    lambda prod, name: prod.member(name, replication_state="in archive recovery"),
    lambda prod, name: prod.member(name, state="stopped"),
    lambda prod, name: prod.member(name, tags={"nofailover": True}),
    lambda prod, name: prod.member(name, pending_restart=True),
    lambda prod, name: prod.member(name, pgctl={"problems": ["its disk is full"]}),
    lambda prod, name: prod.store.delete(f"members/{name}", budget=BUDGET),
    lambda prod, name: prod.put("config", {"pause": True}),
    lambda prod, name: prod.member("a", "primary", state="restarting"),
    lambda prod, name: [prod.store.delete(key, budget=BUDGET) for key in ("leader", "members/a")],
)


class Patient(MemberClient):
    def status(self, members, *, budget, **how):
        return super().status(members, budget=60.0, **how)


@pytest.fixture
def prod(tmp_path):
    made = FakeCluster(tmp_path)
    made.create()
    yield made
    made.close()


@pytest.mark.parametrize("seed", range(25))
def test_all_views_agree(prod, seed):
    dice, clock = random.Random(seed), SystemClock()
    prod.put("status", {"optime": OPTIME, "retain_slots": list("abcd")})
    prod.member("d")
    for trouble in dice.choices(TROUBLES, k=dice.randrange(4)):
        trouble(prod, dice.choice("bc"))
    store = ClusterStore(prod.store, "prod")
    slots = {member.name: member.xlog_location for member in store.read(budget=BUDGET).members}
    prod.put("status", {"optime": OPTIME, "retain_slots": list("abcd"), "slots": slots})
    cluster = store.read(budget=BUDGET, event_history=True)
    at = Lsn(OPTIME)
    server = replace(snapshots.standby(lsn=at, receive_lsn=at, replay_lsn=at), timeline=3, system_identifier="")
    view = View(clock.now(), clock.wall(), replace(snapshots.host(), name="d"), server, cluster)
    snapshot = AgentSnapshot("prod", view, cluster=cluster, cluster_read_at=view.now, cluster_read_wall=view.wall)
    prod.agent("d").answers["GET", "/patroni"] = (200, status.status(snapshot, view.now))
    client = Patient(CtlSection())
    poll = MemberPoller(client, clock).poll(cluster, "d")
    client.close()

    shown = prod.run("status", "-f", "json")
    verdict = json.loads(shown.stdout)
    level, urgent = verdict["level"], [each for each in verdict["findings"] if each["impact"] != "advice"]
    assert (level == "healthy") == (not urgent) == (shown.exit_code == 0)
    assert prod.run("status", "--nagios").exit_code == LEVELS.index(level)

    checked = prod.run("list", "--check")
    problems = [f"error: prod: {each['problem']}" for each in urgent if each["impact"] == "problem"]
    assert (checked.stderr.splitlines(), checked.exit_code) == (problems, int(bool(problems)))
    diagnosed = json.loads(prod.run("doctor", "--json").stdout)
    assert all({key: each[key] for key in each if key != "impact"} in diagnosed for each in verdict["findings"])
    explained = prod.run("explain").stdout
    # Where the other views advise `explain`, that advises the agents' logs.
    assert "pgctl explain" not in explained
    explained = re.sub("journalctl[^`]* # on each member", "pgctl explain prod -v", explained)
    assert all(each["remedy"] in explained for each in urgent) and (f"prod: {level}." in explained) == bool(urgent)

    page = json.loads(json.dumps(overview.overview(snapshot, poll, view.now, view.wall, "read")["verdict"]))
    assert [page[key] for key in ("level", "writes", "failover")] == [
        verdict[key] for key in ("level", "writes", "failover")
    ]
    assert [each for each in page["findings"] if each["impact"] != "advice"] == urgent
    samples = dict(re.findall(r"^(\w+)\{.*\} (\S+)$", metrics.render(snapshot, view.now), re.MULTILINE))
    assert (int(samples["pgctl_verdict"]), int(samples["pgctl_failover_ready"])) == (
        LEVELS.index(level),
        verdict["failover"]["ready"],
    )
    assert f"prod: {level}." in alerts.sample_alert("d", overview.reading(snapshot, poll, view.now, view.wall)).text
