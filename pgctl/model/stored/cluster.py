"""`Cluster`: one consistent reading of the DCS, with a revision on each part. It decides nothing."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple, NewType

from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.features.backups import BackupState
from pgctl.model.features.upgrade import Step, UpgradePlan
from pgctl.model.members.member import Member, MemberName
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.drains import Drains
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState, waits_for_standby
from pgctl.model.values import json_values
from pgctl.model.wal.history import History, TimelineClaim
from pgctl.model.wal.lsns import Lsn

Revision = NewType("Revision", int)
"""The version of one key, as its DCS counts; 0 means that the key is absent."""


class Consumers(NamedTuple):
    """What the next leader must know of the change streams of the member that was the `primary` on `timeline`."""

    primary: str = ""
    timeline: int = 0
    awaited: tuple[str, ...] = ()
    """The slots of the standbys that have every change that a consumer has got through a failover slot."""
    logical: tuple[str, ...] = ()
    """The logical slots that have had a consumer, and that `slots` does not name. `physical` has the unknown other ones."""
    physical: tuple[str, ...] = ()
    claimed: int = 0
    """The highest timeline that was claimed while that primary ran. No server has become a primary on it."""
    ignored: Mapping[str, str] = MappingProxyType({})
    """For each such logical slot that `ignore_slots` matches, even a lost one, the member on which it was last used."""
    synchronized: tuple[str, ...] = ()
    """Those of `logical` that PostgreSQL synchronizes to the standbys, although no setting names them."""


class Status(NamedTuple):
    """`/status`: the leader's last position, slot positions, member slots to retain, and lost logical slots."""

    optime: Lsn = Lsn(0)
    slots: Mapping[str, int] = MappingProxyType({})
    retain_slots: tuple[str, ...] = ()
    lost_slots: tuple[str, ...] = ()
    local_commits: str = ""
    """What lowers the leader's synchronous_commit so that commits wait for no standby, in words.

    It is stored here because it must outlast the leader's key.
    """
    current_site: str | None = None
    """The site of the last leader."""
    retain_members: tuple[str, ...] = ()
    """The members that have no slot in `retain_slots`. They stay listed for as long as such a slot would."""
    failsafe_ttl: float = 0.0
    """The seconds for which the last leader asks for promises in failsafe mode. It may have missed a change of `/config`."""
    confirmed: Mapping[str, int] = MappingProxyType({})
    """What synchronous standbys had confirmed, by slot name, unless `slots` shows as much."""
    consumers: Consumers = Consumers()
    conn_url: str | None = None
    """The address of the leader's server. It outlasts the leader's key, so that a new agent can ask that server."""


class Leader(NamedTuple):
    """The holder of the leader key. `mine` says that the key is attached to this process's own lease."""

    name: MemberName
    revision: Revision
    mine: bool = False
    has_lock: bool = True
    """It is False for a leader that only its own answer shows (`overview.acting_leader`)."""


class Alarm(NamedTuple):
    """Why the DCS refuses all writes, and what to do about it."""

    problem: str
    remedy: str


