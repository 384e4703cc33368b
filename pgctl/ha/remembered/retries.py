"""This module counts failed jobs and refusals of the leader lock, and says when the next job may start. It does no I/O."""

from typing import NamedTuple

from pgctl.ha.types.jobs import Clone, CopySlots, Job, Owns, Rebuild, Rewind, StartStandby, Stop
from pgctl.ha.types.view import JobState, View
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Backoff, Instant

LONGEST_WAIT = 10.0
"""The wait between two attempts grows up to this many seconds."""
LONGEST_WAIT_OF_STANDBY = 30.0
"""A standby can wait longer, because clients have a primary meanwhile."""
NOT_BEGUN_WAIT = 2.0
"""A clone or a rewind that could not begin is first tried again after this many seconds."""
CRASHES_IN_A_ROW_WITHIN = 2 * LONGEST_WAIT_OF_STANDBY
"""A standby that crashes within so many seconds of its last crash has not recovered."""
MAX_LOCK_REFUSALS = 8
"""A primary stops after this many refusals, which take about 3 s. One or two only mean that a key changed meanwhile."""


class Retries(NamedTuple):
    """The agent remembers how its last jobs have ended. All counts are of attempts in a row."""

    start_failures: int = 0
    """This many jobs of any kind have failed: not only starts, but also promotions and clones. Each lengthens the wait."""
    last_failure: str = ""
    """The error message of the last failed job. It is empty after a success."""
    not_begun: int = 0
    """This many clones and rewinds have failed before they touched the data."""
    retry_at: Instant = Instant(0)
    """No start, clone or rewind begins before this time."""
    rewind_failures: int = 0
    """This many rewinds have failed, the last one at `rewind_failed_at`."""
    rewind_failed_at: Instant = Instant(0)
    rewinds: int = 0
    """This many rewinds have succeeded without making this standby stream again."""
    rebuilds: int = 0
    """This many reinitializations have failed, the last one at `rebuild_failed_at`."""
    rebuild_failed_at: Instant | None = None
    clones: int = 0
    """This many clones have succeeded without making this standby stream again, the last one at `cloned_at`."""
    cloned_at: Instant | None = None


class StandbyCrashes(NamedTuple):
    """The agent remembers how often in a row its standby has crashed after a successful start, the last time `at`."""

    times: int = 0
    at: Instant = Instant(0)
    was_up: bool = False
    is_down: bool = False
    """The server has not run since that crash, and no job has touched it."""


class LockRefusals(NamedTuple):
    """The agent remembers how often in a row its running primary was refused the leader lock, and the last reason."""

    times: int = 0
    reason: str = ""


def observe_refusals(view: View) -> LockRefusals:
    """Returns how often the DCS has refused this member the leader lock.

    The count is kept only while a primary runs without a lease, outside maintenance mode. Otherwise it begins again at 0.
    """
    is_primary_without_lease = (
        view.server.phase is Phase.PRIMARY and view.lease.seconds_left(view.now) <= 0 and not view.settings.pause
    )
    return view.recall(LockRefusals) if is_primary_without_lease else LockRefusals()


def observe_crashes(view: View) -> StandbyCrashes:
    """Returns the memory of the standby's crashes. One may come so soon after a start that no cycle sees the server run."""
    crashes = view.recall(StandbyCrashes)
    job = view.job
    has_started = job is not None and job.ended and job.ok and isinstance(job.job, StartStandby)
    if job is not None and job.owns is not Owns.NOTHING and not has_started:
        return crashes._replace(was_up=False, is_down=False)
    was_up = crashes.was_up or has_started
    if view.server.phase is not Phase.DOWN:
        is_up = view.server.phase is Phase.STANDBY or (was_up and view.server.phase is not Phase.PRIMARY)
        return crashes._replace(was_up=is_up, is_down=False)
    if not was_up or view.server.control is None or view.server.control.cleanly_stopped:
        return crashes._replace(was_up=False)
    times = crashes.times + 1 if view.now - crashes.at <= CRASHES_IN_A_ROW_WITHIN else 1
    return StandbyCrashes(times, view.now, is_down=True)


def next_attempt_at(view: View) -> Instant:
    """Returns when the next job may begin. From its third crash on a standby waits, unless an election may need it."""
    crashes = view.recall(StandbyCrashes)
    retry_at = view.recall(Retries).retry_at
    if not crashes.is_down or not view.another_leads:
        return retry_at
    return Instant(max(retry_at, crashes.at + Backoff(1.0, LONGEST_WAIT_OF_STANDBY).after(crashes.times - 2)))


