"""The one long job: its outcome, and the check of the lease before its point of no return."""

import os
import threading
from collections.abc import Iterator

import pytest

from pgctl.agent.commands import results
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.ha.types.jobs import (
    Bootstrap,
    Clone,
    CopySlots,
    Job,
    Owns,
    Promote,
    Rebuild,
    Restart,
    Rewind,
    StartPrimary,
    StartStandby,
    Stop,
)
from pgctl.model.event_history.events import LostWal
from pgctl.model.members.member import FailedStart, PendingParameter, State
from pgctl.model.server.clone_plan import ClonePlan
from pgctl.model.server.server_config import ServerConfig, StopMode, Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.poolers import Pooler
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql.process.holdups import EndedTransactions
from pgctl.primitives.errors import NotBegun, ServerError, StillEnding, StillStarting
from pgctl.primitives.units import Seconds
from tests.permissions import FOR_PRESENT_DATA
from tests.unit.agent.fakes import PATIENCE, FakeServer, eventually, no_thread
from tests.unit.agent.job_runner import FUNCTIONS, JobRunner

SOURCE = Upstream("a", "192.0.2.1", 5432)
PRIMARY = ServerConfig(standby=False)
SHARED = StillEnding("could not start the server", detail="pre-existing shared memory block (key 1, ID 2) is still in use")


@pytest.fixture
def runner() -> Iterator[JobRunner]:
    runner = JobRunner()
    yield runner
    for event in runner.server.holds.values():
        event.set()


@pytest.mark.parametrize(("job", "calls"), [
    (Bootstrap(), ["bootstrap"]),
    (Clone(source=SOURCE), ["clone", "start"]),
    (Rebuild(source=SOURCE, why="it cannot follow"), ["stop immediate", "replace", "start"]),
    (Rewind(source=SOURCE), ["rewind", "start"]),
    (StartStandby(), ["start"]),
    (StartStandby(archive_first=True), ["archive and start"]),
    (StartPrimary(conf=PRIMARY), ["start"]),
    (Restart(), ["check_restart", "checkpoint", "stop fast", "start"]),
    (Restart(conf=PRIMARY), ["check_restart", "checkpoint", "stop fast", "start"]),
    (CopySlots(), ["check_slot_copy", "check_restart", "checkpoint", "stop fast", "start"]),
    (Stop(mode=StopMode.SMART), ["stop smart"]),
    (Promote(), ["pre_promote", "promote"]),
], ids=lambda value: type(value).__name__ if isinstance(value, Job) else "")  # fmt: skip
def test_each_job_is_made_of_the_servers_methods(runner: JobRunner, job: Job, calls: list[str]) -> None:
    assert runner.outcome(job).ok
    assert runner.server.calls == calls


def test_data_that_others_lack_is_set_aside(runner):
    found = runner.outcome(Rebuild(source=SOURCE, why="it has diverged", own_wal=True))
    assert runner.server.calls == ["stop immediate", "set_data_aside", "clone", "start"]
    assert found.ok and "/data.diverged-20261218T140500" in found.message


def test_nothing_is_rebuilt_once_too_much_is_set_aside(runner):
    """Unless an operator orders it, who has been told."""
    runner.server.fails["check_set_aside"] = [NotBegun("3 data directories that diverged are kept already")]
    found = runner.outcome(Rebuild(source=SOURCE, own_wal=True))
    assert found.not_begun and runner.server.calls == []
    runner.server.fails["check_set_aside"] = [NotBegun("3 data directories that diverged are kept already")]
    assert runner.outcome(Rebuild(source=SOURCE, own_wal=True, requested=True)).ok
    assert runner.server.calls == ["stop immediate", "replace", "start"]


SMALL_DISK = ClonePlan(lack_of_space="the disk is small")


@pytest.mark.parametrize(("plan", "own_wal", "permission", "calls"), [
    (ClonePlan(refusal="it cannot fit"), False, FOR_PRESENT_DATA, []),
    (SMALL_DISK, False, None, []),
    (SMALL_DISK, True, None, []),
    (SMALL_DISK, True, FOR_PRESENT_DATA, ["stop immediate", "delete first", "replace", "start"]),
    (ClonePlan(), False, FOR_PRESENT_DATA, ["stop immediate", "replace", "start"]),
    (ClonePlan(method_obstacle="in place"), True, None, ["stop immediate", "set_data_aside", "clone", "start"]),
])  # fmt: skip
def test_data_go_first_only_by_the_plan_and_with_a_permission(runner, plan, own_wal, permission, calls):
    runner.server.clone_plan = plan
    outcome = runner.outcome(Rebuild(source=SOURCE, own_wal=own_wal, permission=permission))
    assert runner.server.calls == calls and outcome.not_begun == (not calls)


