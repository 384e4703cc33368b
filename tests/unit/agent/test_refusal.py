"""An agent that does not start says why in the event history."""

import json
import socket
from contextlib import closing
from types import SimpleNamespace

import pytest

from pgctl.agent import program, refusal
from pgctl.config import local
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.event_history import events
from pgctl.model.members.member import Member
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError
from tests.unit.agent import site
from tests.unit.agent.fakes import PATIENCE


def test_a_refusal_is_recorded_once_and_ends_when_the_agent_runs(tmp_path):
    path = tmp_path / "pgctl.yaml"
    document = {"scope": "prod", "name": "b", "sqlite": {"path": f"{tmp_path}/dcs"}, "postgresql": {"listen": "h:x"}}
    path.write_text(json.dumps(document))
    section = local.read(str(path), {}, only_for_dcs=True).store
    with closing(factory.open_store(section, SystemClock())) as opened:
        store = ClusterStore(opened, "prod")
        store.write_event_history(site.event_history("a", "a", "b"), expect=0, budget=PATIENCE)
        readings = []
        for _ in range(2):
            with pytest.raises(ConfigError):
                program.run(str(path), {})
            readings.append(store.read(budget=PATIENCE))
        assert readings[0].revision("events") == readings[1].revision("events")
        assert "postgresql.listen" in events.agent_start_failure(readings[1].event_history, "b").failed

        published = SimpleNamespace(last_cluster=readings[1])
        refusal.task(SimpleNamespace(name="b", store=store, clock=SystemClock(), published_state=published)).work()
        assert events.agent_start_failure(store.read(budget=PATIENCE).event_history, "b") is None


@pytest.mark.parametrize("agent_runs", [True, False])
def test_a_second_agent_records_no_refusal_of_the_member(tmp_path, agent_runs):
    path = tmp_path / "pgctl.yaml"
    document = {"scope": "prod", "name": "b", "sqlite": {"path": f"{tmp_path}/dcs"}, "postgresql": {"listen": "h:x"}}
    path.write_text(json.dumps(document))
    section = local.read(str(path), {}, only_for_dcs=True).store
    with closing(factory.open_store(section, SystemClock())) as opened, socket.socket() as api:
        api.bind(("127.0.0.1", 0))
        if agent_runs:
            api.listen()
        store = ClusterStore(opened, "prod")
        store.write_event_history(site.event_history("a", "a", "b"), expect=0, budget=PATIENCE)
        store.write_member(Member("b", api_url=f"http://127.0.0.1:{api.getsockname()[1]}/patroni"), ttl=600, budget=PATIENCE)
        with pytest.raises(ConfigError):
            program.run(str(path), {})
        assert (events.agent_start_failure(store.read(budget=PATIENCE).event_history, "b") is None) is agent_runs
