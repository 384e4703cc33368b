"""These functions run the jobs of a major upgrade, in place (by pg_upgrade) or live (by logical replication).

`steps` gives a job the local server and common actions; `steps.after(seconds)` is a deadline. A function may return a
sentence for the log, and raises ServerError if its job fails.
"""

import logging
import math
from dataclasses import replace
from functools import partial

from pgctl.agent.workers.job_kinds import planned_stop
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types.jobs import Owns
from pgctl.model.failover import holdups
from pgctl.model.failover.holdups import SlotPatience
from pgctl.model.features.upgrade import SLOT_PREFIX, UpgradeProgress
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import StopMode
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds, show_count
from pgctl.upgrade.agent.on_server import archiver, data_upgrade, live_upgrade
from pgctl.upgrade.operations import ARCHIVE_LAST_WAL
from pgctl.upgrade.postgresql.difference_watch import Findings
from pgctl.upgrade.postgresql.handover import Handover
from pgctl.upgrade.rules.jobs import (
    BuildUpgrade,
    ChangeOver,
    CopyUpgrade,
    DropUpgradeCopy,
    FallBack,
    FollowUpgrade,
    HandOverUpgrade,
    PrepareUpgrade,
    PublishUpgrade,
    UnpublishUpgrade,
    UpgradeData,
    WatchUpgrade,
)

log = logging.getLogger(__name__)

_NO_DEADLINE = None
_POLL_INTERVAL = Seconds(0.5)
_STEP_TIMEOUT = 600.0
_SHORT_STEP_TIMEOUT = 60.0
_LONG_STEP_TIMEOUT = 86400.0
"""Seconds for one step that shows no progress, such as pg_upgrade, or counting the rows of one table."""
_HANDOVER_TIMEOUT = 5.0
"""Clients wait at most so many seconds for the other version to receive all changes. Then the handover is given up."""


def prepare(steps: Steps, job: PrepareUpgrade) -> str:
    """Makes an empty data directory of the new version, while the server keeps running."""
    identifier = data_upgrade(steps.server).prepare(job.to, steps.after(_STEP_TIMEOUT))
    archiver(steps.server).catch_up()  # a backlog may take long, and the next job keeps the rules from the server
    return f"identifier={identifier}"


def upgrade_data(steps: Steps, job: UpgradeData) -> str:
    """Stops the primary, and runs pg_upgrade. It leaves the server stopped."""
    archiver_works = _prepare_stop(steps)
    steps.pass_point_of_no_return()
    with steps.poolers_paused():
        # No consumer could fetch its last changes from the new version, so each gets the time of a switchover's candidate.
        # pg_upgrade refuses a slot that has changes left. A forced shutdown would empty the unlogged tables instead.
        _shut_down(steps, job.timeout, slot_patience=lambda _: holdups.CANDIDATE_WITHIN, archiver_works=archiver_works)
        _report_unarchived_wal(steps)
        old_data_dir = data_upgrade(steps.server).upgrade(job.timeline, _NO_DEADLINE, partial(_require_premises, steps))
    return f"the former version's data are kept in {old_data_dir}"


def _require_premises(steps: Steps) -> None:
    """Raises ServerError if the new data could not be made authoritative now (`last_check`)."""
    if (why := steps.contradiction()) is not None:
        raise ServerError("the upgrade was undone", detail=why)


def _prepare_stop(steps: Steps) -> bool:
    """Prepares the primary's stop as a switchover does. Returns whether its archiver keeps up. Raises NotBegun."""
    archiver_works = archiver(steps.server).catch_up()
    planned_stop.prepare(steps, holdups.CHECKPOINT_WITHIN, optional=True)
    return archiver_works


def _shut_down(steps: Steps, timeout: float, *, slot_patience: SlotPatience, archiver_works: bool) -> None:
    """Shuts the primary down as a switchover does, but gives the logical consumers `slot_patience`.

    No server archives the last segment later, so an archiver that has just shown that it works gets time for it.
    """
    grace = holdups.ARCHIVER_WITHIN if archiver_works else 0.0
    steps.shut_down(
        timeout, steps.handover_watcher("", wait_for_candidate=False, slot_patience=slot_patience, archiver_grace=grace)
    )


