"""Does the slow parts of a planned stop beforehand, while clients can still write, so that the write downtime is short.

These parts are the checkpoint, the end of long transactions, and the replay on the standbys that writes will wait for. For a
switchover there is also the candidate's restartpoint. `model.failover.holdups` has the time limits.
"""

import logging
import math
from collections.abc import Collection
from contextlib import suppress

from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.poolers import TRANSACTIONS_WITHIN
from pgctl.model.failover import holdups
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.wal import replay
from pgctl.model.wal.replay import CatchUp, Sample
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds, show_bytes, show_duration

log = logging.getLogger(__name__)

_TRANSACTIONS_WITHIN_WITHOUT_POOLER = 1.0
"""Seconds for open transactions to end, where no pooler would keep their clients waiting."""
_POLL_INTERVAL = Seconds(0.1)
_RESTARTPOINT_WITHIN = 300.0
"""Seconds for the candidate's restartpoint to end, or to be on schedule again. Then the switchover goes ahead."""


def prepare(
    steps: Steps,
    checkpoint_within: float,
    *,
    optional: bool,
    candidate: str = "",
    longest_replay: float = holdups.LONGEST_REPLAY,
    dispensable: Collection[str] | None = None,
) -> None:
    """Prepares the server so that its stop will be short.

    Every stop gets a checkpoint, and stalled standbys other than `candidate` are disconnected. If `dispensable` is given,
    only the standbys with these names are. An `optional` stop also waits for `candidate`, if there is one, and ends long
    transactions. It is given up, with NotBegun, if it would still keep clients waiting.
    """
    if not optional:
        _checkpoint(steps, checkpoint_within)
        _end_stalled_standbys(steps, candidate, dispensable)
        return
    _checkpoint_and_await_candidate(steps, checkpoint_within, candidate, longest_replay)
    steps.check_not_cancelled()
    began_at = steps.clock.now()
    has_terminated_transactions = _end_transactions(steps)
    _end_stalled_standbys(steps, candidate, dispensable)
    # Clients have kept writing meanwhile, so the checkpoint and the candidate's replay may be behind again.
    if has_terminated_transactions or steps.clock.now() - began_at >= holdups.BRIEF_ROUND_S:
        _checkpoint_and_await_candidate(steps, checkpoint_within, candidate, longest_replay)


def await_standbys(steps: Steps, names: tuple[str, ...]) -> None:
    """Waits before a restart while these standbys catch up with their replay. None of them can prevent the restart."""
    for name in names:
        status = steps.ask_member(name)
        if status.reachable:
            with suppress(NotBegun):
                _await_replay(steps, name, status, longest_replay=math.inf)


def send_padding_ahead(steps: Steps, candidate: str) -> None:
    """Sends the candidate the padding of the current WAL segment now, instead of during the write downtime.

    The *padding* is the unused rest of the segment, which a primary that archives fills with zeros and streams at shutdown.

    This is the last step before the stop, because it leaves little space in the segment. A failure does not stop the job.
    """
    steps.tell_step(f"waiting until {candidate} has the rest of the WAL segment; clients continue")
    try:
        steps.server.send_padding_ahead(candidate)
    except ServerError as error:
        log.info("could not send the rest of the WAL segment before the stop: %s", error)


def _checkpoint_and_await_candidate(steps: Steps, checkpoint_within: float, candidate: str, longest_replay: float) -> None:
    """Makes a checkpoint and waits for the candidate's replay, in turns, until that wait is brief or not worth repeating.

    One round is not enough, because clients keep writing: each wait leaves new work for the other step. Raises NotBegun.
    """
    wait_durations: list[float] = []
    while not steps.cancelled():
        if not _checkpoint(steps, checkpoint_within):
            raise NotBegun(
                f"the server was left running: its checkpoint made no progress for {show_duration(checkpoint_within)}",
                hint="Writes would wait for it. Look at the server's disk.",
            )
        if not candidate or not holdups.is_worth_repeating(wait_durations):
            return
        began_at = steps.clock.now()
        status = _await_restartpoint(steps, candidate)
        _await_replay(steps, candidate, status, longest_replay)
        wait_durations.append(steps.clock.now() - began_at)
        if wait_durations[-1] < holdups.BRIEF_ROUND_S:
            return


def _checkpoint(steps: Steps, within: float) -> bool:
    """Makes a checkpoint. Returns False if it has made no progress for `within` seconds."""
    steps.tell_step(holdups.CHECKPOINT_STEP)
    return steps.server.checkpoint(deadline=steps.after(within))


