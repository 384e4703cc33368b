"""What a member says of its role, and of the checkpoint after its promotion, which pg_rewind elsewhere waits for."""

from dataclasses import replace

import pytest

from pgctl.dcs.kubernetes.options import LabelNames, pod_labels
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.reporting import member_key
from pgctl.ha.types.jobs import Bootstrap, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, MemberConfig, View
from pgctl.model.documents import tags
from pgctl.model.documents.member_document import write_member
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import MemberName, RejectedParameter, Role, State
from pgctl.model.server.server_state import ControlData, Phase, RestoredBackup, ServerState
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall

HOST = MemberConfig(MemberName("a"), "", "", "")
LED = Cluster("c", Leader(MemberName("a"), Revision(1)))


@pytest.mark.parametrize(
    ("phase", "timeline", "checkpointed", "pending"),
    [
        (Phase.PRIMARY, 2, 1, True),
        (Phase.PRIMARY, 2, 2, False),
        (Phase.PRIMARY, 2, None, False),
        (Phase.STANDBY, 2, 1, False),
        (Phase.DOWN, None, None, False),
    ],
)
def test_a_checkpoint_is_pending_until_pg_control_has_the_timeline(
    phase: Phase, timeline: int | None, checkpointed: int | None, pending: bool
) -> None:
    server = ServerState(phase, timeline=timeline, checkpoint_timeline=checkpointed)
    view = View(Instant(1000), Wall(1000), HOST, server, Cluster("prod"))
    assert member_key.member(view).checkpoint_pending is pending


HUNG = ServerState(Phase.HUNG, control=ControlData("in production", "7", Lsn(1), 1))


def test_a_restored_backup_counts_as_no_data_until_it_is_recovered() -> None:
    """Else the other synchronous members wait for the commits that were here before."""
    waiting = View(Instant(1), Wall(1), HOST, ServerState(Phase.DOWN, control=HUNG.control, to_recover=RestoredBackup()))
    recovered = replace(waiting, server=ServerState(Phase.STANDBY, control=HUNG.control))
    assert (member_key.role(waiting), member_key.role(recovered)) == (Role.UNINITIALIZED, Role.DEMOTED)


@pytest.mark.parametrize("said", [True, False])
def test_a_server_that_hangs_has_not_got_any_further(said: bool) -> None:
    before = member_key.member(View(Instant(1), Wall(1), HOST, ServerState(Phase.PRIMARY), Cluster("prod")))._replace(
        checkpoint_pending=said
    )
    view = View(Instant(1000), Wall(1000), HOST, HUNG, cluster=LED, memory=Memory(published=before))
    assert member_key.member(view).checkpoint_pending is said


def test_one_that_hangs_from_its_promotion_on_has_its_checkpoint_to_come() -> None:
    before = member_key.member(View(Instant(1), Wall(1), HOST, ServerState(Phase.STANDBY), Cluster("prod")))
    view = View(Instant(1000), Wall(1000), HOST, HUNG, cluster=LED, memory=Memory(published=before))
    assert member_key.member(view).role is Role.PRIMARY and member_key.member(view).checkpoint_pending
    assert member_key.member(replace(view, memory=Memory())).checkpoint_pending
    assert not member_key.member(replace(view, cluster=Cluster("prod"))).checkpoint_pending


def control(state: str) -> ControlData:
    return ControlData(state, "7", Lsn(1), 1)


@pytest.mark.parametrize(
    ("found", "signal", "role"),
    [
        (control("in archive recovery"), True, Role.REPLICA),
        (control("in production"), False, Role.PRIMARY),
        (None, True, Role.REPLICA),
        (None, False, Role.PRIMARY),
    ],
)
def test_who_holds_the_key_and_cannot_ask_the_server_says_what_its_files_tell(
    found: ControlData | None, signal: bool, role: Role
) -> None:
    server = ServerState(Phase.HUNG, control=found, standby_signal=signal)
    view = View(Instant(1000), Wall(1000), HOST, server, cluster=LED)
    assert member_key.role(view) is role


def test_why_a_server_does_not_start_is_in_the_key():
    down = ServerState(Phase.DOWN, control=control("shut down in recovery"))
    failed = View(
        Instant(1000),
        Wall(1000),
        HOST,
        down,
        memory=Memory().put(Retries(start_failures=1, last_failure="port 5432 is in use")),
        cluster=Cluster("prod"),
    )
    assert member_key.member(failed).problems == ("port 5432 is in use",)
    assert member_key.member(failed).problem_kinds == ("failure",)
    assert member_key.member(replace(failed, server=ServerState(Phase.STANDBY))).problems == ()


def test_why_a_running_server_does_not_answer_the_agent_is_in_the_key():
    full = ServerState(Phase.PRIMARY, problem="the server runs, and does not tell its state: too many clients")
    assert member_key.member(View(Instant(1000), Wall(1000), HOST, full, Cluster("prod"))).problems == (full.problem,)


