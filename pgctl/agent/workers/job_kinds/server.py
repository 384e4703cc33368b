"""Carries out the jobs that start, stop or promote the server. A text that a job returns goes into the log."""

import logging
from collections.abc import Callable
from dataclasses import replace

from pgctl.agent.workers.job_kinds import planned_stop
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types.jobs import CopySlots, Promote, Restart, StartPrimary, StartStandby, Stop
from pgctl.model.event_history.events import LostWal
from pgctl.model.failover import holdups
from pgctl.model.server.server_config import KnownTimelines, StopMode, StreamsToStop
from pgctl.model.wal import lsns

log = logging.getLogger(__name__)

PROMOTE_WITHIN = 300.0
"""Seconds for which the replay before a promotion may make no progress."""


def start_standby(steps: Steps, job: StartStandby) -> str:
    steps.poolers.await_balancers_dropping_primary()
    return steps.start_standby(job.conf, archive_first=job.archive_first)


def start_primary(steps: Steps, job: StartPrimary) -> None:
    steps.start_primary(job.conf, steps.after(job.timeout))


def restart(steps: Steps, job: Restart) -> str:
    """Restarts the server. Raises PgctlError if it does not come up.

    A server that serves no clients (`job.at_once`) is stopped in immediate mode. Any other first gets a checkpoint while
    its clients continue, and then a fast shutdown. A primary's poolers are paused for the stop.

    If the server came up only with its former settings, the job has not failed, and the result says why. Otherwise the
    result is empty.
    """
    server = steps.server
    server.check_restart(job.conf)
    if job.request_id:
        server.insist()  # an operator's restart tries the new parameters even if a start has failed with them
    if not job.at_once:
        _prepare_restart(steps, job)
    steps.pass_point_of_no_return()
    with steps.poolers_paused(job.primary):
        deadline = steps.after(job.timeout)
        if job.at_once:
            steps.stop_at_once()
        else:
            _shut_down_for_restart(steps, job)
    steps.tell_step("waiting for the server to start")
    if job.primary:
        steps.start_primary(steps.later_conf() or job.conf, deadline)  # a rule may have changed it during the preparation
    else:
        steps.start_standby_and_wait(job.conf, deadline)
    return str(server.failed_start() or "")


def _prepare_restart(steps: Steps, job: Restart) -> None:
    """Makes the checkpoint while clients continue. A primary first waits for its standbys' replay. Raises NotBegun."""
    if job.primary:
        steps.leave_server_to_rules()
        planned_stop.await_standbys(steps, job.standbys)
    checkpoint_within = max(job.timeout, holdups.CHECKPOINT_WITHIN)
    planned_stop.prepare(steps, checkpoint_within, optional=job.primary, dispensable=None if job.primary else ())


def _shut_down_for_restart(steps: Steps, job: Restart) -> None:
    steps.shut_down(
        min(job.timeout, job.stop_timeout),
        steps.restart_watcher(),
        drain=not job.primary,  # clients that are just logging in get a second to leave
        extend_on_progress=not job.firm,  # a timeout that an operator has set is firm
        before_signal=steps.take_server_back,
    )


def copy_slots(steps: Steps, job: CopySlots) -> None:
    """Restarts a standby to give it copies of the leader's logical slots."""
    steps.server.check_slot_copy(job.conf)
    restart(steps, Restart(conf=job.conf, timeout=job.timeout))


def stop(steps: Steps, job: Stop) -> str:
    """Prepares the stop if the job asks for a checkpoint, and stops the server. Returns the state in its control file.

    With `job.handover`, another member is to take over, so the poolers hold their clients for it. The primary serves during
    the preparation, so the rules keep looking after it until right before the shutdown.
    """
    server = steps.server
    if job.checkpoint:
        _prepare_stop(steps, job)
    steps.pass_point_of_no_return()
    if job.keep:  # the next leader does not have these data, so they must later be set aside and not rewound
        server.keep_data()
    with steps.poolers_paused(job.handover):
        control_data = server.stop(
            job.mode,
            deadline=steps.after(job.timeout) if job.timeout > 0 else None,  # 0 means no limit
            before_signal=steps.take_server_back if job.handover else lambda: None,
            on_closed=steps.note_writes_refused,
            on_safe=lambda _: steps.wake(),  # the shutdown checkpoint is written
            meanwhile=_shutdown_watcher(steps, job),
            patient=job.checkpoint and not job.firm,  # progress extends the timeout, unless an operator has set it
        )
    if job.resume_poolers:  # the next leader is in another cluster, and will not resume these poolers
        steps.poolers.resume_before_promotion()
    return f"state={control_data.state!r}" if control_data else ""


