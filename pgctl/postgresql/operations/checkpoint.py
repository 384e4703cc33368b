"""Runs checkpoints while the server still works, so that the one at its shutdown is short."""

import logging
import math

from pgctl.model.failover import holdups
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import progress
from pgctl.postgresql.process.progress import ProgressDeadline
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)


def before_stop(instance: Instance, deadline: Instant) -> bool:
    """Runs checkpoints, and returns False if one makes no progress by the deadline. Any other failure is only logged.

    Clients write much during a long checkpoint, so further checkpoints follow for as long as they get shorter.
    """
    progress_deadline = None
    try:
        with connection.local(instance, "checkpoint", deadline) as conn:
            progress_deadline = ProgressDeadline(instance, progress.CHECKPOINTER, deadline, holdups.CHECKPOINT_STEP)
            conn.cancelled = lambda: instance.cancelled() or progress_deadline.has_passed()
            durations: list[float] = []
            while holdups.is_worth_repeating(durations):
                begun = instance.clock.now()
                conn.rows("CHECKPOINT", None, Instant(math.inf))
                durations.append(instance.clock.now() - begun)
    except ServerError as error:
        has_stalled = progress_deadline is not None and progress_deadline.has_passed()
        log.warning("no checkpoint before the stop: %s", "it makes no progress" if has_stalled else error)
        return not has_stalled
    return True
