"""A member that came from Patroni has no file in /etc/pgctl. `setup` and `leave` must not take its host for empty."""

import pytest

from pgctl.config import load
from pgctl.config.layout import Layout
from pgctl.config.units import Unit
from pgctl.primitives.errors import ConfigError
from pgctl.setup.cli import hosts


def test_a_host_whose_agent_runs_in_patronis_unit_is_refused(tmp_path, monkeypatch):
    found = {"/etc/patroni/patroni.yml": (Unit("patroni", (("ExecStart", "patroni FILE"),)), {})}
    monkeypatch.setattr(hosts, "LAYOUT", Layout(str(tmp_path)))
    monkeypatch.setattr(load, "patroni_units", lambda: found)
    assert hosts.read_config_text("leave it") is None
    found["/etc/patroni/patroni.yml"] = (Unit("patroni", (("ExecStart", "pgctl-agent --instead-of patroni"),)), {})
    with pytest.raises(ConfigError, match="patroni runs the agent with /etc/patroni/patroni.yml"):
        hosts.read_config_text("leave it")