def why_waiting(view: View) -> str:
    """Returns the failure after which the next job waits. It is empty if that is not known."""
    keeps_crashing = next_attempt_at(view) > max(view.now, view.recall(Retries).retry_at)
    return "the server keeps crashing" if keeps_crashing else view.recall(Retries).last_failure


def observe(view: View) -> Retries:
    """Returns the memory of failed jobs for this cycle.

    A job that has succeeded clears earlier failures. One that has failed is tried again, after longer and longer waits.
    """
    retries = view.recall(Retries)
    last_cluster = view.memory.cluster
    if view.cluster is not None and last_cluster is not None and view.cluster.settings != last_cluster.settings:
        retries = retries._replace(retry_at=Instant(0))  # the new settings may let the server start
    if view.follows:
        retries = retries._replace(rebuilds=0, rewind_failures=0, rewinds=0)  # the last repair has helped
    if view.server.replication_state == "streaming":
        retries = retries._replace(clones=0, cloned_at=None)
    elif view.ended is not None and view.ended.ok and isinstance(view.ended.job, Clone | Rebuild):
        retries = retries._replace(clones=retries.clones + 1, cloned_at=view.now)
    if view.ended is None or isinstance(view.ended.job, CopySlots):  # `logical_slots` paces those jobs itself
        return retries
    return _after_success(retries, view.ended) if view.ended.ok else _after_failure(view, retries, view.ended)


def _after_success(retries: Retries, ended: JobState) -> Retries:
    """Returns the counts after a successful job. It resets those of the failures that this kind of job overcomes."""
    retries = retries._replace(last_failure="", retry_at=Instant(0), not_begun=0)
    # A stop, or a job that left the server alone, does not show that the server can start.
    if ended.owns is not Owns.NOTHING and not isinstance(ended.job, Stop):
        retries = retries._replace(start_failures=0)
    if isinstance(ended.job, Rewind):
        return retries._replace(rewinds=retries.rewinds + 1, rewind_failures=0)
    if isinstance(ended.job, Clone | Rebuild):
        return retries._replace(rebuilds=0, rewinds=0, rewind_failures=0)
    return retries


def _after_failure(view: View, retries: Retries, ended: JobState) -> Retries:
    """Returns the counts with this failure, and the time of the next attempt."""
    job = ended.job
    if ended.withdrawn:  # an operator has taken the request back, which is no failure
        return retries
    if not job.backs_off:  # such a failure does not mean that the server is broken, so it delays no other job
        return retries._replace(last_failure=ended.message)
    if ended.not_begun:
        return _after_failure_to_begin(view, retries, ended)
    failures = retries.start_failures + 1
    retry_at = Instant(view.now + _retry_delay(view, job, failures))
    retries = retries._replace(not_begun=0, last_failure=ended.message, start_failures=failures, retry_at=retry_at)
    if isinstance(job, Rewind):
        return retries._replace(rewind_failures=retries.rewind_failures + 1, rewind_failed_at=view.now)
    if isinstance(job, Rebuild):
        return retries._replace(rebuilds=retries.rebuilds + 1, rebuild_failed_at=view.now)
    return retries


def _after_failure_to_begin(view: View, retries: Retries, ended: JobState) -> Retries:
    """Returns the counts after a job that failed before it changed anything. That says nothing about the data here."""
    job = ended.job
    was_requested = bool(job.request_id)
    changes_data = isinstance(job, Clone | Rebuild | Rewind)
    if (was_requested or isinstance(job, Stop)) and not changes_data:
        return retries  # nothing is retried: whoever asked for the job gets the reason as a refusal
    if was_requested and view.follows:  # the standby is healthy, so nothing is tried again
        return retries._replace(last_failure=ended.message)
    retry_at = Instant(view.now + Backoff(NOT_BEGUN_WAIT, LONGEST_WAIT).after(retries.not_begun + 1))
    return retries._replace(not_begun=retries.not_begun + 1, last_failure=ended.message, retry_at=retry_at)


def _retry_delay(view: View, job: Job, failures: int) -> float:
    """Returns the seconds until the next attempt, which double with each failure."""
    longest = LONGEST_WAIT_OF_STANDBY if view.another_leads and isinstance(job, StartStandby) else LONGEST_WAIT
    first_wait = 2.0 if isinstance(job, Rewind) else 0.5  # a rewind has few attempts, which must outlast a brief outage
    return Backoff(first_wait, longest).after(failures)
