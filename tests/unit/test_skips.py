"""A test whose service is missing is skipped, but fails in CI. It finds no optional program that it has not declared."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(("ci", "summary"), [("true", "error"), ("", "skipped")])
def test_a_missing_service_fails_only_in_ci(ci, summary, tmp_path):
    test = "tests/unit/primitives/test_tls_files.py"
    command = [sys.executable, "-m", "pytest", "-qx", "-p", "no:cacheprovider", "--all", test]
    without_programs = {**os.environ, "CI": ci, "PATH": str(tmp_path), "PGCTL_PG_BINDIR": ""}
    done = subprocess.run(command, cwd=ROOT, env=without_programs, capture_output=True, text=True, check=False)
    assert summary in done.stdout and done.returncode == (1 if ci else 0), done.stdout
    assert ("no test may be skipped in CI: needs the program openssl" in done.stdout) == bool(ci)


def test_optional_programs_are_hidden():
    assert shutil.which("sh")
    assert [name for name in ("make", "ps", "curl", "etcd", "pgbouncer") if shutil.which(name)] == []


@pytest.mark.needs("make")
def test_a_declared_program_is_found():
    assert shutil.which("make") and not shutil.which("ps")
