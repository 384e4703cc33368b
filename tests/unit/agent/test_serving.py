"""What is reported of a server that does not serve, or soon will not: health checks, member key, status and doctor."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.agent.api import health, status
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha import update_memory
from pgctl.ha.failover import serving
from pgctl.ha.reporting import downtime, member_key
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import DiskSpace, Phase, ServerState
from pgctl.model.server.serving import Cause, FailedProbe, Holder, ProbeResult, Wraparound
from pgctl.rest import schema
from pgctl.verdict import serving as checks
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading
from tests.unit.agent.snapshots import NOW, WALL, cluster, primary, snapshot, standby

GB = 1024**3


def after(*readings: ServerState, every: float = 10.0) -> AgentSnapshot:
    """The state after a cycle for each reading, the last one now."""
    leads = readings[0].phase is Phase.PRIMARY
    last = snapshot(readings[-1], cluster("a" if leads else "b"), leads=leads)
    memory = last.view.memory
    for ago, server in zip(reversed(range(len(readings))), readings, strict=True):
        memory = update_memory.update(replace(last.view, now=NOW - ago * every, server=server, memory=memory))
    return replace(last, view=replace(last.view, memory=memory))


def passed(state: AgentSnapshot) -> set[str]:
    paths = ("/leader", "/primary", "/replica", "/read-only", "/health")
    return {path for path in paths if health.passes_check(path, {}, state, status.summary(state, NOW), NOW)}


def found(check, state: AgentSnapshot) -> list[Finding]:
    answer = schema.read_status("a", json.dumps(status.status(state, NOW)))
    return list(check(Reading("prod", datetime(2030, 1, 1, tzinfo=UTC), answers=(answer,))))


def cause(view: View) -> Cause | None:
    failure = serving.reported_failure(view)
    return failure and failure.cause


@pytest.mark.parametrize(("server", "left"), [(primary(), {"/leader"}), (standby(), set())])
def test_a_failure_is_reported_everywhere_after_a_third_of_the_timeout(server: ServerState, left: set[str]) -> None:
    young, old = (after(replace(server, probe=ProbeResult(FailedProbe(Cause.POSTMASTER, NOW - age)))) for age in (9, 10))
    assert passed(young) == passed(after(server)) != left and not found(checks.probes, young)
    assert passed(old) == left
    assert member_key.problems(old.view) == ("it does not serve: its postmaster accepts no connections",)
    assert [fact.evidence for fact in found(checks.probes, old)] == ["for 10 s: its postmaster accepts no connections"]
    assert status.status(old, NOW)["tags"] == {"nofailover": True}


def test_a_busy_server_passes_and_is_a_warning() -> None:
    state = after(replace(primary(), probe=ProbeResult(busy="too many clients")))
    assert "/primary" in passed(state) and not member_key.problems(state.view)
    assert [fact.severity for fact in found(checks.probes, state)] == [Severity.WARNING]


def test_waits_for_the_disk_count_only_while_no_wal_is_flushed() -> None:
    waits = replace(primary(), waits_for_disk=True)
    assert cause(after(waits, waits, waits).view) is Cause.DISK
    assert cause(after(*(replace(waits, lsn=waits.lsn + step) for step in range(3))).view) is None
    assert cause(after(waits, primary(), waits).view) is None
    assert cause(after(*[replace(waits, problem="no session")] * 3).view) is None


def test_an_old_login_does_not_count_while_the_probe_waits_for_a_busy_disk() -> None:
    stuck = replace(primary(), probe=ProbeResult(FailedProbe(Cause.POSTMASTER, NOW - 50), FailedProbe(Cause.DISK, NOW - 40)))
    assert cause(after(stuck, replace(stuck, lsn=stuck.lsn + 1)).view) is None
    assert cause(after(stuck, stuck).view) is Cause.DISK


@pytest.mark.parametrize(
    ("age", "severities", "problems"),
    [(999_999_999, [], 0), (1_000_000_000, [None], 0), (1_600_000_000, [Severity.ERROR], 1)],
)
def test_wraparound_is_a_warning_first(age: int, severities: list[Severity | None], problems: int) -> None:
    for ages in (Wraparound(xid_age=age, database="app"), Wraparound(multixact_age=age, database="app")):
        state = after(replace(primary(), wraparound=ages))
        assert [fact.severity for fact in found(checks.wraparound, state)] == severities
        assert len(member_key.problems(state.view)) == problems and "/primary" in passed(state)


def test_a_server_that_has_stopped_for_wraparound_is_good_for_reading() -> None:
    ages = Wraparound(2_145_000_000, 1, True, "app", Holder.PREPARED, "it's", "shop")
    state = after(replace(primary(), wraparound=ages))
    assert passed(state) == {"/leader", "/read-only", "/health"}
    (fact,) = found(checks.wraparound, state)
    assert fact.problem == "a refuses writes to prevent transaction ID wraparound"
    assert fact.evidence.endswith('the prepared transaction "it\'s" holds back VACUUM')
    assert "-d shop -c 'ROLLBACK PREPARED " in fact.remedy
    assert fact.remedy.endswith("-d app -c VACUUM --statement-timeout 0`")
    assert not found(checks.wraparound, after(replace(standby(), wraparound=ages)))


@pytest.mark.parametrize(
    ("free", "expected"),
    [
        (range(110, 99, -1), ["the disk of a for its pg_wal will be full in about 100 min"]),
        (range(109, 99, -1), []),
        ([200] * 7 + [100] * 4, []),
        ([100, 90, 80] * 10, []),
    ],
    ids=["steadily", "too few samples", "one large file", "checkpoints"],
)
def test_a_disk_that_fills_is_forecast(free: list[int], expected: list[str]) -> None:
    state = after(*(replace(primary(), disk=DiskSpace(GB, 2 * GB, left * GB, 300 * GB)) for left in free), every=60)
    assert [fact.problem for fact in found(checks.filling_disks, state)] == expected


def test_a_nearly_full_disk_is_a_problem() -> None:
    def problems(free: float, total: int) -> tuple[str, ...]:
        return member_key.problems(after(replace(primary(), disk=DiskSpace(*(int(free * GB), total * GB) * 2))).view)

    assert problems(0.9, 100) == ("the disk for its data is nearly full; `pgctl doctor` shows what to do",)
    assert problems(2, 100) == problems(0.9, 2) == ()


def test_the_reported_downtime_covers_the_time_in_which_the_server_did_not_serve() -> None:
    """Although it wrote WAL until it was killed."""
    fails = replace(primary(), probe=ProbeResult(FailedProbe(Cause.POSTMASTER, NOW - 40)))
    view = after(primary(), primary(), fails, fails, fails, ServerState(Phase.DOWN, wal_written_at=WALL - 1)).view
    assert downtime.ended_at(view, NOW + 2) == (2, 62)
