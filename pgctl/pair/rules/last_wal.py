"""An emergency promotion first replays what the partner has archived and could not send. Pure.

The step `fencing` lasts until the leader has tried that, so a new leader or a restarted agent tries it again.
"""

from typing import NamedTuple

from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Step


class Attempt(NamedTuple):
    """Remembers this member's replay in the pair's `term`. `outcome` says which WAL it gained, and which is left."""

    term: int = 0
    outcome: str = ""


def observe(view: View) -> Attempt:
    """Returns the attempt to remember, which is a new one if a replay job has just ended.

    A failed replay counts too, so that it does not delay the promotion. But if the server has crashed, it is repeated.
    """
    pair = view.settings.pair
    if pair is None or not pair.is_primary or view.another_leads:
        return Attempt()
    ended = view.ended
    if ended is None or not isinstance(ended.job, ReplayRepositories) or view.server.phase is not Phase.STANDBY:
        return view.recall(Attempt)
    outcome = ended.message if ended.ok else f"The WAL in the backup repository was not all replayed: {ended.message}"
    return Attempt(ended.job.pair.term.number, outcome)


def is_pending(view: View) -> bool:
    """Returns whether this cluster is being promoted in an emergency, and has yet to ask its repositories."""
    settings = view.settings
    if settings.pair is None or settings.pair.step is not Step.FENCING or settings.standby_cluster is None:
        return False
    return bool(settings.postgresql.get("backup_repository")) and observe(view).term != settings.pair.term.number


def describe(view: View) -> str:
    """Returns how far the replay is, or its outcome. That is empty unless the present term has begun with one."""
    if view.running is not None and isinstance(view.running.job, ReplayRepositories):
        return view.running.message
    attempt = observe(view)
    return attempt.outcome if view.settings.pair is not None and attempt.term == view.settings.pair.term.number else ""
