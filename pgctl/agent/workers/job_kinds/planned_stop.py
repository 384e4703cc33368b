"""Does what is slow about a planned stop while clients still write. `model.failover.holdups` has the limits.

That is the checkpoint, the end of long transactions, the replay on the standbys that writes will wait for, and for a
switchover also the candidate's restartpoint.
"""

import logging
import math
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

_WITHOUT_POOLER = 1.0
"""Seconds for open transactions to end, where no pooler would keep their clients waiting."""
_ASK_AGAIN = Seconds(0.1)
_RESTARTPOINT_WITHIN = 300.0
"""Seconds for the candidate's restartpoint to end, or to be on schedule again. Then the switchover goes ahead."""


def prepare(
    steps: Steps,
    checkpoint_within: float,
    *,
    optional: bool,
    candidate: str = "",
    longest_replay: float = holdups.LONGEST_REPLAY,
) -> None:
    """Returns when a stop would be short. Raises NotBegun if it would not be, and is `optional`."""
    if not optional:
        _checkpoint(steps, checkpoint_within)
        return
    _settle(steps, checkpoint_within, candidate, longest_replay)
    steps.check_not_cancelled()
    begun = steps.clock.now()
    if _end_transactions(steps) or steps.clock.now() - begun >= holdups.BRIEF_ROUND_S:
        _settle(steps, checkpoint_within, candidate, longest_replay)


def await_standbys(steps: Steps, names: tuple[str, ...]) -> None:
    """Waits before a restart while these standbys catch up with their replay. None of them can prevent the restart."""
    for name in names:
        status = steps.ask_member(name)
        if status.reachable:
            with suppress(NotBegun):
                _await_replay(steps, name, status, longest_replay=math.inf)


def send_padding_ahead(steps: Steps, candidate: str) -> None:
    """This comes last, because it leaves little room in the WAL segment. A failure does not stop the job."""
    steps.tell_step(f"waiting until {candidate} has the rest of the WAL segment; clients continue")
    try:
        steps.server.send_padding_ahead(candidate)
    except ServerError as error:
        log.info("could not send the rest of the WAL segment before the stop: %s", error)


def _settle(steps: Steps, checkpoint_within: float, candidate: str, longest_replay: float) -> None:
    """Alternates between the checkpoint and the candidate, because clients make work for one during a wait for the other."""
    waits: list[float] = []
    while not steps.cancelled():
        if not _checkpoint(steps, checkpoint_within):
            raise NotBegun(
                f"the server was left running: its checkpoint made no progress for {show_duration(checkpoint_within)}",
                hint="Writes would wait for it. Look at the server's disk.",
            )
        if not candidate or not holdups.is_worth_repeating(waits):
            return
        begun = steps.clock.now()
        _await_replay(steps, candidate, _await_restartpoint(steps, candidate), longest_replay)
        waits.append(steps.clock.now() - begun)
        if waits[-1] < holdups.BRIEF_ROUND_S:
            return


def _checkpoint(steps: Steps, within: float) -> bool:
    steps.tell_step(holdups.CHECKPOINT_STEP)
    return steps.server.checkpoint(deadline=steps.after(within))


def _await_restartpoint(steps: Steps, candidate: str) -> PeerStatus:
    """Waits until the candidate could turn on synchronous commits, and returns its last answer."""
    deadline = steps.after(_RESTARTPOINT_WITHIN)
    status = steps.ask_member(candidate)
    while status.checkpointer_busy is True and steps.clock.now() < deadline and not steps.cancelled():
        steps.tell_step(f"waiting for a restartpoint on {candidate}; clients continue")
        steps.clock.sleep(_ASK_AGAIN)
        status = steps.ask_member(candidate)
    return status


def _await_replay(steps: Steps, candidate: str, status: PeerStatus, longest_replay: float) -> None:
    """Waits for as long as the candidate's replay gains on the primary. Raises NotBegun if it stays too far behind."""
    catch_up: CatchUp | None = None
    announced = 0
    silent_at = steps.after(replay.STALLED_AFTER_S)
    while not steps.cancelled() and not _only_promotion_helps(status):
        if status.lsn is not None and status.replayed is not None:
            silent_at = steps.after(replay.STALLED_AFTER_S)
            sample = Sample(steps.clock.now(), status.lsn, status.replayed)
            catch_up = catch_up.after(sample) if catch_up else CatchUp(sample, sample, sample)
            if catch_up.is_done:
                return
            if catch_up.is_stalled:
                _accept_backlog(candidate, catch_up, longest_replay)
                return
            if not announced or sample.backlog < announced / 2:  # the command prints each new text
                announced = sample.backlog
            steps.tell_step(f"waiting until {candidate} has replayed {show_bytes(announced)} of WAL; clients continue")
        elif steps.clock.now() >= silent_at:
            raise NotBegun(f"the server was left running: {candidate} {status.why_unreachable}")
        steps.clock.sleep(_ASK_AGAIN)
        status = steps.ask_member(candidate)


def _only_promotion_helps(status: PeerStatus) -> bool:
    """A candidate ends the queries that hold up its replay at its promotion, and earlier only if it has much to replay."""
    return status.replay_held or (bool(status.holdups) and not replay.backlog_steps(status.lsn, status.replayed))


def _accept_backlog(candidate: str, catch_up: CatchUp, longest_replay: float) -> None:
    """Says what the stop costs with that backlog. Raises NotBegun if that is too much."""
    backlog = show_bytes(catch_up.latest.backlog)
    cost = (
        f"{candidate} does not catch up, and writes would pause for about {show_duration(catch_up.seconds_left)} "
        f"while it replays {backlog} of WAL"
    )
    if catch_up.seconds_left > longest_replay:
        hint = f"Try again when less is written. Inside a cluster, `pgctl failover --candidate {candidate}` does not wait."
        raise NotBegun(f"the server was left running: {cost}", hint=hint)
    log.warning("%s", cost)


def _end_transactions(steps: Steps) -> bool:
    """Returns whether there were long ones. Raises NotBegun."""
    steps.tell_step("waiting for open transactions; clients continue")
    try:
        ended = steps.server.end_transactions(TRANSACTIONS_WITHIN if steps.server.poolers else _WITHOUT_POOLER)
    except ServerError as error:
        log.info("could not end the open transactions before the stop: %s", error)
        return False
    steps.note_disconnected(ended.terminated, "the shutdown")
    if ended.stuck:
        raise NotBegun(
            f"the server was left running: {holdups.show(ended.stuck)} does not end when it is terminated",
            hint="Writes would wait for it. Try again once it is gone; `kill -9` ends it, with a crash recovery.",
        )
    return bool(ended.terminated)