def test_a_name_that_keeps_a_member_from_being_synchronous_is_in_the_key():
    """Only where something waits for it."""
    host = replace(HOST, name=MemberName("a,b"))
    seen = View(Instant(1000), Wall(1000), host, ServerState(Phase.STANDBY), cluster=LED)
    assert member_key.member(seen).problems == ()
    waiting = replace(seen, cluster=LED._replace(settings=Settings(synchronous_mode=SyncMode.ON)))
    (problem,) = member_key.member(waiting).problems
    assert problem.startswith("its name has a comma") and "change `name`" in problem


def test_what_a_server_cannot_take_is_in_the_key():
    rejected = (
        RejectedParameter("work_men", "5MB", "unknown"),
        RejectedParameter("checkpoint_timeout", "1", "too low", "30"),
    )
    server = ServerState(Phase.STANDBY, rejected_parameters=rejected, start_error="the server could not start again: x")
    assert member_key.member(View(Instant(1000), Wall(1000), HOST, server, Cluster("prod"))).problems == (
        "the server could not start again: x",
        'the server cannot take work_men = "5MB": unknown; it is left out',
        'the server cannot take checkpoint_timeout = "1": too low; 30 is used instead',
    )


def test_a_server_runs_until_the_checkpoint_before_its_stop_is_done():
    job = JobState(Stop(checkpoint=True), Instant(990))
    view = View(Instant(1000), Wall(1000), HOST, ServerState(Phase.PRIMARY), job=job)
    assert member_key.state(view) is State.RUNNING
    assert member_key.state(replace(view, job=replace(job, writes_refused_at=Instant(999)))) is State.STOPPING


@pytest.mark.parametrize(("pause", "state"), [(False, State.CRASHED), (True, State.STOPPED)])
def test_a_server_killed_in_pause_is_stopped(pause, state):
    view = View(Instant(1000), Wall(1000), HOST, ServerState(Phase.DOWN, control=control("in production")))
    assert member_key.state(replace(view, cluster=LED._replace(settings=Settings(pause=pause)))) is state


@pytest.mark.parametrize(
    ("found", "state"), [("in production", State.CRASHED), ("shutting down", State.CRASHED), ("shut down", State.STOPPING)]
)
def test_a_stop_does_not_hide_that_the_server_was_killed(found, state):
    server = ServerState(Phase.DOWN, control=control(found))
    assert member_key.state(View(Instant(1000), Wall(1000), HOST, server, job=JobState(Stop(), Instant(990)))) is state


def test_a_bootstrap_says_how_far_the_operators_method_is():
    """Until it has ended."""
    job = JobState(Bootstrap(), Instant(990), state=State.RUNNING_CUSTOM_BOOTSTRAP)
    view = View(Instant(1000), Wall(1000), HOST, ServerState(Phase.EMPTY), job=job)
    assert member_key.state(view) is State.RUNNING_CUSTOM_BOOTSTRAP
    assert member_key.state(replace(view, job=replace(job, state=None))) is State.INITIALIZING
    assert member_key.state(replace(view, job=replace(job, ended=True))) is State.STOPPED


def test_a_server_that_follows_another_major_version_is_no_replica_to_anybody() -> None:
    """By its role a Service of Kubernetes would send clients there, and its position is in another log."""
    plan = UpgradePlan(
        17, LIVE, Step.DONE, "a", "1", "2", new_primary="b", former=15, rollback_member="a", rollback_step=Step.FOLLOWING
    )
    server = ServerState(Phase.PRIMARY, timeline=4, lsn=Lsn(7))
    host = replace(HOST, tags=tags.read({"clonefrom": True, "nofailover": False}))
    found = member_key.member(View(Instant(1), Wall(1), host, server, cluster=LED._replace(upgrade=plan)))
    assert (found.role, found.xlog_location, found.tags.nofailover) == (Role.DEMOTED, None, True)
    assert not found.tags.clonefrom and "clonefrom" not in found.tags.published
    labels = pod_labels(LabelNames(), write_member(found), is_leader=False)
    assert labels["role"] == "demoted"


@pytest.mark.parametrize(
    ("phase", "megabytes", "nofailover", "told"),
    [
        (Phase.STANDBY, 745, False, True),
        (Phase.STANDBY, 100, False, False),
        (Phase.STANDBY, 745, True, False),  # it is never to accept writes
        (Phase.PRIMARY, 745, False, False),
    ],
)
def test_a_standby_far_behind_in_replay_says_so(phase: Phase, megabytes: int, nofailover: bool, told: bool) -> None:
    """For `list --check` and `doctor`, before it is needed."""
    at = 2 * 1024**3
    server = ServerState(phase, lsn=Lsn(at), replay_lsn=Lsn(at - megabytes * 1024**2))
    host = replace(HOST, tags=HOST.tags._replace(nofailover=nofailover))
    text = "it has 745 MB of WAL to replay, and could accept writes only after that (7.8 s to 78 s)"
    assert member_key.member(View(Instant(1000), Wall(1000), host, server, Cluster("prod"))).problems == (
        (text,) if told else ()
    )