class Cluster(NamedTuple):
    """Everything under the cluster's path at one instant. `settings` are those in effect (repaired, with defaults)."""

    scope: str
    leader: Leader | None = None
    members: tuple[Member, ...] = ()
    initialize: str | None = None
    """None: never initialized; empty: bootstrap in progress; digits: the system identifier."""
    settings: Settings = Settings()
    config: Mapping[str, object] | None = None
    """The stored document; None when absent or unusable."""
    status: Status = Status()
    sync: SyncState = SyncState()
    failover_request: FailoverRequest | None = None
    history: History = History()
    timeline_claim: TimelineClaim = TimelineClaim()
    failsafe: Mapping[str, str] | None = None
    """`/failsafe`: name → API URL of the members that a leader asks if it cannot reach the DCS."""
    event_history: EventHistory = EventHistory()
    upgrade: UpgradePlan = UpgradePlan()
    revisions: Mapping[str, Revision] = MappingProxyType({})
    """Key name under the cluster's path → revision; absent keys are absent."""
    substitute_settings: Mapping[str, object] = MappingProxyType({})
    """The scalar values that are in effect instead of stored settings that cannot be used."""
    alarms: tuple[Alarm, ...] = ()
    """Empty also if the DCS was not asked for them."""
    backup: BackupState = BackupState()
    pod_namespace: str = ""
    """The Kubernetes namespace, if the members are pods."""
    drains: Drains = MappingProxyType({})

    def member(self, name: str) -> Member | None:
        """Returns the member called `name`, or None."""
        return next((member for member in self.members if member.name == name), None)

    def member_of_pair(self, name: str) -> Member | None:
        """Returns that member of this cluster or of its partner. Of a partner's member only the addresses are known."""
        return next((member for member in (*self.members, *self.partner_members) if member.name == name), None)

    @property
    def partner_members(self) -> tuple[Member, ...]:
        """These are the members of the cluster at the other site, of which only names and addresses are known."""
        pair = self.settings.pair
        if pair is None:
            return ()
        return tuple(
            Member.from_addresses(pair.partner, name, address.api_url, address.conn_url)
            for name, address in pair.members.items()
        )

    @property
    def leader_name(self) -> MemberName | None:
        return self.leader.name if self.leader else None

    @property
    def leader_member(self) -> Member | None:
        """The leader's own document; None without a leader or without its key."""
        return self.member(self.leader.name) if self.leader else None

    @property
    def known_events(self) -> tuple[Event, ...]:
        """All known events. A member's key has an event before the event history does."""
        return (*self.event_history.events, *(event for member in self.members for event in member.recent_events))

    def why_tagged(self, name: str, tag: str) -> str:
        """Returns the origin of a member's tag, as text to follow its name: a drain, or else its configuration."""
        return "is drained" if self.is_drained(name) else f"has the tag {tag}"

    def site_of(self, name: str) -> str | None:
        """Returns the site in that member's key, or None if it has no site or no key."""
        member = self.member(name)
        return member.site if member is not None else None

    def events_since(self, before: "Cluster") -> list[Event]:
        """Returns the events that the earlier reading lacks. One that has only been completed since is not among them."""
        earlier = {(event.at, event.member) for event in before.known_events}
        return [event for event in self.known_events if (event.at, event.member) not in earlier]

    def is_drained(self, name: str) -> bool:
        """Returns whether a drain keeps that member out of service now. An operator drains a member to work on its host.

        An incomplete drain counts only while another member is the leader. So a leader that is being drained can take its
        lock back if its switchover fails.
        """
        drain = self.drains.get(name)
        if drain is None or self.leader_name == name:
            return False
        return drain.complete or self.leader is not None

    @property
    def synchronous(self) -> bool:
        """Whether `/sync` decides who may be promoted."""
        return self.sync.active and self.settings.synchronous

    @property
    def local_commits(self) -> str:
        """What sets synchronous_commit so low that commits wait for no standby, in words; empty if nothing is known to.

        A Patroni leader does not say, so the cluster's parameters count too.
        """
        parameters = json_values.fields(self.settings.postgresql.get("parameters"))
        is_lowered = not waits_for_standby(parameters.get("synchronous_commit", "on"))
        return self.status.local_commits or ("the server" if is_lowered else "")

    @property
    def failsafe_members(self) -> Mapping[str, str]:
        """Name → API URL of the members that a leader in failsafe mode asks; empty while that mode is off."""
        return (self.failsafe or {}) if self.settings.failsafe_mode else {}

    @property
    def known_identifier(self) -> str | None:
        """The cluster's system identifier: the value of `initialize`, if it has ten digits or more.

        An upgrade records the new identifier in its own key first, and in `initialize` later.
        """
        identifier = self.initialize or ""
        upgrade = self.upgrade
        if upgrade.step == Step.UPGRADED and identifier == upgrade.old:
            identifier = upgrade.new
        return identifier if identifier.isdigit() and len(identifier) >= 10 else None

    def backend_crash_counts(self, wall: float) -> Mapping[str, int]:
        """Returns how often a backend has crashed on each member, or nothing if no member has had a crash recently.

        A query that crashes one primary may be retried on the next, so the crashes of all members form one series. `wall` is
        the present time, in seconds since 1970.
        """
        by_member = {str(member.name): member.backend_crashes for member in self.members if member.backend_crashes.times > 0}
        series_continues = any(crashes.is_recent(wall) for crashes in by_member.values())
        return {name: crashes.times for name, crashes in sorted(by_member.items())} if series_continues else {}

    def revision(self, key: str) -> Revision:
        return self.revisions.get(key, Revision(0))