def test_removing_data_names_the_rule_that_allows_it(runner: JobRunner) -> None:
    runner.outcome(Rebuild(rule="down.60", source=SOURCE, why="it cannot follow"))
    assert runner.server.reason == "down.60: it cannot follow"


def test_one_job_runs_at_a_time_and_its_end_wakes_the_loop(runner: JobRunner) -> None:
    runner.server.holds["clone"] = threading.Event()
    jobs = runner.jobs()
    assert jobs.start(Clone(source=SOURCE)) is None
    assert jobs.start(Stop()) == "clone already in progress"
    running = jobs.running
    assert running is not None and running.job == Clone(source=SOURCE)
    assert eventually(lambda: (jobs.latest() or running).message == "copied 1 of 2 MB")
    runner.server.holds["clone"].set()
    assert jobs.wait(PATIENCE)
    assert eventually(lambda: bool(wakes(runner.wakeup)))


def wakes(wakeup: Wakeup) -> int:
    try:
        return len(os.read(wakeup.fileno(), 8))
    except BlockingIOError:
        return 0


def test_an_outcome_stays_until_it_is_taken_note_of(runner: JobRunner) -> None:
    jobs = runner.jobs()
    jobs.start(StartStandby())
    assert jobs.wait(PATIENCE)
    first = jobs.latest()
    assert first is not None and first is jobs.latest()
    jobs.start(Stop())
    jobs.forget(first)
    assert jobs.wait(PATIENCE)
    second = jobs.latest()
    assert second is not None and isinstance(second.job, Stop)
    jobs.forget(second)
    assert jobs.latest() is None


def test_a_failure_carries_the_servers_words(runner: JobRunner) -> None:
    runner.server.fails["rewind"] = [ServerError("pg_rewind failed", detail="no common ancestor")]
    found = runner.outcome(Rewind(source=SOURCE))
    assert not found.ok and found.message == "pg_rewind failed: no common ancestor"


def test_nothing_is_removed_for_a_source_that_does_not_answer(runner: JobRunner) -> None:
    """And it is told apart from a job that was begun and failed."""
    runner.server.fails["check_source"] = [NotBegun("cannot be cloned from now")]
    found = runner.outcome(Rebuild(source=SOURCE))
    assert found.not_begun and not found.ok and runner.server.calls == []
    runner.server.fails["rewind"] = [ServerError("pg_rewind failed")]
    assert not runner.outcome(Rewind(source=SOURCE)).not_begun


def test_what_is_given_up_is_measured(runner, caplog):
    """By a promotion against what the former leader had told; by that one before it gives its own WAL up."""
    runner.server.history = TimelineHistory(2, (Switch(1, Lsn(1000)),))
    assert runner.outcome(Promote(former_lsn=Lsn(1500))).lost == LostWal(500)
    assert "at least 500 B of WAL" in caplog.text
    assert runner.outcome(Promote(former_lsn=Lsn(900))).lost is None
    runner.server.lost = LostWal(500, 3)
    for job in (Rewind(source=SOURCE), Rebuild(source=SOURCE, own_wal=True)):
        assert runner.outcome(job).lost == runner.server.lost
    assert "3 transactions (500 B of WAL)" in caplog.text
    runner.server.fails["rewind"] = [NotBegun("the source does not answer")]
    assert runner.outcome(Rewind(source=SOURCE)).lost is None
    runner.server.fails["own_wal"] = [ServerError("pg_waldump is missing")]
    assert runner.outcome(Rewind(source=SOURCE)).ok


def test_a_bug_in_a_job_ends_that_job_alone(runner: JobRunner, caplog: pytest.LogCaptureFixture) -> None:
    def broken() -> bool:
        raise RuntimeError("oops")

    runner.may_write = broken
    found = runner.outcome(StartPrimary(conf=PRIMARY))
    assert found.ended and not found.ok and "see the log" in found.message
    assert "oops" in caplog.text


@pytest.mark.parametrize("job", [StartPrimary(conf=PRIMARY), Restart(conf=PRIMARY), Promote()])
def test_without_the_lease_nothing_becomes_writable(runner: JobRunner, job: Job) -> None:
    runner.may_write = lambda: False
    assert not runner.outcome(job).ok
    assert "start" not in runner.server.calls and "promote" not in runner.server.calls


