"""The units and rules that an installation by pip, pipx or uv gets. The tests' own environment is such an installation."""

import shutil
import sys
from pathlib import Path

import pytest

from pgctl.setup import installation
from pgctl.setup.steps import Command, File, Keep, systemctl
from tests.checks.source import ROOT

UNITS = "/usr/local/lib/systemd/system"
AGENT = f"{UNITS}/pgctl-agent.service"


@pytest.fixture
def prefix(tmp_path):
    shutil.copytree(f"{sys.prefix}/share/pgctl", tmp_path / "100% mine/share/pgctl")
    return tmp_path / "100% mine"


def read(prefix):
    return installation.read_files(prefix, str(prefix.parent))


def put(prefix, files):
    for path, text in files.items():
        file = Path(f"{prefix.parent}{path}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


def test_every_unit_is_written_and_runs_this_installation(prefix):
    files = {step.path: step.text for step in installation.steps(read(prefix)) if isinstance(step, File)}
    assert {f"{UNITS}/{unit.name}" for unit in ROOT.glob("systemd/pgctl-*")} < set(files)
    assert f'\nExecStart="{prefix.parent}/100%% mine/bin/pgctl-agent" /etc/pgctl/pgctl.yaml\n' in files[AGENT]
    assert "/usr/local/bin" not in "".join(files.values())
    assert files["/etc/needrestart/conf.d/pgctl-local.conf"].endswith((ROOT / "systemd/policy/needrestart.conf").read_text())
    assert not any(path.startswith("/etc/apt") for path in files)


def test_after_an_upgrade_only_what_differs_is_written_or_removed(prefix):
    put(prefix, {**read(prefix).wanted, f"{UNITS}/pgctl-mine.service": "[Unit]\n"})
    assert installation.steps(read(prefix)) == ()
    (prefix / "share/pgctl/systemd/pgctl-agent.service").write_text("later\n")
    (prefix / "share/pgctl/systemd/pgctl-watchdog.service").unlink()
    removal, file, reload, _ = installation.steps(read(prefix))
    assert removal.words == ("rm", "-f", f"{UNITS}/pgctl-watchdog.service")
    assert file.path == AGENT and file.text.endswith("\nlater\n")
    assert reload == systemctl("daemon-reload")


def test_a_unit_that_was_copied_by_hand_is_kept_first(prefix):
    put(prefix, {**read(prefix).wanted, AGENT: "[Unit]\n"})
    keep, file, *_ = installation.steps(read(prefix))
    assert (keep, file.path) == (Keep(AGENT, root=True), AGENT)


def test_a_package_removes_the_written_files_that_would_hide_its_own(prefix):
    written = read(prefix).wanted
    put(prefix, {**written, "/usr/lib/systemd/system/pgctl-agent.service": "[Unit]\n"})
    shutil.rmtree(prefix / "share")
    assert set(installation.steps(read(prefix))[:-2]) == {Command(("rm", "-f", path), root=True) for path in written}
    assert not list(installation.obstacles(read(prefix)))


def test_an_installation_without_any_units_is_an_obstacle(prefix):
    shutil.rmtree(prefix / "share")
    ((problem, fix),) = installation.obstacles(read(prefix))
    assert problem.endswith("share/pgctl/systemd") and "-m venv" in fix
