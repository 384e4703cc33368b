"""systemd accepts the unit files."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.checks.source import ROOT


@pytest.mark.parametrize(
    ("name", "program"),
    [
        ("pgctl-agent", "/usr/local/bin/pgctl-agent"),
        ("pgctl-etcd", "etcd"),
        ("pgctl-proxy", "/usr/local/bin/pgctl"),
        *((f"pgctl-{each}", f"/usr/sbin/{each}") for each in ("haproxy", "pgbouncer", "keepalived")),
    ],
)
def test_systemd_accepts_the_unit_file(name: str, program: str, tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("needs systemd-analyze: apt-get install systemd")
    unit = tmp_path / f"{name}.service"
    text = (ROOT / f"systemd/{name}.service").read_text(encoding="utf-8")
    unit.write_text(text.replace(f"={program} ", f"={shutil.which('true')} "), encoding="utf-8")
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
