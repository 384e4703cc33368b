"""Which jobs and requests for the leader lock have failed, and when the next job may start. Pure."""

from typing import NamedTuple

from pgctl.ha.types.jobs import Clone, CopySlots, Job, Owns, Rebuild, Rewind, StartStandby, Stop
from pgctl.ha.types.view import JobState, View
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Backoff, Instant

LONGEST_WAIT, LONGEST_WAIT_OF_STANDBY = 10.0, 30.0
"""Seconds between two attempts, in the end. A standby can wait: clients have a primary meanwhile."""
NOT_BEGUN_WAIT = 2.0
"""Seconds until a clone or a rewind that could not begin is tried again, at first."""
MAX_LOCK_REFUSALS = 8
"""Refusals after which a primary gives up: about 3 s of retries. One or two only mean that a key changed meanwhile."""


class Retries(NamedTuple):
    """All counts are of attempts in a row."""

    start_failures: int = 0
    last_failure: str = ""
    not_begun: int = 0
    """Clones and rewinds that failed before they touched the data."""
    retry_at: Instant = Instant(0)
    """No new start, clone or rewind before this time."""
    rewind_failures: int = 0
    rewind_failed_at: Instant = Instant(0)
    rewinds: int = 0
    """Rewinds that succeeded since this standby last streamed."""
    rebuilds: int = 0
    """Reinitializations that failed."""
    rebuild_failed_at: Instant | None = None
    clones: int = 0
    """Clones that succeeded since this standby last streamed."""
    cloned_at: Instant | None = None


class LockRefusals(NamedTuple):
    """How often in a row the running primary here was refused the leader lock, and the last reason."""

    times: int = 0
    reason: str = ""


def observe_refusals(view: View) -> LockRefusals:
    unleased = view.server.phase is Phase.PRIMARY and view.lease.left(view.now) <= 0 and not view.settings.pause
    return view.recall(LockRefusals) if unleased else LockRefusals()


def observe(view: View) -> Retries:
    """A job that succeeded clears earlier failures. One that failed is tried again, after longer and longer waits."""
    found, last = view.recall(Retries), view.memory.cluster
    if view.cluster is not None and last is not None and view.cluster.settings != last.settings:
        found = found._replace(retry_at=Instant(0))  # the new settings may let the server start
    if view.follows:
        found = found._replace(rebuilds=0, rewind_failures=0, rewinds=0)  # the last repair has helped
    if view.server.replication_state == "streaming":
        found = found._replace(clones=0, cloned_at=None)
    elif view.ended is not None and view.ended.ok and isinstance(view.ended.job, Clone | Rebuild):
        found = found._replace(clones=found.clones + 1, cloned_at=view.now)
    if view.ended is None or isinstance(view.ended.job, CopySlots):  # that has a pace of its own
        return found
    return _after_success(found, view.ended) if view.ended.ok else _after_failure(view, found, view.ended)


def _after_success(found: Retries, ended: JobState) -> Retries:
    found = found._replace(last_failure="", retry_at=Instant(0), not_begun=0)
    if ended.owns is not Owns.NOTHING and not isinstance(ended.job, Stop):
        found = found._replace(start_failures=0)
    if isinstance(ended.job, Rewind):
        return found._replace(rewinds=found.rewinds + 1, rewind_failures=0)
    return found._replace(rebuilds=0, rewinds=0, rewind_failures=0) if isinstance(ended.job, Clone | Rebuild) else found


def _after_failure(view: View, found: Retries, ended: JobState) -> Retries:
    job = ended.job
    if ended.withdrawn:
        return found
    if not job.backs_off:
        return found._replace(last_failure=ended.message)
    if ended.not_begun and (job.request_id or isinstance(job, Stop)) and not isinstance(job, Clone | Rebuild | Rewind):
        return found  # the request was refused with the reason, and nothing has changed here
    if ended.not_begun and job.request_id and view.follows:  # the standby is sound, and nothing is tried again
        return found._replace(last_failure=ended.message)
    if ended.not_begun:  # it says nothing of this member's data
        again = Instant(view.now + Backoff(NOT_BEGUN_WAIT, LONGEST_WAIT).after(found.not_begun + 1))
        return found._replace(not_begun=found.not_begun + 1, last_failure=ended.message, retry_at=again)
    failures = found.start_failures + 1
    again = Instant(view.now + _wait_after(view, job, failures))
    found = found._replace(not_begun=0, last_failure=ended.message, start_failures=failures, retry_at=again)
    if isinstance(job, Rewind):
        return found._replace(rewind_failures=found.rewind_failures + 1, rewind_failed_at=view.now)
    return found._replace(rebuilds=found.rebuilds + 1, rebuild_failed_at=view.now) if isinstance(job, Rebuild) else found


def _wait_after(view: View, job: Job, failures: int) -> float:
    """Seconds until the next attempt, twice as long each time."""
    longest = LONGEST_WAIT_OF_STANDBY if view.another_leads and isinstance(job, StartStandby) else LONGEST_WAIT
    first = 2.0 if isinstance(job, Rewind) else 0.5  # its few attempts should outlast a passing cause
    return Backoff(first, longest).after(failures)