def test_a_server_that_could_not_start_again_is_not_stopped(runner: JobRunner) -> None:
    runner.server.fails["check_restart"] = [ServerError("the server could not start again")]
    assert not runner.outcome(Restart()).ok
    assert "stop fast" not in runner.server.calls


def test_a_standby_restarts_without_a_lease(runner: JobRunner) -> None:
    runner.may_write = lambda: False
    assert runner.outcome(Restart()).ok


def test_past_its_point_of_no_return_a_promotion_is_irrevocable(runner: JobRunner) -> None:
    runner.server.holds["promote"] = threading.Event()
    jobs = runner.jobs()
    jobs.start(Promote())
    assert eventually(lambda: jobs.running is not None and jobs.running.irrevocable)
    jobs.cancel("too late")
    runner.server.holds["promote"].set()
    assert jobs.wait(PATIENCE)
    found = jobs.latest()
    assert found is not None and found.ok and "stop immediate" not in runner.server.calls


def test_a_promotion_that_hangs_ends_with_its_server(runner: JobRunner) -> None:
    runner.server.holds["promote"] = threading.Event()
    jobs = runner.jobs()
    jobs.start(Promote())
    assert eventually(lambda: jobs.running is not None and jobs.running.irrevocable)
    runner.clock.time += 20
    jobs.cancel("somebody else can lead")
    assert eventually(lambda: "stop immediate" in runner.server.calls)


def test_a_promotion_called_off_before_is_not_done(runner: JobRunner) -> None:
    runner.server.holds["pre_promote"] = threading.Event()
    jobs = runner.jobs()
    jobs.start(Promote())
    jobs.cancel("the lease is lost")
    runner.server.holds["pre_promote"].set()
    assert jobs.wait(PATIENCE)
    found = jobs.latest()
    assert found is not None and not found.ok and not found.irrevocable
    assert runner.server.calls == ["pre_promote"]


def test_a_cancelled_rebuild_leaves_the_data(runner: JobRunner) -> None:
    runner.server.holds["stop immediate"] = threading.Event()
    jobs = runner.jobs()
    jobs.start(Rebuild(source=SOURCE))
    jobs.cancel("the agent ends")
    runner.server.holds["stop immediate"].set()
    assert jobs.wait(PATIENCE)
    assert runner.server.calls == ["stop immediate"]


def test_a_start_waits_for_what_a_killed_postmaster_left(runner: JobRunner) -> None:
    runner.server.fails["start"] = [SHARED, SHARED, SHARED]
    assert runner.outcome(StartPrimary(conf=PRIMARY)).ok
    assert runner.server.calls == ["start"] * 4


def test_but_not_for_ever(runner: JobRunner) -> None:
    runner.server.fails["start"] = [SHARED] * 1000
    assert not runner.outcome(StartPrimary(conf=PRIMARY)).ok
    assert 1010 < runner.clock.time < 1012


def test_a_standby_that_goes_on_starting_has_not_failed(runner: JobRunner) -> None:
    runner.server.fails["start"] = [ServerError("the server did not accept connections before the deadline")]
    runner.server.phase = Phase.STARTING
    found = runner.outcome(StartStandby())
    assert found.ok and found.message == "it is still starting"


@pytest.mark.parametrize("comes_up", [True, False])
def test_a_restart_leaves_a_slow_standby_to_the_rules_and_still_reports_its_start(runner: JobRunner, comes_up) -> None:
    slow = StillStarting("the server did not accept connections before the deadline")
    runner.server.fails = {"start": [slow], "await_start": [] if comes_up else [slow]}
    found = runner.outcome(Restart())
    assert (found.owns, found.ok, found.still_starting) == (Owns.NOTHING, comes_up, not comes_up)


SWITCHOVER = Stop(checkpoint=True, handover=True, optional=True)


@pytest.mark.parametrize(
    ("job", "patience"),
    [
        (Restart(conf=PRIMARY), [0]),
        (SWITCHOVER, [10]),
        (Stop(checkpoint=True, handover=True), [float("inf")]),
        (Stop(checkpoint=True), []),
    ],
)
def test_the_archiver_is_ended_only_for_a_server_that_starts_again(runner: JobRunner, job: Job, patience) -> None:
    given = []
    runner.server.watch_last_wal = lambda seconds, _: given.append(seconds) or (lambda: ("the archiver",))
    assert runner.outcome(job).disconnected == ("the archiver",) * len(patience) and given == patience