def _report_unarchived_wal(steps: Steps) -> None:
    """Publishes which segments the stopped primary has not archived, if there are any. The command and `doctor` show it."""
    steps.server.failures.clear(Subject.REQUEST, ARCHIVE_LAST_WAL)
    if names := archiver(steps.server).waiting_segments():
        error = ServerError(
            f"the primary has stopped for another major version with {show_count(len(names), 'WAL segment')} not archived",
            detail=f"the other version does not archive them, and without them no time from {names[0]} until the next "
            "full backup can be restored",
            hint="Make archiving work, and take that backup at once.",
        )
        log.error("%s", error.with_hint)
        steps.server.failures.note(Subject.REQUEST, ARCHIVE_LAST_WAL, error)


# --- live -------------------------------------------------------------------------------------------------------------


def _report_progress(steps: Steps, progress: UpgradeProgress) -> None:
    steps.change(lambda state: replace(state, upgrade=progress, message=str(progress)))
    steps.wake()


def publish(steps: Steps, _job: PublishUpgrade) -> None:
    live_upgrade(steps.server).publish(steps.after(_STEP_TIMEOUT))


def unpublish(steps: Steps, _job: UnpublishUpgrade) -> None:
    """Drops the upgrade's publications and slots, and any local clone of the other version."""
    live_upgrade(steps.server).unpublish(steps.after(_SHORT_STEP_TIMEOUT))
    live_upgrade(steps.server).drop_copy()


def build(steps: Steps, job: BuildUpgrade) -> None:
    """Stops the standby, and converts its data to the new version."""
    steps.server.stop(StopMode.FAST, deadline=steps.after(_STEP_TIMEOUT), patient=True)
    live_upgrade(steps.server, partial(_report_progress, steps)).build(
        job.conf, job.source, job.to, steps.after(_LONG_STEP_TIMEOUT)
    )
    steps.server.mark_data(job.yields_to)
    steps.server.write_conf(job.subscriber_conf, reload=False)  # or else a start by hand would accept writes


def follow(steps: Steps, job: FollowUpgrade) -> None:
    """Starts the local server if it is down, and subscribes it to the primary, which has another major version."""
    server = steps.server
    upgrade = live_upgrade(server)
    # A closed subscriber leaves its usual port, because after a refused login libpq would try no further host.
    if server.is_running() and upgrade.has_private_port() != job.conf.closed:
        server.stop(StopMode.FAST, deadline=steps.after(_STEP_TIMEOUT), patient=True)
    if not server.is_running():
        if job.timeline:  # 0 means that the data stay on their timeline
            data_upgrade(server).begin_timeline(job.timeline, steps.after(_STEP_TIMEOUT))
        private_port = upgrade.choose_private_port() if job.conf.closed else 0
        steps.start(replace(job.conf, private_port=private_port), steps.after(_STEP_TIMEOUT))
    if job.is_former_version:
        live_upgrade(server).follow_for_rollback(job.source, steps.after(_STEP_TIMEOUT))
    else:
        live_upgrade(server, partial(_report_progress, steps)).follow(job.source, steps.after(_LONG_STEP_TIMEOUT))


def watch(steps: Steps, job: WatchUpgrade) -> None:
    """Publishes what the local subscriber lacks, and fails if replication stops while the server runs.

    A difference does not end an upgrade here, because it may be undone before the handover, as with a staging table.
    """

    def report(findings: Findings) -> None:
        phase = findings.doubt
        if findings.missing and not job.is_kept:
            phase = f"cannot take over unless this is undone: {findings.missing}"
        steps.change(
            lambda state: replace(state, missing=findings.missing, upgrade=UpgradeProgress(phase) if phase else None)
        )
        steps.wake()

    try:
        live_upgrade(steps.server).watch(steps.after(_SHORT_STEP_TIMEOUT), job.source, report, is_kept=job.is_kept)
    except ServerError:
        if not steps.cancelled() and steps.server.is_running():  # the rules start a server that has ended
            raise


def fall_back(steps: Steps, job: FallBack) -> None:
    """Detaches the former version from the lost primary, and leaves its server stopped.

    The rules then promote it like a standby, to a timeline that nobody has used.
    """
    if steps.server.is_running():
        steps.server.stop(StopMode.FAST, deadline=steps.after(_STEP_TIMEOUT), patient=True)
    steps.start(job.conf, steps.after(_STEP_TIMEOUT))
    live_upgrade(steps.server).detach(steps.after(_LONG_STEP_TIMEOUT))
    steps.server.stop(StopMode.FAST, deadline=steps.after(_STEP_TIMEOUT), patient=True)


