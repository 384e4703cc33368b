"""`pgctl upgrade` as a user meets it: recorded sessions, the password prompt, and its place in `doctor`."""

from pathlib import Path

import pytest

from pgctl.cli.doctor import checks
from pgctl.upgrade.host_report import HostReport, write_host_report
from tests.unit.cli import recorded
from tests.unit.cli.fake_cluster import OPTIME, FakeCluster

FILES = sorted(Path(__file__).with_name("sessions").glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_session(path: Path, prod: FakeCluster, request: pytest.FixtureRequest) -> None:
    host = write_host_report(HostReport("/usr/lib/postgresql/17/bin", 170005, ("/usr/lib/postgresql/17/bin",)))
    for agent in prod.agents.values():
        agent.answers["POST", "/upgrade-check"] = (200, host)
    recorded.check(path, prod, request)


def test_a_password_is_not_shown_while_it_is_typed(prod: FakeCluster) -> None:
    with prod.terminal("upgrade", "--to", "99", "--password") as terminal:
        terminal.until("Password: ")
        terminal.type("open sesame\n")
        assert terminal.end() != 0
    assert "error: " in terminal.shown and "sesame" not in terminal.shown


@pytest.mark.parametrize("command", [("upgrade", "--to", "99"), ("upgrade", "--finish")])
def test_the_question_for_a_password_needs_an_answer(prod: FakeCluster, command: tuple[str, ...]) -> None:
    refused = prod.run(*command, "--password")
    assert refused.exit_code == 2
    assert refused.stderr.startswith("Password: \nerror: an answer is needed"), refused.stderr
    assert refused.stderr.endswith("hint: Use PGPASSFILE or PGPASSWORD instead.\n")


def test_a_silent_member_is_named_and_never_left_out(prod: FakeCluster) -> None:
    prod.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c", "d"]})
    result = prod.run("upgrade", "--check")
    assert result.exit_code == 1 and "d is unreachable" in result.stdout + result.stderr
    assert "neither" not in result.stderr and "Did you mean" not in result.stderr


def test_the_check_has_its_place_among_those_of_the_core() -> None:
    assert "open-api upgrade way-back pooler" in " ".join(check.id for check in checks.all_checks())
