"""A model of one PostgreSQL server: enough of it for decisions to go wrong on.

The log is a list of record ids. An id is given out once, behind one prefix; so two logs are equal up to n records when
their n-th ones are. A server's history is the list of (timeline, records where it was left). Streaming copies records
whose prefix is equal; it fails where the branches differ, as the real one does. Obeys the same contract as the real
server (tests/contract): a clean stop accepts no writes from its beginning and sends all of the log to those who stream by
its end, a crash sends nothing, promotion opens the next timeline and ends its own at the last record. What a postmaster
was told to do, it does without the agent that told it.

A standby takes the newest history file for its target timeline. A promotion names that target as the parent of the new
timeline, also if the log never got there: the history is then false, as the real server's would be.

A record is written, then flushed, then (by a standby) confirmed. Only what is flushed is sent on, and survives the loss of
the host; a crash of the processes alone loses nothing that was written. A client whose commit waits for standbys when the
server ends hears nothing: its commit is written, and was never acknowledged.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from pgctl.model.server.server_config import ServerConfig, SlotPlan, Upstream
from pgctl.model.server.server_state import (
    ControlData,
    KeptNames,
    Phase,
    Positions,
    Postmaster,
    ReplacedData,
    RestoredBackup,
    ServerState,
    Slot,
    WalEnd,
    WalSender,
)
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.model.wal.history import UPGRADED_REASON, History
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from tests.sim import logical_model, sync_names_model
from tests.sim.changes_model import Changes
from tests.sim.sync_names_model import SyncNames

RECORD = 0x100
BASE = 0x1000000000
PART = 24
"""Bytes of a record that are flushed while the rest is not: an open transaction has its WAL flushed by whole pages."""
REPLAYED_A_SECOND = 0x40000
"""Bytes of a batch job's WAL, which has little for each page that replay must read."""
UNREPLAYED = 0x100000
"""Bytes by which replay is behind for each record that waits for it: what takes long to replay is large."""


def position(count: int) -> Lsn:
    return Lsn(BASE + count * RECORD)


def server_name(upstream: Upstream) -> str:
    """Returns which simulated server that is. A member of another cluster is known by its host alone."""
    return upstream.host if upstream.remote and upstream.host != "remote" else upstream.name


class _Upgraded(tuple):
    """An item of `Server.switches` whose line in the history file names an upgrade as its reason."""


def _as_switch(item: tuple[int, int]) -> Switch:
    switch = Switch(item[0], position(item[1]))
    return switch._replace(reason=UPGRADED_REASON) if isinstance(item, _Upgraded) else switch


def _as_item(switch: Switch) -> tuple[int, int]:
    item = (switch.timeline, records(switch.lsn))
    return _Upgraded(item) if switch.reason == UPGRADED_REASON else item


def records(at: int) -> int:
    return (at - BASE) // RECORD


