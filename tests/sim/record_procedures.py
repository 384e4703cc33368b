"""What the simulated operator ran, what each run said, and what the world was like before and after it. Values only."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from pgctl.model.server.server_state import Phase


class MemberSight(NamedTuple):
    """The true state of one member. The defaults are those of a sound standby without tags."""

    phase: Phase = Phase.STANDBY
    receives: bool = True
    """WAL comes through its connection to another server."""
    should_stream: bool = True
    """It is neither delayed, nor does it follow the archive."""
    is_plain: bool = True
    """It should stream from the leader, and no tag keeps it from being synchronous or promoted."""
    is_synchronous: bool = False
    is_drained: bool = False
    runs_patroni: bool = False
    is_well: bool = True
    """Its host and its agent run, reach the DCS, and have no fault."""
    starts: int = 1
    clones: int = 0
    changes: frozenset[str] = frozenset()
    """A restart would try these."""
    pending: frozenset[str] = frozenset()
    """Its agent reports that these wait for a restart, as `name=value`."""
    has_old_binaries: bool = False
    is_unaware: bool = False
    """It has yet to notice a changed parameter."""
    is_restored: bool = False
    """Its data are those of a recovery target."""


class Sight(NamedTuple):
    """The true state of one cluster."""

    leader: str | None
    members: Mapping[str, MemberSight]
    serves: bool = True
    """Clients commit on the leader. In a standby cluster the leader receives WAL."""
    is_sound: bool = True
    """All members are well and idle, and do what their tags say. Drains do not count."""
    is_paused: bool = False
    is_synchronous: bool = False
    is_strict: bool = False
    is_standby_cluster: bool = False
    has_unusable_value: bool = False
    remote_accepts_writes: bool = False
    """The leader reaches a remote primary that does."""
    loop_wait: float = 3.0
    ttl: float = 9.0


class Cost(NamedTuple):
    """What one cluster has suffered in a stretch of time."""

    interruptions: int = 0
    """So often a primary has stopped accepting writes."""
    longest_gap: float = 0.0
    """The most seconds without a commit."""
    needless_downtime: float = 0.0
    """For so many seconds no server accepted writes, and none was being stopped, started or promoted."""
    lost_commits: int = 0
    """So many acknowledged commits have vanished from the primary's WAL."""
    destroyed_commits: int = 0
    """So many of those are on no member's disk any more."""
    disturbed: frozenset[str] = frozenset()
    """These members received WAL at the beginning, and at some moment did not."""
    leaders: frozenset[str] = frozenset()
    """These members held the leader lock and served."""


class Effect(NamedTuple):
    """One cluster at a run's last yes, or else at its start, and at its end. `announced` is from its --dry-run."""

    before: Sight
    after: Sight
    cost: Cost = Cost()
    announced: str = ""


class Request(NamedTuple):
    """A request that can change something, such as "POST /restart", as it left a run."""

    sent_at: float
    recipient: str
    what: str


@dataclass(frozen=True, slots=True)
class Ran:
    """A command has ended. Its `code` is None if it was killed. `words` lack the global options.

    `effects` has the clusters that it was about. `idle` is the longest stretch in which no agent had a job.
    """

    at: float
    began: float
    words: tuple[str, ...]
    code: int | None
    effects: Mapping[str, Effect]
    output: str = ""
    dry_run_code: int | None = None
    idle: float = 0.0
    label: str = ""
    """The `sender` of what it has brought about."""
    requests: tuple[Request, ...] = ()
    dry_run_requests: tuple[Request, ...] = ()
    consented_at: float | None = None
    announcement: str = ""
    """The operator said yes to this at that time, or --yes did."""
    trouble: str = ""
    troubled_at: float = 0.0
    """One of `callers.TROUBLES` struck then."""
    advised_by: str = ""
    """The label of the run whose last words named this command."""

    @property
    def procedure(self) -> str:
        return self.words[1]

    @property
    def restart_requests(self) -> list[tuple[float, str]]:
        """When it asked which member for a restart."""
        return [(each.sent_at, each.recipient) for each in self.requests if each.what == "POST /restart"]

    @property
    def waits(self) -> bool:
        """Whether it is meant to end only when its work is done."""
        returns_early = {"--scheduled", "--no-wait"} & {*self.words}
        return "--wait" in self.words if self.procedure in ("reinit", "pause", "resume") else not returns_early

    def __str__(self) -> str:
        trouble = f", {self.trouble} at {self.troubled_at:.3f}" if self.trouble else ""
        return f"`{' '.join(self.words)}` ({self.began:.3f} to {self.at:.3f}{trouble})"


@dataclass(frozen=True, slots=True)
class RequestAccepted:
    """An agent has answered a run's request with success, or the DCS has applied it. The run may not have heard that."""

    at: float
    sender: str
    request: Request
    arrived_at: float


@dataclass(frozen=True, slots=True)
class StoppedOnRequest:
    """A member begins to stop its server because a run has asked for something. `primary` accepts writes until then."""

    at: float
    sender: str
    member: str
    primary: str | None


@dataclass(frozen=True, slots=True)
class SwitchedOff:
    """From `began` on the host of these drained members was off. The `readable` ones would still have got readers."""

    at: float
    began: float
    members: frozenset[str]
    effects: Mapping[str, Effect]
    readable: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class AdviceFollowed:
    """The operator has run the commands that were named as the fix of a problem, which was seen at `began`."""

    at: float
    began: float
    problem: str
    advice: str
    is_gone: bool
    outputs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ChangeTried:
    """A server was started with a change for the first time, or again after a failure. `is_requested`: for a restart."""

    at: float
    member: str
    change: str
    is_leader: bool = False
    is_requested: bool = True
    works: bool = True


ProcedureEvent = Ran | RequestAccepted | StoppedOnRequest | SwitchedOff | AdviceFollowed | ChangeTried
