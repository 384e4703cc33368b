"""The jobs that bring the last WAL to the other cluster of a pair, beside the words of `reader`.

job prepare-switch      the primary still serves, while its stop for a planned switch is prepared
job replay              the repositories are replayed for term 3
"""

from pgctl.ha.types.jobs import ReplayRepositories, Stop
from pgctl.model.settings.pair_setting import Pair, Term

JOBS = {
    "prepare-switch": Stop(checkpoint=True, handover=True, optional=True, to_partner=True),
    "replay": ReplayRepositories(pair=Pair("p", "dr", True, Term(3))),
}
READERS = {}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    return [] if isinstance(job, ReplayRepositories) else None