@dataclass
class Server:
    """One data directory and the process on it, if any. `opened` and `closed` hear when it begins and ends to take
    writes, with how that came.
    """

    name: str
    opened: Callable[["Server", str], None] = lambda server, how: None
    closed: Callable[["Server", str], None] = lambda server, how: None
    renamed: Callable[["Server"], None] = lambda server: None
    """Hears of other synchronous_standby_names in force."""
    exited: Callable[[], None] = lambda: None
    """Hears that its postmaster has exited."""
    wall: Callable[[], float] = lambda: 0.0
    """Reads its host's wall clock."""
    start_time: str = ""
    identifier: str | None = None
    wal: list[int] = field(default_factory=list)
    timeline: int = 1
    switches: list[tuple[int, int]] = field(default_factory=list)
    """(timeline, records) at which it was left."""
    history_files: Mapping[int, TimelineHistory] = field(default_factory=dict)
    """Those of later timelines: its agent wrote them, or its WAL receiver fetched them."""
    target: TimelineHistory | None = None
    """The timeline that its recovery heads for, if that was a later one."""
    promoted_from: int = 0
    """The timeline that its log was on when it was last promoted."""
    phase: Phase = Phase.EMPTY
    control: str = "shut down"
    upstream: str | None = None
    streams: bool = False
    session: int = 0
    """Of which start of the upstream; it streams as long as neither end knows better (`replication_model`)."""
    heard: float = 0.0
    """When something last came through that session."""
    starts: int = 0
    """Of servers; tells one from the next."""
    born: int = 0
    """Counts its postmasters. One of them starts its server over when one of its processes was killed."""
    promoted_in: int = -1
    """The start in which it was ordered to promote: its WAL receiver goes on to no other timeline from then on."""
    hung: bool = False
    frozen: bool = False
    """Its whole machine stands still."""
    stalled: bool = False
    """As a standby it receives and writes, and flushes nothing."""
    is_refused: bool = False
    """Every upstream refuses the connection of its WAL receiver."""
    namesake: str = ""
    """A receiver that is no member streams from it under this member's name, and confirms at once."""
    torn_at: int | None = None
    """Records after which a part of the next one is flushed. Its positions include that part until it crashes."""
    cut_at: int | None = None
    """Records after which its disk has such a part."""
    busy: bool = False
    """Only an open transaction writes."""
    kept_settings: Mapping[str, object] | None = None
    kept_names: KeptNames = KeptNames()
    leader_record: LeaderRecord | None = None
    disk_hangs: bool = False
    postmaster_hangs: bool = False
    """With either it answers its agent and its standbys, and no client commits. A new postmaster does not hang."""
    files_hang: bool = False
    is_unwritable: bool = False
    """Either hinders only the agent and the fence (`Node.touch_files`)."""
    refuses_login: bool = False
    """Its agent gets no session; clients and standbys do."""
    recovers_for: float = 0.0
    """Seconds that it replays WAL for when it starts next; 0: hardly any."""
    incomplete: bool = False
    """A copy, or rewound data, whose WAL is gone: it starts, and never becomes consistent."""
    restored: bool = False
    """A backup that an operator restored, with recovery.signal and no target."""
    replay_stands_at: int | None = None
    """Records after which it replays nothing for the present."""
    promotion_hangs: bool = False
    """Told to promote, it waits: for an archive that does not answer, say."""
    can_rewind: bool = True
    set_aside: list[list[int]] = field(default_factory=list)
    """The logs of data directories that were kept when a copy took their place."""
    replaced: "Server | None" = None
    """The data that a clone replaces, until the agent removes them or puts them back."""
    replaced_end: WalEnd | None = None
    cloning: bool = False
    """The clone that replaces them is not complete."""
    vanished: bool = False
    """Its host is lost: nobody is told of it."""
    flushed: int = 0
    """Records that are on the disk."""
    slow_disk: float = 0.0
    """Seconds from one flush to the next; 0: each record is flushed as it comes."""
    next_flush: float = 0.0
    names: SyncNames = SyncNames()
    """synchronous_standby_names in force."""
    names_text: str = ""
    written_names: str = ""
    """The same in the configuration file, which a start or a reload reads."""
    altered_names: str | None = None
    """Those of ALTER SYSTEM, which override them."""
    conf: ServerConfig | None = None
    """What its agent has written last."""
    waiting: list[tuple[int, int, float]] = field(default_factory=list)
    """Commits that nobody has acknowledged yet: (position, record, written at)."""
    checkpoint_at: int = 0
    """Records at the last checkpoint: all that pg_control tells of a server that crashed."""
    control_timeline: int = 1
    """The timeline of the last checkpoint in pg_control."""
    slots: dict[str, int] = field(default_factory=dict)
    """Slot name → records that whoever streams through it has; nothing behind that is removed."""

    changes: Changes = field(default_factory=Changes)
    apply_delay: float = 0.0
    """recovery_min_apply_delay, which is longer than a history."""
    delayed_at: int = 0
    """With a delay it has replayed only so many records, those of its clone."""
    follows_archive: bool = False
    has_streamed: bool = False
    """It has received WAL since its start."""

    warms_for: float = 0.0
    """Seconds that prewarming takes. With 0 there are no hot pages."""
    dirty: float = 0.0
    """Seconds that an immediate checkpoint, or crash recovery, would take."""
    backlog: float = 0.0
    """Seconds that it needs to replay what it has received."""
    redo: int | None = None
    """Records at its last checkpoint or restartpoint. None: those follow each other so closely that it does not matter."""
    recycled: int = 0
    """Records whose WAL it no longer has."""
    checkpointing: bool = False
    """An immediate checkpoint runs."""
    waits: bool = False
    """Its checkpointer has turned the waiting for standbys on."""

    logical: dict[str, int] = field(default_factory=dict)
    """The same of logical ones: what their consumers have."""
    failover_slots: set[str] = field(default_factory=set)
    synced_slots: set[str] = field(default_factory=set)
    awaited_slots: tuple[str, ...] = ()
    """The loaded value of synchronized_standby_slots."""
    placeholders: set[str] = field(default_factory=set)
    """Physical slots that retain nothing."""
    sent: tuple[int, int, int] = (0, 0, 0)
    """The timeline, the count and the last of the records that it has last sent to a logical consumer."""
    shutdowns: set[tuple[int, ...]] = field(default_factory=set)
    """Each `tail` of its log at which it has shut down as a primary. The checkpoint is no record of its own here."""
    published: bool = False
    """It keeps all changes for a server of another major version."""
    made_of: tuple[str | None, str] = (None, "")
    """The identifier of data that a live upgrade made, and of those that they were before."""
    yields_to: str = ""
    """The mark in its data directory."""
    apart: bool = False
    """It is that server: it follows, and is closed to clients."""
    unopened: bool = False
    """Its data were made for an upgrade, and no client has written to them: all that they hold was another server's."""
    prepared: str = ""
    """The identifier of data of the next version that are made beside these."""
    copy: "Server | None" = None
    """Data of the next version, copied beside these."""
    last_promotion: History = History()
    closed_to_clients: bool = False
    version: int = 150020
    boasts: int = 0
    """Records more that it says to have replayed (a fault of ours, for tests)."""

    @property
    def writable(self) -> bool:
        return self.phase is Phase.PRIMARY and not self.apart

    @property
    def kept_logs(self) -> list[list[int]]:
        """The logs that lie beside the data directory."""
        return [*self.set_aside, *([self.replaced.wal] if self.replaced else [])]

    @property
    def still(self) -> bool:
        return self.hung or self.frozen

    def end(self, count: int) -> Lsn:
        """The flushed position after so many complete records."""
        return Lsn(position(count) + (PART if count == self.torn_at else 0))

    @property
    def checkpointed(self) -> bool:
        """Whether pg_control carries the timeline that the server is on: after a promotion only with the next checkpoint."""
        return self.control_timeline == self.timeline

    @property
    def shut_down(self) -> bool:
        """It has written its last record, whether or not its archiver and walsenders still work."""
        return self.phase in (Phase.DOWN, Phase.STOPPING) and self.control.startswith("shut down")

    @property
    def tail(self) -> tuple[int, ...]:
        return (self.timeline, len(self.wal), *self.wal[-1:])

    @property
    def standby(self) -> bool:
        return self.phase is Phase.STANDBY

    @property
    def recovers(self) -> bool:
        """Whether standby.signal is there: until a promotion takes it away."""
        return self.control in ("in archive recovery", "shut down in recovery")

    @property
    def unreplayed(self) -> int:
        """Records that it has and has not replayed."""
        return 0 if self.replay_stands_at is None else max(0, self.flushed - self.replay_stands_at)

    @property
    def held_back(self) -> int:
        """Records that it has not replayed because of its delay. It connects to no upstream before it has."""
        return max(0, self.flushed - self.delayed_at) if self.apply_delay and self.recovers else 0

    @property
    def last_redo(self) -> int:
        return self.flushed if self.redo is None else self.redo

    @property
    def running(self) -> bool:
        return self.phase in (Phase.PRIMARY, Phase.STANDBY, Phase.STARTING, Phase.STOPPING)

    @property
    def serves(self) -> bool:
        """Whether walsenders work: the last ones to end in a clean stop."""
        return self.phase in (Phase.PRIMARY, Phase.STANDBY, Phase.STOPPING) and not self.still

    def history(self) -> TimelineHistory:
        return TimelineHistory(self.timeline, tuple(map(_as_switch, self.switches)))

    def has_parted_unseen(self, other: "Server") -> bool:
        """Whether both have been on a timeline of one number, and have different records up to its end."""
        has_until = len(other.wal) if other.timeline == self.timeline else dict(other.switches).get(self.timeline, 0)
        shared = min(len(self.wal), has_until)
        return self.wal[:shared] != other.wal[:shared]

    def files_and_end(self) -> tuple[dict[int, TimelineHistory], WalEnd]:
        """All its history files that matter, and where its log ends."""
        later = {number: history for number, history in self.history_files.items() if number > self.timeline}
        return {self.timeline: self.history(), **later}, WalEnd(self.timeline, position(len(self.wal)))

    def fetch_history(self, source: "Server") -> None:
        """A WAL receiver keeps the history of a later timeline, also of one that its server cannot follow."""
        if source.identifier == self.identifier and source.timeline > self.timeline:
            self.history_files = {**self.history_files, source.timeline: source.history()}

    def change_slots(self, plan: SlotPlan) -> None:
        """Physical ones, from the present end of the log on; none is moved past what I have, or back."""
        for name in plan.drop:
            self.slots.pop(name, None)
            logical_model.drop(self, name)
            self.placeholders.discard(name)
        self.placeholders.update(set(plan.placeholders) - self.logical.keys())
        for want in plan.create:
            self.slots.setdefault(want.name, self.last_redo)
        for name, goal in plan.advance:
            self.slots[name] = max(self.slots[name], min(self.flushed, records(goal)))

    def look(self, senders: tuple[WalSender, ...] = ()) -> ServerState:
        """What a probe finds. The marks of an upgrade are files, so it finds them in every phase."""
        state, former, copy = self._state(senders), self._former(), self._copied()
        if self.replaced is not None and not self.cloning:
            state = replace(state, replaced_data=ReplacedData("beside", self.replaced_end), history=self.history())
        begun = self.cut_at == self.flushed and not self.writable and not self.streams
        return replace(state, prepared_upgrade=self.prepared, upgraded_from=former, upgraded_copy=copy,
                       yields_to=self.yields_to, sync_bypassed=self.conf is not None and self.conf.sync_bypassed,
                       kept_settings=self.kept_settings, kept_names=self.kept_names, last_promotion=self.last_promotion,
                       next_record_end=position(self.flushed + 1) if begun else None)  # fmt: skip

    def positions(self) -> Positions | None:
        """What a query for the WAL positions returns; None if the agent gets no answer."""
        if self.phase not in (Phase.PRIMARY, Phase.STANDBY) or self.still or self.refuses_login:
            return None
        state = self._state(())
        return Positions(
            state.phase, state.postmaster.start_time, state.lsn, state.receive_lsn, state.replay_lsn, timeline=state.timeline
        )

    def _state(self, senders: tuple[WalSender, ...]) -> ServerState:
        if (self.hung and self.running) or self.phase in (Phase.STARTING, Phase.STOPPING):
            return ServerState(
                Phase.HUNG if self.hung else self.phase,
                postmaster=Postmaster(1, self.born),
                control=self._pg_control(),
                version=self.version,
                system_identifier=self.identifier,
                standby_signal=self.recovers,
                can_rewind=self.can_rewind,
                wal_end=self._wal_end() if self.phase is Phase.STARTING and not self.hung else None,
            )
        if self.phase is Phase.DOWN:
            return ServerState(self.phase, control=self._pg_control(), version=self.version, can_rewind=self.can_rewind,
                               wal_end=self._wal_end(), to_recover=RestoredBackup() if self.restored else None,
                               system_identifier=self.identifier, standby_signal=self.recovers)  # fmt: skip
        at, up, standby = position(self.flushed), self.phase in (Phase.PRIMARY, Phase.STANDBY), self.standby
        reached = self.end(len(self.wal) if standby and self.stalled else self.flushed)  # a standby tells what is written
        to_replay = self.unreplayed * UNREPLAYED + int(self.backlog * REPLAYED_A_SECOND)
        to_replay += self.held_back * RECORD
        replayed = Lsn(at + self.boasts * RECORD - to_replay)
        # After a start it shows only what it has replayed, until that is all of its WAL and it asks an upstream for more.
        has_asked = self.has_streamed or (self.upstream is not None and not to_replay)
        if standby and not has_asked:
            reached = min(reached, replayed)
        from_archive = "in archive recovery" if standby and self.follows_archive else None
        return ServerState(
            self.phase,
            postmaster=Postmaster(1, self.born, self.start_time) if self.running else None,
            version=self.version + self.changes.running,
            pending_restart=self.changes.pending(standby=standby) if up else (),
            failed_start=self.changes.failure(),
            apply_delay=self.apply_delay if standby else 0.0,
            delayed_by=self.apply_delay if standby and self.held_back else 0.0,
            system_identifier=self.identifier,
            timeline=self.timeline if up else None,
            checkpoint_timeline=self.control_timeline if up else None,
            redo_lsn=position(self.last_redo) if up else None,
            lsn=reached if up else None,
            receive_lsn=reached if standby and has_asked else None,
            wal_end=self._wal_end() if standby and not has_asked and to_replay else None,
            awaits_wal=standby and not has_asked and not to_replay,
            detached=standby and self.upstream is None and not self.streams,
            replay_lsn=replayed if standby else None,
            replication_state="streaming" if self.streams and standby else from_archive,
            senders=senders,
            sync_names=self.names_text if up else "",
            commits_wait=bool(self.waiting and self.waits),
            checkpointer_idle=not self.checkpointing,
            slots=tuple(
                Slot(name, "physical", name in {one.application_name for one in senders}, self.end(at))
                for name, at in sorted(self.slots.items())
            )
            + logical_model.shown(self, position),
            awaited_slots=self.awaited_slots if up else (),
            can_rewind=self.can_rewind,
            standby_signal=standby,
        )

    def _wal_end(self) -> WalEnd | None:
        return None if self.incomplete else WalEnd(self.timeline, position(self.flushed))

    def _copied(self) -> str:
        return (self.copy.identifier or "") if self.copy is not None else ""

    def _former(self) -> str:
        made, former = self.made_of
        return former if made == self.identifier else ""

    def _pg_control(self) -> ControlData:
        """What pg_controldata tells, whatever the server does. A shutdown checkpoint begins before the log ends."""
        known = self.flushed if self.control.startswith("shut down") else self.checkpoint_at
        at, line = position(known), self.timeline if self.recovers else self.control_timeline
        checkpoint = Lsn(at - 1) if self.control == "shut down" else at
        return ControlData(self.control, self.identifier or "", checkpoint, line, minimum_recovery_lsn=at,
                           minimum_recovery_timeline=self.timeline, incomplete=self.incomplete)  # fmt: skip

    # --- verbs: each leaves the server in one phase ---

    def start(self, *, standby: bool) -> None:
        """A postmaster that is not up yet; `come_up` follows."""
        self.phase = Phase.STARTING
        self.control = "in archive recovery" if standby else "in production"
        self.target = self.history_files[max(self.history_files)] if standby and self.history_files else None
        self.streams = self.has_streamed = self.hung = self.postmaster_hangs = self.restored = False
        self.torn_at, self.busy = None, False
        self.starts += 1
        self.born += 1
        self.start_time = datetime.fromtimestamp(self.wall() + self.born / 1e6, UTC).isoformat(" ")  # no two are equal
        self.checkpointing = False
        self.reload()

    def come_up(self) -> None:
        if self.phase is Phase.STARTING and not self.incomplete:
            self.recovers_for = 0.0
            standby = self.control == "in archive recovery"
            self.phase = Phase.STANDBY if standby else Phase.PRIMARY
            if not standby:
                self.checkpoint()
            if self.writable:
                self.opened(self, "started")

    def initdb(self, identifier: str) -> None:
        self.identifier, self.wal, self.timeline, self.switches = identifier, [], 1, []
        self.flushed, self.control_timeline = 0, 1
        self.start(standby=False)
        self.phase = Phase.PRIMARY
        self.opened(self, "made")

    def begin_stop(self, how: str = "stopped") -> None:
        """SIGINT: no transaction is committed any more; walsenders go on until `end_stop`."""
        if self.phase in (Phase.PRIMARY, Phase.STANDBY):
            self._close(how)
            self.control = "shutting down" if self.phase is Phase.PRIMARY else "in archive recovery"
            self.phase = Phase.STOPPING
        elif self.phase is Phase.STARTING:
            self.phase = Phase.DOWN
            self.exited()

    def finish(self) -> None:
        """The last checkpoint of a clean stop: from here on it is one, whatever comes."""
        if self.phase is Phase.STOPPING and not self.control.startswith("shut down"):
            self.control = {"shutting down": "shut down"}.get(self.control, "shut down in recovery")
            self.flushed = len(self.wal)
            if self.control == "shut down":
                self.shutdowns.add(self.tail)
            self.checkpoint()

    def end_stop(self) -> None:
        if self.phase is Phase.STOPPING:
            self.finish()
            self.phase, self.streams, self.hung = Phase.DOWN, False, False
            self.exited()

    def checkpoint(self) -> None:
        self.control_timeline, self.checkpoint_at = self.timeline, len(self.wal)
        self.recycle()

    def recycle(self) -> None:
        """Ends a checkpoint. Only a batch job writes more WAL than wal_keep_size retains."""
        if self.redo is not None:
            self.recycled = min((self.flushed, *self.slots.values()))
        self.redo = None
        self.dirty = 0.0

    def crash(self, how: str = "crashed") -> None:
        if self.running:
            self._close(how)
            self.flushed = len(self.wal)
            self.phase, self.streams, self.hung = Phase.DOWN, False, False
            self.exited()

    def start_over(self, how: str) -> None:
        """One of its processes was killed: the postmaster ends the others, and starts its server again as what it was."""
        if self.phase in (Phase.PRIMARY, Phase.STANDBY):
            self._close(how)
            self.phase, self.streams, self.flushed = Phase.STARTING, False, len(self.wal)
            self.torn_at, self.busy = None, False
            self.starts += 1
            self.checkpointing = False
            self.apply_names()

    def vanish(self) -> None:
        """With its host: whoever streamed believes in the session still."""
        streamed = self.streams
        self.crash("lost")
        self.vanished, self.streams = True, streamed

    def appear(self) -> None:
        """The host is there again, and knows of no session."""
        if self.vanished:
            self.vanished, self.streams = False, False

    def lose_tail(self) -> None:
        """What a lost host takes with it: all that was not flushed. Before `crash`."""
        del self.wal[self.flushed :]

    def promote(self, timeline: int = 0, how: str = "promoted") -> None:
        self.flushed, self.replay_stands_at, self.torn_at, self.cut_at = len(self.wal), None, None, None
        parent = self.target if self.target is not None and self.target.timeline > self.timeline else self.history()
        self.switches = [*map(_as_item, parent.switches), (parent.timeline, len(self.wal))]
        self.promoted_from, self.timeline = self.timeline, max(parent.timeline + 1, timeline)
        self.phase, self.control, self.streams = Phase.PRIMARY, "in production", False
        self.opened(self, how)

    def restore(self, timeline: int, found: Iterable[int]) -> None:
        """A standby that believes its archive: it follows another cluster's timeline, which parts from its own here."""
        self.switches = [*self.switches, (self.timeline, len(self.wal))]
        self.wal.extend(found)
        self.timeline, self.flushed, self.streams = timeline, len(self.wal), False

    def upgrade(self, timeline: int) -> None:
        """pg_upgrade, on a server that was shut down: the same records, as another cluster's and on another timeline."""
        self.identifier, self.prepared, self.version = self.prepared, "", self.version + 20000
        self.switches = [*self.switches, _Upgraded((self.timeline, len(self.wal)))]
        self.timeline = self.control_timeline = max(self.timeline + 1, timeline)
        self.slots, self.logical, self.placeholders = {}, {}, set()
        self.failover_slots, self.synced_slots = set(), set()

    def part(self, identifier: str, source: "Server") -> None:
        """Data of the next version, with the records that the source has by now, for it to follow from there."""
        self.wal, self.prepared, self.apart, self.unopened = list(source.wal), identifier, True, True
        self.flushed, former = len(self.wal), self.identifier or ""
        self.upgrade(0)
        self.made_of = (self.identifier, former)
        self.control = "shut down"

    def begin_timeline(self, timeline: int) -> None:
        """A stopped server of the former version begins a timeline of its own, before it follows the new one."""
        self.switches = [*self.switches, _Upgraded((self.timeline, len(self.wal)))]
        self.timeline = self.control_timeline = timeline

    def cancel(self, record: int) -> None:
        """A client that waits for standbys no longer: its commit stands, and was never acknowledged by them."""
        self.waiting = [commit for commit in self.waiting if commit[1] != record]

    def _close(self, how: str) -> None:
        self.waiting.clear()
        if self.writable:
            self.closed(self, how)

    def copy_from(self, other: "Server") -> None:
        """A base backup."""
        self.identifier, self.wal, self.flushed = other.identifier, other.wal[: other.flushed], other.flushed
        self.version, self.last_promotion = other.version, other.last_promotion
        self.timeline, self.switches, self.history_files = other.timeline, list(other.switches), other.history_files
        self.control_timeline, self.checkpoint_at = other.control_timeline, other.flushed
        self.published = self.apart = self.unopened = self.restored = False
        self.redo, self.recycled, self.dirty = None, 0, 0.0
        self.delayed_at = self.flushed
        self.changes.limit_of_primary = other.changes.limit_of_primary
        self.cut_at, self.kept_settings, self.kept_names = None, None, other.kept_names
        self.leader_record, self.yields_to = other.leader_record, other.yields_to
        self.phase, self.control, self.slots, self.logical = Phase.DOWN, "in archive recovery", {}, {}
        self.placeholders, self.failover_slots, self.synced_slots = set(), set(), set()
        self.recovers_for, self.incomplete, self.replay_stands_at = 0.0, False, None

    def snapshot(self) -> "Server":
        """What is on its disk now."""
        found = Server(self.name)
        found.put_back(self)
        return found

    def put_back(self, snapshot: "Server") -> None:
        """The disk of a stopped server becomes that of the snapshot."""
        self.copy_from(snapshot)
        self.control, self.checkpoint_at, self.slots = snapshot.control, snapshot.checkpoint_at, dict(snapshot.slots)
        self.kept_settings = snapshot.kept_settings

    def copy_configuration(self, other: "Server") -> None:
        self.upstream, self.written_names, self.altered_names = other.upstream, other.written_names, other.altered_names
        self.conf = other.conf

    def put_back_replaced(self) -> None:
        """The data of a stopped server become what they were before the clone."""
        if self.replaced is not None:
            self.put_back(self.replaced)
            self.incomplete = self.replaced.incomplete
        self.replaced, self.cloning = None, False

    def recover(self, timeline: int) -> None:
        """The recovery of a restored backup, to the end of its own WAL; it leaves a stopped primary."""
        self.switches = [*self.switches, (self.timeline, len(self.wal))]
        self.timeline, self.control, self.restored = max(self.timeline + 1, timeline), "shut down", False
        self.checkpoint()

    def change_over(self) -> None:
        """The copy takes the place of the data."""
        assert self.copy is not None
        copy, self.copy = self.copy, None
        self.copy_from(copy)

    def empty(self) -> None:
        self.crash()
        self.restored, self.last_promotion, self.kept_settings, self.kept_names = False, History(), None, KeptNames()
        self.leader_record, self.yields_to = None, ""
        self.identifier, self.wal, self.timeline, self.switches, self.phase = None, [], 1, [], Phase.EMPTY
        self.flushed, self.written_names, self.slots, self.logical, self.prepared = 0, "", {}, {}, ""
        self.history_files, self.target, self.failover_slots, self.synced_slots = {}, None, set(), set()
        self.recovers_for, self.incomplete, self.replay_stands_at = 0.0, False, None

    def configure(self, conf: ServerConfig) -> None:
        """Writes the configuration. The upstream is read at once, the names with the next `reload` or `start`."""
        if conf.standby:
            before, self.upstream = self.upstream, server_name(conf.upstream) if conf.upstream else None
            self.streams = self.streams and before == self.upstream
        parameters = conf.postgresql.get("parameters") or {}
        own = parameters.get("synchronous_standby_names", "") if isinstance(parameters, Mapping) else ""
        self.changes.write(parameters)
        self.written_names = str(own) if conf.sync_names is None else conf.sync_names
        self.altered_names = self.altered_names if conf.sync_names is None else None
        self.conf = conf
        self.closed_to_clients = conf.closed or conf.read_only
        self.last_promotion = conf.last_promotion or self.last_promotion
        self.kept_settings = self.kept_settings if conf.settings is None else conf.settings
        self.kept_names = self.kept_names if conf.kept_names is None else conf.kept_names

    def reload(self) -> None:
        self.changes.loaded = self.changes.written
        self.awaited_slots = tuple(self.conf.confirm_slots or ()) if self.conf and self.version >= 170000 else ()
        if self.apart and not self.closed_to_clients:
            self.apart = self.unopened = False
            if self.writable:
                self.opened(self, "opened")
        names_text = self.written_names if self.altered_names is None else self.altered_names
        if self.names_text != names_text:
            self.names_text, self.names = names_text, sync_names_model.parse(names_text)
            self.renamed(self)
        self.apply_names()

    def apply_names(self) -> None:
        """Lets the checkpointer turn the waiting on or off, if it has the time."""
        if not self.checkpointing:
            self.waits = bool(self.names.names)