def _prepare_stop(steps: Steps, job: Stop) -> None:
    """Makes the checkpoint while clients continue, and gets a switchover's candidate ready. Raises NotBegun."""
    is_switchover = job.optional  # only a switchover may take its time, and may be given up
    if job.handover:
        steps.leave_server_to_rules()
    if is_switchover:
        steps.warm_candidates([job.candidate], steps.cancelled, steps.tell_step)
    planned_stop.prepare(
        steps,
        job.checkpoint_timeout,
        optional=job.optional,
        candidate=job.candidate,
        longest_replay=job.longest_replay,
        dispensable=None if is_switchover or job.candidate else job.dispensable,
    )
    if is_switchover and job.other_site:  # the link to another site may be slow
        planned_stop.send_padding_ahead(steps, job.candidate)


def _shutdown_watcher(steps: Steps, job: Stop) -> Callable[[], None]:
    """Returns the function that is called repeatedly during this stop, to disconnect whatever delays it.

    A `handover_watcher` ends slow WAL receivers, and after the shutdown checkpoint also the archiver. A
    `slow_receiver_watcher` lets the archiver finish.
    """
    if not job.checkpoint:  # such a stop is urgent, and has no time for a query
        return lambda: None
    if job.handover and not job.keep:
        return steps.handover_watcher(job.candidate, wait_for_candidate=not job.optional)
    return steps.slow_receiver_watcher(job.candidate, wait_for_candidate=True)  # no server archives this WAL later


def promote(steps: Steps, job: Promote) -> str:
    _give_up_unreached_timeline(steps, job)
    timeline = steps.server.promote(
        timeline=job.timeline,
        lsn=job.lsn,
        stop_streams=_streams_to_stop(steps, job),
        deadline=steps.after(PROMOTE_WITHIN),
        point_of_no_return=lambda: _commit_to_promotion(steps),
        held_up=steps.end_replay_blockers,
        on_open=steps.admit_clients,
    )
    _note_lost_wal(steps, job, timeline)
    return f"timeline={timeline}"


def _streams_to_stop(steps: Steps, job: Promote) -> StreamsToStop:
    """Returns the change streams that may have a gap. The WAL is read only if that makes a difference."""
    may_be_spared = job.stop_streams != job.stop_streams_after_shutdown
    if may_be_spared and steps.server.ends_with_shutdown(job.lsn):
        return job.stop_streams_after_shutdown
    return job.stop_streams


def _give_up_unreached_timeline(steps: Steps, job: Promote) -> None:
    """Restarts a standby that waits for a later timeline, which its promotion would name as the parent of the new one."""
    history = steps.server.history_to_restart_with(job.lsn)
    if history is None:
        return
    log.info("restarting the server before its promotion, as it waits for a later timeline  timeline=%d", history.timeline)
    steps.tell_step("restarting the server, which waits for a timeline whose WAL is not here")
    deadline = steps.after(PROMOTE_WITHIN)
    steps.server.stop(StopMode.FAST, deadline=deadline)
    steps.start(replace(job.restart_conf, timelines=KnownTimelines(history, history.timeline)), deadline)


def _commit_to_promotion(steps: Steps) -> bool:
    """Checks the lease once more, and marks the job as irrevocable. Returns whether the promotion may go ahead."""
    if steps.cancelled() or not steps.may_write():
        return False
    steps.change(lambda state: replace(state, irrevocable=True))
    return not steps.cancelled()


def _note_lost_wal(steps: Steps, job: Promote, timeline: int) -> None:
    """Notes how much WAL of the former leader this server has not received."""
    if job.former_lsn is None:
        return
    history = steps.server.timeline_history(timeline)
    if history is None or not history.switches:
        return
    # The last switch in the history is where this promotion has begun the new timeline.
    missing_bytes = lsns.lag(job.former_lsn, history.switches[-1].lsn)
    if missing_bytes:
        lost = LostWal(missing_bytes)
        steps.change(lambda state: replace(state, lost=lost))
        log.warning("promoted without the end of the former leader's WAL: %s is given up, and the commits in it", lost)
