"""Why a member does what it does: its answer to `/explain`. `documents.explanation_document` writes and reads it."""

from typing import NamedTuple

from pgctl.model.event_history.events import Event
from pgctl.model.server.observations import JobProgress


class SkippedRule(NamedTuple):
    """A rule that was tried before the one that applied."""

    rule: str = ""
    sentence: str = ""
    failed: str = ""
    """The name of its first condition that did not hold."""
    because: str = ""
    """That condition's failure, in words."""


class DataVerdict(NamedTuple):
    """Whether the member's data is current, behind, diverged and so on, and what shows that."""

    verdict: str = ""
    evidence: str = ""


class TaskReport(NamedTuple):
    """A task, which is work beside the agent's loop, with its present, next and last run.

    The times are in seconds. Each is None if there is no such run.
    """

    name: str = ""
    running_s: float | None = None
    next_s: float | None = None
    ended_ago_s: float | None = None
    took_s: float | None = None
    failures: int = 0
    error: str | None = None
    postponed: str | None = None


class Explanation(NamedTuple):
    """The decision of a member's last cycle, and what it rested on. The names of the fields are published.

    A field that the member does not report has its default. Patroni reports little more than its role and state.
    """

    name: str = ""
    scope: str = ""
    role: str = ""
    state: str = ""
    rule: str | None = None
    """The id of the rule that applied in the last cycle; None before the first."""
    sentence: str = ""
    """What that rule does, in words."""
    reason: str = ""
    facts: tuple[str, ...] = ()
    """The conditions that made the rule apply."""
    passed_over: tuple[SkippedRule, ...] = ()
    since_s: float | None = None
    """For how long that rule has applied."""
    cycle_age_s: float | None = None
    looked_age_s: float | None = None
    """The seconds since the agent last probed its server."""
    next_look_s: float | None = None
    """The seconds until its next cycle."""
    job: JobProgress | None = None
    """The job that is running, or one that has just ended."""
    lease_left_s: float | None = None
    failsafe: bool | None = None
    leader: str | None = None
    former_leader: str | None = None
    leaderless_s: float | None = None
    dcs_problem: str = ""
    """Why the agent cannot read the DCS."""
    server: str = ""
    """The server's `Phase`."""
    data: DataVerdict = DataVerdict()
    problem: str = ""
    last_failure: str = ""
    withheld: str = ""
    """Why something that cannot be undone, such as a rewind, is held back."""
    timeline: int | None = None
    pause: bool | None = None
    overrides: tuple[str, ...] = ()
    """The cluster's parameters that the member's own file overrides."""
    problems: tuple[str, ...] = ()
    recent_events: tuple[Event, ...] = ()
    tasks: tuple[TaskReport, ...] = ()
    answered: bool = True
    """False if the member has sent no JSON object. This field is not published."""

    @property
    def running_job(self) -> JobProgress | None:
        return None if self.job is None or self.job.ended else self.job

    @property
    def failed_job(self) -> JobProgress | None:
        return self.job if self.job is not None and self.job.ended and not self.job.ok else None


NO_EXPLANATION = Explanation(answered=False)