def _await_restartpoint(steps: Steps, candidate: str) -> PeerStatus:
    """Waits while the candidate's checkpointer is busy with a restartpoint, and returns the candidate's last status.

    The checkpointer is what turns on synchronous commits after a promotion, and it cannot while it is busy.
    """
    deadline = steps.after(_RESTARTPOINT_WITHIN)
    status = steps.ask_member(candidate)
    while status.checkpointer_busy is True and steps.clock.now() < deadline and not steps.cancelled():
        steps.tell_step(f"waiting for a restartpoint on {candidate}; clients continue")
        steps.clock.sleep(_POLL_INTERVAL)
        status = steps.ask_member(candidate)
    return status


def _await_replay(steps: Steps, candidate: str, status: PeerStatus, longest_replay: float) -> None:
    """Waits for as long as the candidate's replay gains on the primary.

    The wait ends when the candidate has caught up, or when its *backlog*, the WAL that it has received but not replayed,
    stops shrinking. Raises NotBegun if that backlog would take over `longest_replay` seconds, or if the candidate reports
    no position for too long.
    """
    catch_up: CatchUp | None = None
    announced_backlog = 0
    position_due_by = steps.after(replay.STALLED_AFTER_S)
    while not steps.cancelled() and not _is_waiting_useless(status):
        if status.lsn is not None and status.replayed is not None:
            position_due_by = steps.after(replay.STALLED_AFTER_S)
            sample = Sample(steps.clock.now(), status.lsn, status.replayed)
            catch_up = catch_up.after(sample) if catch_up else CatchUp(best=sample, previous=sample, latest=sample)
            if catch_up.is_done:
                return
            if catch_up.is_stalled:
                _refuse_or_log_backlog(candidate, catch_up, longest_replay)
                return
            # The command prints each new text, so the figure changes only when the backlog has halved.
            if not announced_backlog or sample.backlog < announced_backlog / 2:
                announced_backlog = sample.backlog
            steps.tell_step(
                f"waiting until {candidate} has replayed {show_bytes(announced_backlog)} of WAL; clients continue"
            )
        elif steps.clock.now() >= position_due_by:
            raise NotBegun(f"the server was left running: {candidate} {status.why_unreachable}")
        steps.clock.sleep(_POLL_INTERVAL)
        status = steps.ask_member(candidate)


def _is_waiting_useless(status: PeerStatus) -> bool:
    """Returns whether the candidate's replay is held up by something that only its promotion ends.

    That is so if its replay is paused or delayed on purpose (`replay_held`). It is also so if queries block it (`holdups`)
    and little is left to replay, because a candidate ends such queries before its promotion only if it has much to replay.
    """
    return status.replay_held or (bool(status.holdups) and not replay.backlog_steps(status.lsn, status.replayed))


def _refuse_or_log_backlog(candidate: str, catch_up: CatchUp, longest_replay: float) -> None:
    """Logs the write downtime that the candidate's unreplayed WAL will cause.

    Raises NotBegun if it exceeds `longest_replay`.
    """
    backlog = show_bytes(catch_up.latest.backlog)
    cost = (
        f"{candidate} does not catch up, and writes would pause for about {show_duration(catch_up.seconds_left)} "
        f"while it replays {backlog} of WAL"
    )
    if catch_up.seconds_left > longest_replay:
        hint = f"Try again when less is written. Inside a cluster, `pgctl failover --candidate {candidate}` does not wait."
        raise NotBegun(f"the server was left running: {cost}", hint=hint)
    log.warning("%s", cost)


def _end_stalled_standbys(steps: Steps, candidate: str, dispensable: Collection[str] | None) -> None:
    """Disconnects the standbys for which the shutdown would wait in vain, as for one whose host is lost."""
    if dispensable is not None and not dispensable:
        return
    try:
        steps.note_disconnected(steps.server.end_stalled_standbys(candidate, dispensable), "the shutdown")
    except ServerError as error:
        log.info("could not look for stalled standbys before the stop: %s", error)


def _end_transactions(steps: Steps) -> bool:
    """Waits briefly for the open transactions, and terminates the remaining ones. Returns whether it terminated any.

    Raises NotBegun if a session does not end when it is terminated.
    """
    steps.tell_step("waiting for open transactions; clients continue")
    try:
        grace_s = TRANSACTIONS_WITHIN if steps.server.poolers else _TRANSACTIONS_WITHIN_WITHOUT_POOLER
        sessions = steps.server.end_transactions(grace_s)
    except ServerError as error:
        log.info("could not end the open transactions before the stop: %s", error)
        return False
    steps.note_disconnected(sessions.terminated, "the shutdown")
    if sessions.stuck:
        raise NotBegun(
            f"the server was left running: {holdups.show(sessions.stuck)} does not end when it is terminated",
            hint="Writes would wait for it. Try again once it is gone; `kill -9` ends it, with a crash recovery.",
        )
    return bool(sessions.terminated)