def hand_over(steps: Steps, job: HandOverUpgrade) -> None:
    """Switches over from the local primary to its subscriber of the other version, and leaves the local server stopped.

    The slow steps come first, while clients still write.
    """
    server = steps.server
    until = steps.after(_LONG_STEP_TIMEOUT)
    reporting_upgrade = live_upgrade(server, partial(_report_progress, steps))
    with reporting_upgrade.handover(job.new_primary, until, is_rollback=job.is_rollback) as handover:
        handover.compare(until)
        if job.keep_rollback:
            # The new version publishes its changes too, so that the local server can follow it afterwards.
            live_upgrade(server).prepare_rollback(job.new_primary, steps.after(_STEP_TIMEOUT))
        if job.is_rollback:
            # The former version's unlogged tables still have the rows from before the upgrade.
            live_upgrade(server).empty_unlogged(job.new_primary, steps.after(_STEP_TIMEOUT))
        _await_end_of_promise(steps, job.new_primary.name)
        handover.wait_for_low_lag(steps.after(_LONG_STEP_TIMEOUT))  # no transaction is ended for a handover that would fail
        archiver_works = _prepare_stop(steps)
        handover.wait_for_low_lag(steps.after(_LONG_STEP_TIMEOUT))
        steps.pass_point_of_no_return()
        _stop_primary_for_subscriber(steps, job, handover, archiver_works=archiver_works)
    _report_unarchived_wal(steps)


def _await_end_of_promise(steps: Steps, new_primary: str) -> None:
    """Waits while that member has promised in failsafe mode not to take over. After the stop, clients would wait for that.

    Raises ServerError if the promise does not end.
    """
    until = steps.after(_LONG_STEP_TIMEOUT)
    while steps.ask_member(new_primary).failsafe:
        steps.check_not_cancelled()
        if steps.clock.now() > until:
            raise ServerError(f"{new_primary} may not take over", detail="the cluster has stayed in failsafe mode")
        steps.tell_step(f"waiting until {new_primary} may take over after failsafe mode")
        steps.clock.sleep(_POLL_INTERVAL)


def _stop_primary_for_subscriber(steps: Steps, job: HandOverUpgrade, handover: Handover, *, archiver_works: bool) -> None:
    """Closes the primary to clients, waits until the subscriber has all changes, and stops the primary.

    This is the write downtime. If a step fails while the server still runs, clients are admitted again.
    """
    server = steps.server
    steps.set_ownership(Owns.SERVER)  # from now on the rules leave the server to this job
    log.info("clients are disconnected for the switchover to %s", job.new_primary.name)
    conf = steps.later_conf() or job.conf  # a rule may have chosen other synchronous standbys during the comparison
    server.write_conf(replace(conf, closed=True, handing_over=True), reload=False)
    try:
        with steps.poolers_paused():
            steps.note_writes_refused()
            server.reload()  # this closes the server to clients
            handover.transfer_last_changes(steps.after(_HANDOVER_TIMEOUT))
            _shut_down(steps, job.timeout, slot_patience=_await_subscriber, archiver_works=archiver_works)
            handover.drop_subscriptions(steps.after(_HANDOVER_TIMEOUT))
            if job.keep_rollback:
                live_upgrade(server).record_rollback_start(handover, steps.after(_HANDOVER_TIMEOUT))
    except ServerError:
        if server.is_running():
            server.write_conf(conf, reload=True)
        raise


def _await_subscriber(slot: str) -> float:
    """Returns the `SlotPatience` of a handover, whose shutdown is clean only once the subscriber has all changes."""
    return math.inf if slot.startswith(SLOT_PREFIX) else holdups.CONFIRM_WITHIN


def copy(steps: Steps, job: CopyUpgrade) -> str:
    """Clones the new version's server beside the local data."""
    until = steps.after(_LONG_STEP_TIMEOUT)
    return f"identifier={live_upgrade(steps.server, partial(_report_progress, steps)).copy(job.source, job.to, until)}"


def drop_copy(steps: Steps, _job: DropUpgradeCopy) -> None:
    live_upgrade(steps.server).drop_copy()


def change_over(steps: Steps, job: ChangeOver) -> str:
    """Restarts the standby on its clone of the new version."""
    steps.stop_at_once()
    old_data_dir = live_upgrade(steps.server).change_over()
    start_message = steps.start_standby(job.conf)
    return "; ".join(filter(None, (f"the former version's data are kept in {old_data_dir}", start_message)))
