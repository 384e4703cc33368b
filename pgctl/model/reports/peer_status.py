"""Defines a member's answer to a status request. An agent compares candidates by it, and the command line shows it.

Several fields concern failsafe mode, in which a leader that cannot reach the DCS stays the primary. For that, every other
member *promises* the leader not to take over for a limited time.
"""

from dataclasses import dataclass
from enum import Enum, auto

from pgctl.model.members.member import State, Tags
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd, WalSender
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
    """One member's answer to a status request, or the reason why there is none. WAL positions are in bytes.

    A field is None if the member has not reported it, as Patroni does not for many. The code that uses a field
    decides what an unknown value means for its purpose.
    """

    name: str
    reachable: bool
    """The member has answered with WAL positions. If its server is down, this is false and `answered` is true."""
    role: str = ""
    state: str = ""
    primary: bool = False
    """The member reports a running primary."""
    lsn: Lsn | None = None
    """The position that an election compares: the highest of the written, the received and the replayed one."""
    received: Lsn | None = None
    replayed: Lsn | None = None
    replay_hangs: bool | None = None
    """The member's replay stands still for no known reason, so a promotion would not finish."""
    replay_held: bool = False
    """The member's replay is paused or delayed on purpose. Only a promotion would end that."""
    checkpointer_busy: bool | None = None
    """The member is making a restartpoint. After a promotion, commits would not become synchronous until that ends."""
    timeline: int | None = None
    wal_end: WalEnd | None = None
    """The end of the WAL on disk, for a server that is in recovery or about to start it."""
    tags: Tags = Tags()
    watchdog_failed: bool | None = None
    withdrawn: str | None = None
    """Why the member keeps itself out of elections, as the end of a sentence. It then also reports the tag nofailover."""
    unready_slots: tuple[str, ...] | None = None
    """The slots whose consumers could not continue if the member were promoted now."""
    hazard: str | None = None
    """A `hazards.Hazard` that says why the member would be a bad primary even if it had all WAL."""
    probe_failure: str = ""
    """A `serving.Cause` that says why the member's server runs and does not serve clients."""
    dcs_unseen_for: float = 0.0
    """The seconds since the member last read the DCS, by its own clock. It is a lower bound, so 0 proves nothing."""
    senders: tuple[WalSender, ...] | None = None
    """The WAL senders of the standbys that are connected to the member."""
    holdups: tuple[str, ...] | None = None
    """Descriptions of the member's clients that would delay a switchover."""
    up_to_date: bool = True
    """If False, the positions are from a cycle in which there was a leader, so the member may have received more WAL since.
    """
    final: bool = False
    """`lsn` is the end of all WAL that the member has, and was read when there was no leader any more."""
    detached: bool | None = None
    """The member's server has no upstream, so it confirms no synchronous commit."""
    next_record_end: Lsn | None = None
    """Where the incomplete record at the end of the member's WAL would end. The missing WAL before that holds no commit."""
    data_unverified: bool | None = None
    """The member's agent has not yet seen its server work, so the data may be from a snapshot, or lack the last writes."""
    last_promotion: History = History()
    """The last entry of the DCS's `/history`, as the member has recorded it in its data directory."""
    may_lead_in: float | None = None
    """After a reboot, a member cannot tell whether it had made a promise. In this many seconds, any would have expired."""
    failsafe: bool | None = None
    """The member is the leader in failsafe mode, or has promised such a leader not to take over."""
    knows_failsafe_handover: bool = False
    """The agent can take part in a switchover from a leader in failsafe mode. Patroni cannot."""
    live: bool = True
    """The positions were queried from the server for this very answer, as Patroni's always are."""
    patroni: bool = False
    """The member runs Patroni."""
    identifier: str = ""
    """The system identifier of the member's data. It is empty if it was not reported."""
    restored_to: str = ""
    """The recovery target at which the member's server has stopped, open for reading. It is empty in any other state."""
    version: int = 0
    """The server's version, as server_version_num."""
    software: str = ""
    """The name and version of the agent's program. It is empty if it was not reported."""
    date: str = ""
    """The time of the answer by the member's clock, as an HTTP date."""
    problem: str = ""
    """Why the member is not `reachable`."""
    refused: bool = False
    """The member is running, but rejects our certificate or password."""
    access_problem: AccessProblem | None = None
    unserved: bool = False
    """The member's host is up, but refuses the connection, so no agent listens there."""
    is_cut_short: bool = False
    """The caller has not awaited the answer, because of --timeout or because it had enough. So the silence says nothing."""
    other_agent: bool = False
    """The agent of another member or cluster has this member's address."""
    report: MemberReport = NO_REPORT
    """The member's whole report. The fields above are derived from it, or from the member's key in the DCS."""

    @property
    def answered(self) -> bool:
        """Whether the member's agent has answered with a report, even if its server is down."""
        return self.report != NO_REPORT

    @property
    def is_host_up(self) -> bool:
        """Whether anything has come back from the member's address, be it a refusal."""
        return self.answered or self.refused or self.unserved or self.other_agent or self.access_problem is not None

    @property
    def has_probed(self) -> bool:
        """Whether `state` is an observation. Before its first cycle an agent reports a stopped server, whatever runs."""
        # Only pgctl's agent reports `looked_age_s`, and it reports a `rule` from its first cycle on.
        is_before_first_cycle = self.report.rule is None and self.report.looked_age_s is not None
        return bool(self.state) and not (is_before_first_cycle and self.state == State.STOPPED)

    @property
    def has_listed_standbys(self) -> bool:
        """Whether `report.replication` is from a query. A primary that refuses its agent has old rows there, or none."""
        is_unqueried = self.primary and not self.patroni and self.senders is None
        return self.report.replication is not None and not is_unqueried

    def has_read_dcs_within(self, seconds: float) -> bool:
        """Returns whether the member is known to have read the DCS so lately."""
        return bool(self.report.dcs_last_seen) and self.dcs_unseen_for <= seconds

    def can_use_dcs(self, ttl: float) -> bool:
        """Returns whether the member has read the DCS lately, and is not known to be unable to write to it."""
        return self.has_read_dcs_within(ttl) and not self.report.dcs_unwritable

    @property
    def is_out_of_failsafe_mode(self) -> bool:
        """Whether the member has said that it is no primary, has no part in failsafe mode, and will not resume."""
        return self.has_probed and not self.primary and self.failsafe is not True and not self.report.may_resume

    def sender_to(self, name: str) -> WalSender | None:
        """Returns this member's WAL sender for the standby with that name. Of several, none is known to be that one's."""
        senders = [sender for sender in self.senders or () if sender.confirms_as(name)]
        return senders[0] if len(senders) == 1 else None

    def lacks(self, position: int) -> int:
        """Returns how many bytes of WAL the member lacks up to `position`, which another server has flushed.

        It returns 0 if `position` lies inside the member's last, incomplete record, because those bytes hold no commit.
        """
        completes_no_record = position < (self.next_record_end or 0)
        if completes_no_record:
            return 0
        return lsns.lag(position, self.position)

    @property
    def why_unreachable(self) -> str:
        """Why the member is not `reachable`, as the rest of a sentence that begins with its name."""
        if self.state:
            return f"reports no WAL position (state: {self.state})"
        return f"is unreachable ({self.problem})" if self.problem else "is unreachable"

    @property
    def outdated(self) -> bool:
        """Whether the member has reported a position that is only a lower bound."""
        return self.reachable and not self.up_to_date

    @property
    def position(self) -> Lsn:
        """The known end of the member's WAL, whether its server runs or not. It is a lower bound, so 0 proves nothing."""
        if self.reachable or self.wal_end is None:
            return self.lsn or Lsn(0)
        return self.wal_end.lsn

    @property
    def end_on_disk(self) -> WalEnd:
        """The same with its timeline, and with the WAL that a standby has yet to replay after its start."""
        return max(WalEnd(self.timeline or 0, self.position), self.wal_end or UNKNOWN_END)
