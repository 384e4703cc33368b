"""What a member answers to a status request: the agent compares candidates by it, the command line shows it."""

from dataclasses import dataclass
from enum import Enum, auto

from pgctl.model.members.member import State, Tags
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.server.server_state import WalEnd, WalSender
from pgctl.model.stored import sync
from pgctl.model.wal import lsns
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn


class AccessProblem(Enum):
    """Why a running agent and its caller do not accept each other."""

    PASSWORD = auto()
    NOT_ALLOWED = auto()  # by the agent's allowlist
    CLIENT_CERTIFICATE = auto()  # the agent wants one that its CA has signed
    AGENT_CERTIFICATE = auto()  # the caller cannot verify it
    EXPIRED_CERTIFICATE = auto()  # of either side


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """One member's answer; positions in bytes.

    A field that may be None is unknown then: the member has not reported it. Each reader decides what that means for its
    purpose.
    """

    name: str
    reachable: bool
    """It answered with positions. A member whose server is down answers without them, and has `answered`."""
    role: str = ""
    state: str = ""
    primary: bool = False
    """The member reports a running primary."""
    lsn: Lsn | None = None
    """The position that the leader race compares; None if it has not reported one."""
    received: Lsn | None = None
    replayed: Lsn | None = None
    replay_hangs: bool | None = None
    """Its replay stands still for no known reason, so a promotion would not end. Patroni does not say."""
    replay_held: bool = False
    """Its replay is paused or delayed on purpose, which only a promotion would end."""
    checkpointer_busy: bool | None = None
    """Its restartpoint would keep commits from waiting for a standby after a promotion. Patroni does not say."""
    timeline: int | None = None
    wal_end: WalEnd | None = None
    """The end of the WAL on disk, for a server that is in recovery or about to start it."""
    tags: Tags = Tags()
    watchdog_failed: bool | None = None
    withdrawn: str | None = None
    """Why it keeps itself out of elections, as the end of a sentence. It then also reports the tag nofailover."""
    unready_slots: tuple[str, ...] | None = None
    """Logical slots whose consumers could not continue if it were promoted now. Patroni does not say."""
    hazard: str | None = None
    """The `hazards.Hazard` why it would be a bad primary with all WAL. Patroni does not say."""
    probe_failure: str = ""
    """The `serving.Cause` why its server runs and does not serve."""
    dcs_unseen_for: float = 0.0
    """It has not read the DCS for at least so many seconds, by its own clock. This is a lower bound, so 0 proves nothing."""
    senders: tuple[WalSender, ...] | None = None
    """The standbys that are connected to it; None if that is not known."""
    holdups: tuple[str, ...] | None = None
    """Its clients that would hold up a switchover, in words."""
    up_to_date: bool = True
    """False: its positions are from a cycle in which there was a leader, so it may have received more WAL since."""
    final: bool = False
    """`lsn` is the end of all WAL that it has, and was read when there was no leader any more."""
    detached: bool | None = None
    """It has no upstream, so it confirms no commit. None: it does not say, as Patroni and earlier releases."""
    next_record_end: Lsn | None = None
    """See `ServerState.next_record_end`."""
    last_promotion: History = History()
    """The last line of `/history` that it has kept beside its data."""
    unbound: bool | None = None
    """It knows for certain that no promise to a leader in failsafe mode binds it."""
    may_lead_in: float | None = None
    """Seconds until the promises have ended that it may have made before its host booted."""
    failsafe: bool | None = None
    """It is the leader in failsafe mode, or has promised such a leader not to take over."""
    knows_failsafe_handover: bool = False
    """Its agent can take part in a switchover from a leader in failsafe mode. Patroni and earlier releases cannot."""
    live: bool = True
    """Its positions were queried for this answer, as Patroni's always are."""
    patroni: bool = False
    """The member runs Patroni."""
    identifier: str = ""
    """The system identifier of its data; empty where it does not say."""
    restored_to: str = ""
    """The recovery target at which its data stands, open for reading."""
    version: int = 0
    """The server's version, as server_version_num."""
    software: str = ""
    """The agent's program and its version, as the member says; empty where it does not."""
    date: str = ""
    """The time of the answer by the member's clock, as an HTTP date."""
    problem: str = ""
    """Why it is not reachable."""
    refused: bool = False
    """The member is running, but rejects our certificate or password."""
    access_problem: AccessProblem | None = None
    unserved: bool = False
    """Its host is up, and no agent listens there."""
    other_agent: bool = False
    """The agent of another member or cluster has its address."""
    report: MemberReport = NO_REPORT
    """All that it has said. The fields above are derived from it, or from its key in the DCS."""

    @property
    def answered(self) -> bool:
        """Whether its agent has answered with a report, even if its server is down."""
        return self.report != NO_REPORT

    @property
    def has_probed(self) -> bool:
        """Whether `state` is an observation. Before its first cycle an agent reports a stopped server, whatever runs."""
        is_before_first_cycle = self.report.rule is None and self.report.looked_age_s is not None
        return bool(self.state) and not (is_before_first_cycle and self.state == State.STOPPED)

    def senders_to(self, name: str) -> tuple[WalSender, ...]:
        return tuple(sender for sender in self.senders or () if sync.is_shown_as(name, sender.application_name))

    def lacks(self, position: int) -> int:
        """Bytes up to that flushed position that it does not have; 0 if no complete record is among them."""
        return 0 if position < (self.next_record_end or 0) else lsns.lag(position, self.position)

    @property
    def why_unreachable(self) -> str:
        """Follows its name in a sentence."""
        if self.state:
            return f"reports no WAL position (state: {self.state})"
        return f"is unreachable ({self.problem})" if self.problem else "is unreachable"

    @property
    def outdated(self) -> bool:
        """Whether it has reported a position that is only a lower bound."""
        return self.reachable and not self.up_to_date

    @property
    def position(self) -> Lsn:
        """How far its WAL is known to go, whether its server runs or not. A lower bound: 0 proves nothing."""
        return (self.lsn or Lsn(0)) if self.reachable or self.wal_end is None else self.wal_end.lsn
