"""systemd accepts the unit files."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.checks.source import ROOT


@pytest.mark.needs("systemd-analyze")
@pytest.mark.parametrize("name", sorted(file.name for file in ROOT.glob("systemd/*.service")))
def test_systemd_accepts_the_unit_file(name: str, tmp_path: Path) -> None:
    """systemd also looks for each program that the unit runs, so all are replaced by one that every machine has."""
    unit = tmp_path / name
    text = (ROOT / "systemd" / name).read_text(encoding="utf-8")
    unit.write_text(re.sub(r"(?m)^(Exec\w+=[-+]*)\S+", rf"\g<1>{shutil.which('true')}", text), encoding="utf-8")
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_the_drop_in_supervises_the_agent_as_its_own_unit_does() -> None:
    own, drop_in = (
        set(re.findall(r"(?m)^\w+=.*", (ROOT / "systemd" / name).read_text(encoding="utf-8")))
        for name in ("pgctl-agent.service", "pgctl.conf")
    )
    of_the_team = {"Description", "Wants", "After", "WantedBy", "User", "Group", "RuntimeDirectoryMode"}
    assert {line.partition("=")[0] for line in own - drop_in} == of_the_team | {"ExecStart", "TimeoutStopSec"}
