"""What the simulated operator ran, what each run said, and what the world was like before and after it. Values only."""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from pgctl.model.overview.announcement import Announcement
from pgctl.model.server.server_state import Phase

NOTHING = Announcement("")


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
    hides_what_is_pending: bool = False
    """Its Patroni says only that a restart is pending."""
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
    has_lasting_fault: bool = False
    site: str | None = None


class Sight(NamedTuple):
    """The true state of one cluster."""

    leader: str | None
    """It holds the leader lock, or leads without it in failsafe mode."""
    members: Mapping[str, MemberSight]
    serves: bool = True
    """Clients commit on the leader. In a standby cluster the leader receives WAL."""
    is_sound: bool = True
    """All members are well and idle, and do what their tags say. Drains do not count."""
    is_steady: bool = True
    """Nothing is about to change by itself: it is sound, but for a lasting fault, maintenance mode or a restored member."""
    is_paused: bool = False
    is_synchronous: bool = False
    is_strict: bool = False
    is_standby_cluster: bool = False
    has_unusable_value: bool = False
    remote_accepts_writes: bool = False
    """The leader reaches a remote primary that does."""
    loop_wait: float = 3.0
    ttl: float = 9.0

    @property
    def candidates(self) -> set[str]:
        """Neither tags, a drain nor a lasting fault keep these standbys from being synchronous or promoted."""
        plain = {name: each for name, each in self.members.items() if each.is_plain and name != self.leader}
        return {name for name, each in plain.items() if not each.is_drained and not each.has_lasting_fault}


class Cost(NamedTuple):
    """What one cluster has suffered in a stretch of time."""

    interruptions: int = 0
    """So often a primary has stopped accepting writes."""
    longest_gap: float = 0.0
    """The most seconds without a commit."""
    slow_by_chance: float = 0.0
    """For so many of those a start or a promotion was drawn to be slow."""
    needless_downtime: float = 0.0
    """For so many seconds no server accepted writes, and none was being stopped, started or promoted."""
    lost_commits: int = 0
    """So many acknowledged commits have vanished from the primary's WAL."""
    destroyed_commits: int = 0
    """So many of those are on no member's disk any more."""
    disturbed: frozenset[str] = frozenset()
    """These members received WAL at the beginning, and at some moment did not."""
    diverged: frozenset[str] = frozenset()
    """These standbys have read WAL from the archive that the cluster's primary lacks."""
    leaders: frozenset[str] = frozenset()
    """These members held the leader lock and served."""


class Effect(NamedTuple):
    """One cluster at a run's last yes, or else at its start, and at its end."""

    before: Sight
    after: Sight
    cost: Cost = Cost()


class Request(NamedTuple):
    """A request that can change something, such as "POST /restart", as it left a run."""

    sent_at: float
    recipient: str
    what: str


class DryRun(NamedTuple):
    """What the --dry-run before a command has said and sent. `sights` has each cluster as it was before that."""

    code: int | None
    announcement: Announcement
    sights: Mapping[str, Sight]
    requests: tuple[Request, ...] = ()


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
    dry_run: DryRun | None = None
    idle: float = 0.0
    label: str = ""
    """The `sender` of what it has brought about."""
    requests: tuple[Request, ...] = ()
    announcement: Announcement = NOTHING
    """The operator has last said yes to this. If nobody was asked, the run's first request rested on it."""
    answered_at: float = 0.0
    """The time of that yes, if there was one."""
    trouble: str = ""
    troubled_at: float = 0.0
    """One of `callers.TROUBLES` struck then."""
    advised_by: str = ""
    """The label of the run whose last words named this command."""

    @property
    def procedure(self) -> str:
        return self.words[1]

    @property
    def named(self) -> list[str]:
        """The members that the command line is about, also by the address of their host."""
        clusters = [list(each.before.members) for each in self.effects.values()]
        if "--host" in self.words and self.procedure != "demote-cluster":
            number = int(self.words[self.words.index("--host") + 1].rpartition(".")[2])
            return [name for members in clusters for name in members[number - 1 : number]]
        words = (word for before, word in pairwise(self.words[1:]) if before != "--leader")
        return [word for word in words if any(word in members for members in clusters)]

    def scope_of(self, name: str) -> str:
        return next(scope for scope, each in self.effects.items() if name in each.before.members)

    def effect_on(self, name: str) -> Effect:
        """Returns the effect on the cluster of that member."""
        return self.effects[self.scope_of(name)]

    @property
    def restart_requests(self) -> list[tuple[float, str]]:
        """When it asked which member for a restart."""
        return [(each.sent_at, each.recipient) for each in self.requests if each.what == "POST /restart"]

    @property
    def waits(self) -> bool:
        """Whether it is meant to end only when its work is done."""
        returns_early = {"--scheduled", "--no-wait"} & {*self.words}
        return "--wait" in self.words if self.procedure in ("reinit", "pause", "resume") else not returns_early

    @property
    def may_leave_work(self) -> bool:
        """Whether something that it has requested may happen after its end."""
        return bool(self.requests) and not (self.waits and self.code in (0, 1) and not self.trouble)

    def __str__(self) -> str:
        trouble = f", {self.trouble} at {self.troubled_at:.3f}" if self.trouble else ""
        return f"`{' '.join(self.words)}` ({self.began:.3f} to {self.at:.3f}{trouble})"


@dataclass(frozen=True, slots=True)
class Aftermath:
    """A run has ended before its work had. These are its `effects` until the agents have done that work too."""

    at: float
    sender: str
    effects: Mapping[str, Effect]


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


ProcedureEvent = Ran | Aftermath | RequestAccepted | StoppedOnRequest | SwitchedOff | AdviceFollowed | ChangeTried
