"""The large follower runs only while it has work, or while no agent watches the settings. It misses no change."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgctl.config.layout import Layout
from pgctl.dcs import keys
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.errors import PgctlError
from pgctl.setup.agent import proxies
from pgctl.setup.cli import hosts, proxy_host
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.proxy import heartbeat, standing, watcher
from pgctl.setup.proxy.watcher import FollowerStarter


class Host:
    def __init__(self, directory):
        self.certificate = directory / "host.crt"
        self.heartbeat = directory / "heartbeat"
        self.writer = proxies.HeartbeatWriter(str(self.heartbeat))
        self.start = Mock(return_value=7)
        self.is_follower_busy = False
        self.follower = FollowerStarter([str(self.certificate)], str(self.heartbeat))
        self.now = 100.0

    def agent_reads(self, revision=1, drains=0, **config):
        revisions = {keys.CONFIG: revision, keys.DRAINS: drains}
        cluster = SimpleNamespace(config=config, revision=revisions.get) if revision else None
        self.writer.write(SimpleNamespace(cluster=cluster, now=self.now, settings=Settings()))

    def count_starts(self):
        self.start.reset_mock()
        for _ in range(6):
            self.follower.poll(self.now)
        return self.start.call_count


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    monkeypatch.setattr(watcher, "_start_as_root", host.start)
    monkeypatch.setattr(watcher, "os", Mock(wraps=os, waitpid=lambda pid, _: (0 if host.is_follower_busy else pid, 0)))
    host.agent_reads()
    assert host.count_starts() == 1
    return host


def test_the_follower_runs_once_for_each_change(host):
    host.now += 3600
    host.agent_reads()
    assert host.count_starts() == 0
    host.agent_reads(revision=3)
    assert host.count_starts() == 1
    host.agent_reads(revision=3, ttl=5)  # from a restored DCS
    assert host.count_starts() == 1
    host.certificate.write_text("new")
    assert host.count_starts() == 1


def test_the_steps_of_a_switch_between_sites_start_no_follower(host):
    pair = {"id": "x", "proxy": {"hosts": {"dr1": "198.51.100.4"}}}
    host.agent_reads(revision=2, pair=pair)
    assert host.count_starts() == 1
    host.agent_reads(revision=3, pair=pair | {"step": "stopping"})
    for _ in range(2):
        host.agent_reads(revision=4, pair=pair | {"term": {"number": 2}}, standby_cluster={"host": "dr1"})
    assert host.count_starts() == 0
    host.agent_reads(revision=5, drains=5, pair=pair)
    assert host.count_starts() == 1
    host.agent_reads(revision=6, drains=5, pair=pair | {"proxy": {"hosts": {"dr2": "198.51.100.5"}}})
    assert host.count_starts() == 1


def test_a_change_during_a_run_gets_another_one(host):
    host.is_follower_busy = True
    host.agent_reads(revision=2)
    assert host.count_starts() == 1
    host.agent_reads(revision=3)
    assert host.count_starts() == 0
    host.is_follower_busy = False
    assert host.count_starts() == 1


def test_the_follower_is_kept_running_if_the_agent_cannot_read_the_dcs(host):
    host.now += 60
    host.agent_reads(revision=None)
    assert host.count_starts() == 3


@pytest.mark.parametrize("text", [None, b"", b"\xff", b"99999999 inf of-an-agent-that-has-ended"])
def test_the_follower_is_kept_running_without_a_heartbeat(host, text):
    host.heartbeat.unlink()
    if text is not None:
        host.heartbeat.write_bytes(text)
    assert host.count_starts() == 3


class Waits(Exception):
    pass


@pytest.mark.parametrize("reason", [None, "no agent", "not entered", "password", "error"])
def test_the_follower_ends_unless_it_has_a_reason_to_wait(tmp_path, monkeypatch, reason):
    layout = Layout(str(tmp_path))
    text = configuration.agent_file(configuration.Member("prod", "db1", "192.0.2.1", 5432, "/d", "/b"), layout, lambda: "a")
    if reason == "password":
        text = yaml_edit.put(text, ("postgresql", "authentication", "superuser", "previous_password"), "b")
    Path(layout.configuration).write_text(text)
    apply = Mock(return_value=(), side_effect=PgctlError("no HAProxy") if reason == "error" else None)
    monkeypatch.setattr(hosts, "LAYOUT", layout)
    monkeypatch.setattr(standing, "has_follower", lambda: True)
    monkeypatch.setattr(heartbeat, "read", lambda _: None if reason == "no agent" else "version")
    monkeypatch.setattr(proxy_host, "apply", apply)
    monkeypatch.setattr(proxy_host, "_read_superuser", lambda _: ("postgres", "a"))
    context = Mock(**{"wait_for_change.side_effect": Waits, "clock.sleep.side_effect": Waits})
    config = {"proxy": {"hosts": {"db2" if reason == "not entered" else "db1": "192.0.2.1"}}}
    context.read_cluster.return_value = SimpleNamespace(drains={}, config=config, member=lambda _: None)
    if reason is None:
        proxy_host.follow(context)
    else:
        with pytest.raises(Waits):
            proxy_host.follow(context)
    apply.assert_called_once()


def test_the_watcher_starts_without_anything_large(monkeypatch):
    execute = Mock()
    monkeypatch.setattr(os, "execv", execute)
    watcher.replace_this_process("no such user", ())
    command = [sys.executable, "-X", "importtime", *execute.call_args.args[1][1:]]
    *imports, error = subprocess.run(command, capture_output=True, text=True, check=False).stderr.splitlines()
    assert error.startswith("error: cannot keep the proxies configured") and "no such user" in error
    modules = {line.split()[-1] for line in imports}
    assert watcher.__name__ in modules and not modules & {"enum", "re", "socket", "subprocess", "typing"}


def test_a_drain_starts_the_follower_which_moves_the_virtual_address(host):
    host.count_starts()
    host.agent_reads(drains=7)
    assert host.count_starts() == 1
