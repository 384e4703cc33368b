"""The release check writes a true table of results, and runs again only what has not passed on the same source."""

import runpy
import subprocess
from types import SimpleNamespace

import pytest

from tests.checks.source import ROOT

release_check = SimpleNamespace(**runpy.run_path(str(ROOT / "scripts/package/release_check.py")))

PART = """#!/bin/sh
case $1 in
--is-installed) [ "$2" = etcd-3.4 ] ;;
e2e) echo '==== 180 passed, 19 skipped in 61.02s (0:01:01) ====' ;;
slow) echo '==== 1 failed, 9 passed in 1.50s ===='; exit 1 ;;
hosts-one) timeout 60 sh -c 'echo >build/meeting' ;;
hosts-two) timeout 60 cat build/meeting ;;
esac
"""
"""The two parts on hosts pass only if they run at the same time."""


@pytest.mark.parametrize(
    ("status", "output", "result"),
    [
        (0, "all of this works\n", "passed"),
        (0, "1 passed in 0.10s\n=== 3 passed, 2 deselected in 9.00s ===\n", "passed: 4 tests"),
        (0, "=== 180 passed, 19 skipped in 61.02s (0:01:01) ===\n", "passed: 180 tests; **19 skipped**"),
        (0, "=== 1 skipped in 0.50s ===\n", "**skipped**: 1 test"),
        (2, "=== 1 failed, 7 passed, 1 skipped, 2 errors in 3.00s ===\n", "**failed**: 3 of 10 tests; **1 skipped**"),
        (1, "=== 9 passed in 3.00s ===\nthe demo did not start\n", "**failed**"),
    ],
)
def test_a_result_counts_what_failed_and_what_was_skipped(status, output, result):
    assert release_check.describe_result(status, output) == result


def test_the_page_has_the_parts_of_this_source():
    page = (ROOT / release_check.PAGE).read_text()
    rows = release_check.read_rows(page)
    installed = {part for part in release_check._version_parts(ROOT) if part.name not in rows}
    programs = [part.name.partition("-")[0] for part in installed]
    assert len(programs) == len(set(programs)), "only one version of a program is installed"
    written = release_check.show_page([part for part in release_check.list_parts(ROOT) if part not in installed], rows, "")
    assert page.partition("| part |")[2] == written.partition("| part |")[2], "any part of the check writes it again"


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    for name in release_check._NARROWING_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    files = {
        ".gitignore": "/build/\n",
        "docs/internals/testing.md": "",
        "docs/reference/versions.md": "| etcd | 3.4 | 3.5 | outages | both |\n",
        "scripts/package/release-part.sh": PART,
        "tests/hosts/test_one.py": '"""The first. More."""',
        "tests/hosts/test_two.py": '"""The second."""',
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    script = "chmod +x scripts/package/*; mkdir build; mkfifo build/meeting; git init -q"
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
    commit_all(tmp_path)
    return tmp_path


def commit_all(checkout):
    script = "git add .; git -c user.name=test -c user.email=test@example.org commit -qm all"
    subprocess.run(["sh", "-ec", script], cwd=checkout, check=True, capture_output=True)


def rows_in(checkout):
    return release_check.read_rows((checkout / release_check.PAGE).read_text())


@pytest.mark.needs("git", "mkfifo", "timeout")
def test_a_run_continues_with_what_has_not_passed_until_the_source_changes(checkout):
    check = release_check.Check(checkout, 2)
    assert check.run(release_check.choose(check.parts, ["hosts", "e2e"])) == []
    rows = rows_in(checkout)
    assert [rows[name].result for name in ("hosts-one", "e2e", "slow")] == [
        "passed",
        "passed: 180 tests; **19 skipped**",
        "not run",
    ]
    assert check.run(check.find_open_parts()) == ["slow"]
    assert "etcd-3.4" not in rows_in(checkout)
    assert f"All results are of one source, {rows['e2e'].commit}." in (checkout / release_check.PAGE).read_text()
    assert [part.name for part in check.find_open_parts()] == ["slow"]

    (checkout / "new.py").touch()
    check.run(release_check.choose(check.parts, ["deb"]))
    assert rows_in(checkout)["deb"].commit == rows["e2e"].commit + "+"
    assert "**not all of one source**" in (checkout / release_check.PAGE).read_text()
    assert len(check.find_open_parts()) == len(check.parts) - 1


@pytest.mark.needs("git", "mkfifo", "timeout")
def test_a_corrected_test_or_page_is_no_new_source(checkout):
    check = release_check.Check(checkout, 2)
    check.run(release_check.choose(check.parts, ["e2e"]))
    (checkout / "docs/internals/testing.md").write_text("Corrected.")
    (checkout / "tests/test_new.py").touch()
    commit_all(checkout)
    check.run(release_check.choose(check.parts, ["deb"]))
    assert "All results are of one source" in (checkout / release_check.PAGE).read_text()
    assert "e2e" not in [part.name for part in check.find_open_parts()]


@pytest.mark.needs("git", "mkfifo", "timeout")
def test_a_narrowed_part_is_not_recorded(checkout, monkeypatch):
    monkeypatch.setenv("PYTEST_ARGS", "-k one")
    check = release_check.Check(checkout, 2)
    check.run(release_check.choose(check.parts, ["e2e"]))
    assert not (checkout / release_check.PAGE).exists()