@pytest.mark.parametrize(
    ("job", "asked"),
    [
        pytest.param(Restart(conf=PRIMARY), [("", None)], id="restart"),
        pytest.param(Restart(), [], id="restart of a standby"),
        pytest.param(SWITCHOVER, [("", None)], id="switchover"),
        pytest.param(Stop(checkpoint=True, handover=True, candidate="b"), [("b", None)], id="failover"),
        pytest.param(Stop(checkpoint=True, dispensable=("c",)), [("", ("c",))], id="demotion"),
        pytest.param(Stop(checkpoint=True), [], id="exit of the agent"),
    ],
)
def test_no_stalled_standby_is_disconnected_that_needs_the_last_wal(runner: JobRunner, job: Job, asked) -> None:
    given = []
    runner.server.end_stalled_standbys = lambda *arguments: given.append(arguments) or ()
    assert runner.outcome(job).ok and given == asked


@pytest.mark.parametrize(
    ("job", "stops"),
    [(Restart(conf=PRIMARY), False), (SWITCHOVER, False), (Restart(), True), (Stop(checkpoint=True, handover=True), True)],
)
@pytest.mark.parametrize("holdup", ["checkpoint", "pid 7"])
def test_a_planned_stop_of_a_primary_is_called_off_if_it_would_take_long(runner: JobRunner, job: Job, stops, holdup) -> None:
    runner.server.checkpoint = lambda deadline: holdup != "checkpoint"
    runner.server.end_transactions = lambda patience: EndedTransactions(("pid 7",), ("pid 7",))
    found = runner.outcome(job)
    assert (found.ok, found.not_begun, found.writes_refused_at is not None) == (stops, not stops, stops)
    assert stops or holdup in found.message


@pytest.mark.parametrize("request_id", [0, 7])
def test_a_restart_insists_only_on_request_and_tells_of_a_fallback(runner: JobRunner, request_id: int) -> None:
    insisted, failure = [], FailedStart((PendingParameter("huge_pages", "", "on"),), "no memory")
    runner.server.insist = lambda: insisted.append(True)
    assert results.restart_reply(runner.outcome(Restart(request_id=request_id))).status == 200
    assert bool(insisted) is bool(request_id)
    runner.server.failed_start = lambda: failure
    found = runner.outcome(Restart(request_id=request_id))
    assert found.ok and results.restart_reply(found) == Reply(503, f"restart failed: {failure}")


def test_a_standby_that_died_has_failed(runner: JobRunner) -> None:
    runner.server.fails["start"] = [ServerError("could not start the server")]
    assert not runner.outcome(StartStandby()).ok


def test_a_restart_s_stop_may_have_less_time_than_the_restart(runner: JobRunner) -> None:
    assert runner.outcome(Restart(conf=PRIMARY, timeout=300, stop_timeout=5)).ok
    assert runner.server.stop_deadline == runner.clock.now() + 5


@pytest.mark.parametrize("job", [Stop(checkpoint=True, timeout=30), Restart(conf=PRIMARY, timeout=300, stop_timeout=30)])
def test_a_checkpoint_takes_nothing_of_the_time_to_stop(runner: JobRunner, job: Job) -> None:
    """Writes go on meanwhile."""
    runner.server.checkpoint = lambda **_: runner.clock.sleep(Seconds(40)) or True
    assert runner.outcome(job).ok
    assert runner.server.stop_deadline == 1000 + 40 + 30


def test_what_a_bootstrap_is_at_is_told_at_once(runner):
    runner.server.holds["bootstrap"] = threading.Event()
    jobs = runner.jobs()
    assert jobs.start(Bootstrap()) is None
    assert eventually(lambda: bool(wakes(runner.wakeup)))
    running = jobs.running
    assert running is not None and running.state is State.RUNNING_CUSTOM_BOOTSTRAP
    runner.server.holds["bootstrap"].set()
    assert jobs.wait(PATIENCE)


@pytest.mark.parametrize(("job", "paused"), [
    (Stop(handover=True, checkpoint=True), True),
    (Stop(checkpoint=True), False),
    (Restart(conf=PRIMARY), True),
    (Restart(conf=ServerConfig()), False),
])  # fmt: skip
def test_clients_of_poolers_wait_from_right_before_the_stop_of_a_primary(runner: JobRunner, job: Job, paused: bool) -> None:
    runner.server.named_poolers = (Pooler("192.0.2.20"),)
    told = runner.outcome(job).poolers
    calls = runner.server.calls
    assert (told, "pause poolers" in calls) == (("all paused", True) if paused else ("", False))
    assert not paused or calls.index("checkpoint") + 1 == calls.index("pause poolers") == calls.index("stop fast") - 1


