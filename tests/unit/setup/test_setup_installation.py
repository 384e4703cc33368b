"""The units and rules that an installation by pip, pipx or uv gets."""

from pathlib import Path

import pytest

from pgctl.setup import installation
from pgctl.setup.system.steps import Command, File, SaveCopy, systemctl
from tests.checks.source import ROOT

UNITS = "/usr/local/lib/systemd/system"
AGENT = f"{UNITS}/pgctl-agent.service"


@pytest.fixture
def prefix(tmp_path):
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


def test_the_python_of_a_virtual_environment_has_one_name(prefix):
    put(prefix, {"/100% mine/pyvenv.cfg": ""})
    assert '/100%% mine/bin/python" -I -m' in read(prefix).needed_files[f"{UNITS}/pgctl-units.service"]


def test_after_an_upgrade_only_what_differs_is_written_or_removed(prefix):
    put(prefix, {**read(prefix).needed_files, f"{UNITS}/pgctl-mine.service": "[Unit]\n"})
    assert installation.steps(read(prefix)) == ()
    earlier = "# Written by pgctl 0.9.0\n[Unit]\n"
    put(prefix, {AGENT: earlier, f"{UNITS}/pgctl-former.service": earlier})
    removal, file, reload, _ = installation.steps(read(prefix))
    assert removal.words == ("rm", "-f", f"{UNITS}/pgctl-former.service")
    assert file.path == AGENT and "ExecStart=" in file.text
    assert reload == systemctl("daemon-reload")


def test_a_unit_that_was_copied_by_hand_is_kept_first(prefix):
    put(prefix, {**read(prefix).needed_files, AGENT: "[Unit]\n"})
    keep, file, *_ = installation.steps(read(prefix))
    assert (keep, file.path) == (SaveCopy(AGENT, root=True), AGENT)


def test_a_package_removes_the_written_files_that_would_hide_its_own(prefix):
    written = read(prefix).needed_files
    put(prefix, {**written, "/usr/lib/systemd/system/pgctl-agent.service": "[Unit]\n"})
    assert set(installation.steps(read(prefix))[:-2]) == {Command(("rm", "-f", path), root=True) for path in written}
    assert not list(installation.obstacles(read(prefix)))
