"""This module tracks the replay of the partner's archived WAL, which precedes an emergency promotion. It does no I/O.

The backup repositories may have WAL that the partner archived and could not stream. The pair stays in the step `fencing`
until the leader has tried to replay it, so a new leader or a restarted agent tries again.
"""

from typing import NamedTuple

from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Step


class ReplayAttempt(NamedTuple):
    """This member has tried a replay in the pair's `term`. `outcome` says which WAL it gained, and which is missing."""

    term: int = 0
    """Each change of roles begins a new term. They are numbered from 1, so 0 means that no replay was tried."""
    outcome: str = ""


def observe(view: View) -> ReplayAttempt:
    """Returns the attempt to remember, which is a new one if a replay job has just ended.

    A failed replay counts too, so that it does not delay the promotion. But if the server has crashed, the replay is
    repeated.
    """
    pair = view.settings.pair
    if pair is None or not pair.is_primary or view.another_leads:
        return ReplayAttempt()
    ended_job = view.ended
    if ended_job is None or not isinstance(ended_job.job, ReplayRepositories) or view.server.phase is not Phase.STANDBY:
        return view.recall(ReplayAttempt)
    outcome = (
        ended_job.message if ended_job.ok else f"The WAL in the backup repository was not all replayed: {ended_job.message}"
    )
    return ReplayAttempt(ended_job.job.pair.term.number, outcome)


def is_pending(view: View) -> bool:
    """Returns whether this cluster is being promoted in an emergency, and has yet to ask its repositories."""
    settings = view.settings
    if settings.pair is None or settings.pair.step is not Step.FENCING or settings.standby_cluster is None:
        return False
    return bool(settings.postgresql.get("backup_repository")) and observe(view).term != settings.pair.term.number


def describe(view: View) -> str:
    """Returns the progress of the running replay, or the outcome of this term's replay, or else an empty string."""
    if view.running is not None and isinstance(view.running.job, ReplayRepositories):
        return view.running.message
    attempt = observe(view)
    return attempt.outcome if view.settings.pair is not None and attempt.term == view.settings.pair.term.number else ""