def test_poolers_behind_a_proxy_that_waits_are_resumed_right_after_the_stop(runner: JobRunner) -> None:
    runner.server.named_poolers = (Pooler("192.0.2.20"),)
    assert runner.outcome(Stop(handover=True, resume_poolers=True)).ok
    assert eventually(lambda: runner.server.calls[-3:] == ["pause poolers", "stop fast", "resume 192.0.2.20:6432"])


def test_clients_go_on_when_the_primary_does(runner: JobRunner) -> None:
    runner.server.phase, runner.server.named_poolers = Phase.PRIMARY, (Pooler("192.0.2.20"),)
    runner.server.fails["stop fast"] = [ServerError("it does not stop")]
    assert not runner.outcome(Stop(handover=True)).ok
    assert eventually(lambda: runner.server.calls[-1] == "resume 192.0.2.20:6432")


def test_there_is_a_function_for_every_kind_of_job() -> None:
    kinds = (kind for base in Job.__subclasses__() for kind in (base, *base.__subclasses__()))
    assert set(FUNCTIONS) == {kind for kind in kinds if kind.__module__.startswith("pgctl.")}


def test_a_job_that_gets_no_thread_blocks_no_later_one(runner: JobRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    jobs = runner.jobs()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", no_thread)
        assert "can't start new thread" in jobs.start(Stop())
    assert jobs.latest() is None and jobs.start(Stop()) is None and jobs.wait(PATIENCE)


def test_a_primary_is_the_rules_until_it_stops_and_starts_with_the_names_that_they_have_written(runner, monkeypatch):
    jobs, owned, started = runner.jobs(), [], []
    replaced = ServerConfig(standby=False, sync_names="c")

    def checkpoint(self, *, deadline):
        owned.append(jobs.owns)
        jobs.note_conf(replaced)
        return True

    monkeypatch.setattr(FakeServer, "checkpoint", checkpoint)
    monkeypatch.setattr(FakeServer, "start", lambda self, conf, **_: started.append((conf, jobs.owns)))
    assert jobs.start(Restart(conf=ServerConfig(standby=False, sync_names="b"))) is None and jobs.wait(PATIENCE)
    assert (owned, started) == ([Owns.NOTHING], [(replaced, Owns.SERVER)])


@pytest.mark.parametrize("job", [Restart(conf=PRIMARY), Stop(checkpoint=True, handover=True, optional=True)])
def test_a_job_that_is_interrupted_while_the_primary_serves_leaves_it_running(runner, monkeypatch, job):
    jobs = runner.jobs()
    monkeypatch.setattr(FakeServer, "checkpoint", lambda self, *, deadline: jobs.cancel("a rule needs the server") or True)
    assert jobs.start(job) is None and jobs.wait(PATIENCE)
    assert jobs.latest().not_begun and jobs.latest().writes_refused_at is None


def test_a_failure_is_published_without_secrets_until_a_job_succeeds(runner: JobRunner) -> None:
    runner.server.fails["clone"] = [ServerError("it broke", detail="password=hush", hint="Mend it.")]
    assert "hush" not in runner.outcome(Clone(source=SOURCE)).message
    (quote,) = runner.server.failures.published()
    assert (quote.work, quote.message, quote.hint) == ("clone", "it broke: password=(hidden)", "Mend it.")
    assert runner.outcome(Clone(source=SOURCE)).ok and not runner.server.failures.published()


@pytest.mark.parametrize(("origin", "left"), [({}, []), ({"request_id": 1}, ["request"]), ({"by": "ann"}, ["request"])])
def test_the_failure_of_a_request_outlasts_the_success_of_other_work(runner, origin, left):
    jobs = runner.jobs()

    def succeeds(job):
        assert jobs.start(job) is None and jobs.wait(PATIENCE)
        return jobs.latest().ok

    runner.server.fails["start"] = [ServerError("it broke")]
    assert not succeeds(Restart(**origin))
    assert succeeds(StartStandby())
    assert [error.subject for error in runner.server.failures.published()] == left
    assert succeeds(Restart()) and not runner.server.failures.published()


def test_the_only_copy_is_set_aside_even_on_request_unless_its_loss_is_accepted(runner):
    terms = {"source": SOURCE, "own_wal": True, "only_copy": True, "requested": True}
    runner.server.fails["check_set_aside"] = [NotBegun("it is a volume of its own")]
    refused = runner.outcome(Rebuild(**terms))
    assert refused.not_begun and "--accept-data-loss" in refused.message and runner.server.calls == []
    accepted = runner.outcome(Rebuild(**terms, loss_accepted=True))
    assert accepted.ok and accepted.lost is not None
