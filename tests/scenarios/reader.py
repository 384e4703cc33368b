"""Reads a scenario: a few lines that say a view in words, `=>` the rule, and the effects that must follow.

# why this scenario exists
host b  bootstrap  nofailover  priority 2  [unwatched]   this member and its tags; a watchdog is required and unusable
cluster  ttl 30  pause  optime 0/5000000  timeline 3  initialize 7000000000000000001|none
        timeline 3 promoted a  [claim b]         who was promoted last by `/history`; b has claimed the next timeline
        [recorded [by-hand]]                     the event history has that promotion, as a failover from a
        [nohistory]                              there is no `/history`
        remote 10.9.9.9  [slot s]  archive       a standby cluster: its remote primary, by stream or by archive
cluster  failsafe a,b  |  cluster  unreadable  [known]     whom `/failsafe` names;  no DCS, but what it held last
leader a [leased]                              the key is on this member's lease; no line: there is no leader
member a  primary  [state running]  timeline 3  lsn 0/50  [streams] [nofailover] [preferred] [clonefrom]
        [noaddress]  [refuses]                  its server refuses its agent's login; the same word on `server`
server standby  version 15  timeline 3  lsn 0/50  streaming  control "shut down"  rewind  silent 20
        signal  |  lost-data                    it has a standby.signal; it runs without its data directory
        kept                                    with a copy of the settings beside its data
        upgraded                                the data is the new major version's
        former                                  it is the former version's, which follows the new one
        restored                                the data is at a recovery target
        replayed 0/40                           and no further
        free 100                                MiB on its disk
        ends 0/50                               it is down or starting, and has WAL up to there
server empty  [restorable]                     a replica method needs no leader
server starting  [unfinished] [copied]         a new cluster whose roles are yet to be made; a copy, not consistent yet
peer c  [timeline 4]  lsn 0/50  [primary] [unreachable] [down [uninitialized]] [stale] [restarting] [nofailover] [priority 2]
        [replayed 0/50]  [restored]  [blind 40]    seconds since it last read the DCS
        [recovers]  [recovers-unseen]           its server recovers, with WAL up to `lsn`; it was not looked at yet
        [unready feed]                          that logical slot is not ready there
        [unreachable unserved]                  its host is up, and its agent does not listen
sync on|quorum  [strict]  [nodes 2]  [lag 100]  [published a,b,c  [votes 1] [old]]     the mode, and `/sync`, its leader
                                               first; old: this member has written another since
names 'ANY 1 ("b")'  [written ""]  [new]  [proven b,c]  [busy]  [started 2]       in force; seen for the first time;
                                               seconds since the server was first seen
        [altered ""]  [were-weak]               set by ALTER SYSTEM; they were seen not to enforce `/sync`
        [unwritten]  [partly]                   this agent has written no configuration yet; only its names
walsender b  lsn 0/50|unreported  [sync|quorum|potential]  [from 10.0.0.7]  [stale]
history 4  3 0/5000000                         the leader's: timeline, then (timeline, switch point) pairs
lease 20 [failsafe session 5]                  seconds left, and of the DCS's under promises; no line: not held
request  leader a  candidate b  at +60  fault  [seen 3] [allow-slot-loss]     a switchover or failover
request  leader a  exit                        by the leader's agent, which ends
request  candidate b  back                     the cluster goes back to the moment of its data
job promote  [irrevocable]  |  job promote ended ok  |  job start ended failed
job beside taken                               it ran beside the server, and has taken that over
upgrade ordered|upgrading|upgraded|done|given-up  [by b]     the plan, whose leader is this member, or b
upgrade ordered|published|following|upgraded  first b  [by a]  [fault]  [copies c,d]  [copied c]     a live one
        [timeline 2]                                the last one of the former version
        [keeper a  [follows|ended]  [returns]]      a is to keep the former version; it leads back there
        [unclaimed|claimed]  [fallback automatic|forced]     of this release's format; turned back to its leader
order restart  |  order reinit  [force] [accept-data-loss]  |  order recover [as-leader]
replaced 1 0/50  [forked 0/40]                 data that a clone has replaced, with their WAL's end; where the clone left it
slot b  [at 0/50]  [active] [xmin] [lost] [failover] [synced] [temporary]  [logical app pgoutput]  [catalog 7]  here
leader-slots feed 7  b 7  [broken feed] [copyable x] [marked x] [plain x]
                                               catalog_xmin of the leader's slots, and what else is known of them
permanent feed  [logical app pgoutput]  [for standby]     in the setting `slots`
ignore name x  plugin y                        a matcher of `ignore_slots`
status-slots  b 0/50  c 0/60                   positions in /status;  retained b c, lost-slots feed: names there
awaited-slot b                                 /status says that the consumers of the primary a wait for this slot
promise  b 12  [slots c:0/50]                  to whom, seconds left, with what positions of slots
promise  unknown 5                             an agent that began so long ago
round  agreed b,c  refused d                   what members answered to this one, which leads without the DCS
activity none  |  activity 'a backup runs'      what a stop of the primary would cut short
memory  leaderless 3  handover b  [offered 3]  failures 2  retry 5  rewind-failed 3  rebuilds 3  former a  fence armed
        fit b for 400                               the preferred leader, and for how long it could have led
        awaiting 20  gave-up 3                      for how long a race has waited; when it released the lock
        known 9                                     for how long the DCS has not known the cluster, which it knew
        keys-lost 5                                 the DCS has lost all keys; seconds that the former lease may last
        unfed 90  ready feed  copied 9  grew 0  stands 5
        away 20  crashes 2  primary-up  yielding    seconds since the server is away; past crashes; up at the last look
        refusals 8  foreign 3                       of the leader lock, in a row; a timeline that was found foreign
        unready 5                                   seconds since another member could not take over yet
        vanished 2                                  seconds since the leader lock was found gone before its lease had ended
        unfenced                                    the former leader's last key showed a primary in a pause
        successor b                                 a request named this member while the server here ran as a primary
        led 3                                       that primary has held the leader lock, when 3 was the last timeline
        added c                                     the standby that was made synchronous for a switchover
        withheld 5                                  seconds for which the gate has held back a job
        seen-primary                                this agent has seen its server as a primary
        told primary  [stopped] [earlier]           what callbacks were last told, of this run of the server or one before
=> race.85  no candidate has more WAL, and the quorum agrees: acquire the leader lock
   HoldLease; StartJob promote
"""

import importlib
import shlex
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from types import ModuleType

from pgctl.backup.rules import jobs as backup_jobs
from pgctl.backup.rules.jobs import RecoverRequest
from pgctl.ha.facts.creation import Creation
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.failover.failover_requests import DueRequest, Handover, RunAsPrimary
from pgctl.ha.failover.preferred import Preferred
from pgctl.ha.failover.serving import Serving
from pgctl.ha.irreversible import Withheld
from pgctl.ha.lease.early_loss import LeaderLease
from pgctl.ha.remembered.retries import LockRefusals, Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication.foreign_timeline import ForeignTimeline
from pgctl.ha.replication.progress import Progress
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.slots.logical_slots import CopiedSlots
from pgctl.ha.sync import next_step
from pgctl.ha.sync.candidates import AddedCandidate
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.next_step import NamesInEffect, OwnSyncWrites
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types import effects, jobs
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, Lease, MemberConfig, MemberRequest, ReinitRequest, RestartRequest, View
from pgctl.model.event_history.events import BY_AGENT_EXIT, Event, EventHistory, EventKind
from pgctl.model.features.upgrade import FORMAT, IN_PLACE, LIVE, Step, UpgradePlan
from pgctl.model.members.member import Member, MemberName, PendingParameter, Role, SettingsCopy, State, Tags
from pgctl.model.reports.partner import Contact
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import LogicalResult, ServerConfig
from pgctl.model.server.server_state import (
    UNANSWERED,
    UNKNOWN_END,
    ControlData,
    DiskSpace,
    Phase,
    Postmaster,
    PredecessorState,
    ReplacedData,
    ServerState,
    Slot,
    WalEnd,
    WalSender,
)
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Cluster, Consumers, Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal import lsns
from pgctl.model.wal.history import History, HistoryLine, TimelineClaim
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.units import Instant, Wall
from tests.scenarios import holdup_words, host_loss_words, lost_wal_words, serving_words, timeline_words

NOW, WALL, IDENTIFIER = Instant(1000.0), Wall(1_700_000_000.0), "7000000000000000001"
UPGRADED = "7000000000000000002"
MOMENT = datetime(2023, 11, 14, 12, 0, tzinfo=UTC)


class Beside(jobs.Job, name="beside", owns=jobs.Owns.NOTHING, backs_off=False):
    """Any job that leaves the server running."""


JOBS: dict[str, jobs.Job] = {
    "promote": jobs.Promote(),
    "stop": jobs.Stop(),
    "handover": jobs.Stop(handover=True),
    "start": jobs.StartStandby(),
    "start-primary": jobs.StartPrimary(),
    "clone": jobs.Clone(),
    "rewind": jobs.Rewind(),
    "rebuild": jobs.Rebuild(),
    "recover": backup_jobs.Recover(to=MOMENT),
    "recover-anew": backup_jobs.Recover(to=MOMENT, line=TimelineHistory(1)),
    "recover-beside": backup_jobs.RecoverBeside(to=MOMENT),
    "restart": jobs.Restart(),
    "restart-primary": jobs.Restart(conf=ServerConfig(standby=False)),
    "bootstrap": jobs.Bootstrap(),
    "beside": Beside(),
}


@dataclass
class Words:
    """The words of one line: flags, and values that follow their name."""

    words: list[str]
    used: set[int] = field(default_factory=set)

    def flag(self, name: str) -> bool:
        if name in self.words:
            self.used.add(self.words.index(name))
            return True
        return False

    def value(self, name: str, default: str = "") -> str:
        if name not in self.words:
            return default
        at = self.words.index(name)
        self.used |= {at, at + 1}
        return self.words[at + 1]

    def first(self) -> str:
        self.used.add(0)
        return self.words[0]

    def check(self, line: str) -> None:
        unknown = [word for at, word in enumerate(self.words) if at not in self.used]
        if unknown:
            raise ValueError(f"not understood: {' '.join(unknown)} in: {line}")

    def lsn(self, name: str = "lsn") -> Lsn | None:
        text = self.value(name)
        return lsns.parse(text) if text else None

    def number(self, name: str) -> int | None:
        text = self.value(name)
        return int(text) if text else None


@dataclass
class Draft:
    """A view in the making."""

    host: MemberConfig = MemberConfig(
        MemberName("me"), "postgres://10.0.0.9:5432/postgres", "http://10.0.0.9:8008/patroni", "4.1.0"
    )
    cluster: Cluster | None = field(
        default_factory=lambda: Cluster("test", initialize=IDENTIFIER, config={}, history=History((), True))
    )
    server: ServerState = ServerState(Phase.STANDBY, system_identifier=IDENTIFIER)
    peers: list[PeerStatus] | None = None
    upstream_history: TimelineHistory | None = None
    missing_wal: str = ""
    predecessor: PredecessorState | None = None
    activity: str | None = None
    lease: Lease = Lease()
    upstream_unanswered: bool = False
    promise: Promise | None = None
    leader_record: LeaderRecord | None = None
    round: effects.FailsafeAnswers | None = None
    job: JobState | None = None
    order: MemberRequest | None = None
    logical: LogicalResult | None = None
    hazard: str = ""
    memory: Memory = Memory()
    silent: frozenset[str] = frozenset()
    without_agent: frozenset[str] = frozenset()
    contact: Contact = Contact()


@cache
def features() -> tuple[ModuleType, ...]:
    """`words` of each folder here, which holds the scenarios of a feature.

    It has `JOBS`, `READERS` that continue the reading of a line, `word` for effects, and `verbs` for jobs.
    """
    found = sorted(Path(__file__).parent.glob("*/words.py"))
    return tuple(importlib.import_module(f"tests.scenarios.{path.parent.name}.words") for path in found)


def read(lines: list[str]) -> View:
    """The view that the lines before `=>` describe. Raises ValueError on a word that it does not know."""
    draft = Draft()
    for line in lines:
        name, *rest = shlex.split(line, comments=True) or [""]
        if name:
            words = Words(rest)
            if name in READERS or not any(name in feature.READERS for feature in features()):
                READERS[name](draft, words)
            for feature in features():
                if name in feature.READERS:
                    feature.READERS[name](draft, words)
            words.check(line)
    peers = tuple(draft.peers) if draft.peers is not None else None
    if draft.cluster is not None and draft.memory.of(Vacancy).known_members == ():
        draft.memory = draft.memory.put(draft.memory.of(Vacancy)._replace(known_members=draft.cluster.members))
    host = draft.host.with_recovery_tags(draft.server.restored_to)
    view = View(NOW, WALL, host, draft.server, draft.cluster, "" if draft.cluster else "no answer", peers)
    view = replace(
        view,
        memory=draft.memory,
        upstream_history=draft.upstream_history,
        upstream_history_read=draft.upstream_history is not None or draft.upstream_unanswered,
        missing_wal=draft.missing_wal,
        predecessor=draft.predecessor,
        activity=draft.activity,
        lease=draft.lease,
        promise=draft.promise,
        leader_record=draft.leader_record,
        failsafe_answers=draft.round,
        job=draft.job,
        member_request=draft.order,
        logical=draft.logical,
        hazard=draft.hazard,
        silent=draft.silent,
        without_agent=draft.without_agent,
        contact=draft.contact,
    )
    return view if any(line.startswith("names ") for line in lines) else with_enforcing_names(view)


def with_enforcing_names(view: View) -> View:
    """Without a line `names`, a primary waits for the standbys that `/sync` lists."""
    if view.server.phase is not Phase.PRIMARY or view.server.sync_names or not next_step.are_names_too_weak(view):
        return view
    return replace(view, server=replace(view.server, sync_names=next_step.names_for(view, view.last_read.sync)))


def tags(words: Words) -> Tags:
    return Tags(
        nofailover=words.flag("nofailover"),
        failover_priority=words.number("priority") or 1,
        clonefrom=words.flag("clonefrom"),
        replicatefrom=words.value("replicatefrom") or None,
        nostream=words.flag("nostream"),
        nosync=words.flag("nosync"),
        sync_priority=words.number("sync_priority") or 1,
        preferred_leader=words.flag("preferred"),
    )


def host(draft: Draft, words: Words) -> None:
    bootstrap = {"ttl": 30} if words.flag("bootstrap") else None
    draft.host = replace(
        draft.host,
        name=MemberName(words.first()),
        tags=tags(words),
        bootstrap=bootstrap,
        watchdog_error="/dev/watchdog does not exist" if words.flag("unwatched") else "",
    )


def cluster(draft: Draft, words: Words) -> None:
    if words.flag("unreadable"):
        last = draft.cluster if words.flag("known") else None
        draft.cluster = None
        settings = (last.settings if last else Settings(ttl=30))._replace(pause=words.flag("pause"))
        draft.memory = draft.memory._replace(settings=settings, cluster=last)
        return
    assert draft.cluster is not None
    start = words.number("primary_start_timeout")
    address = words.value("remote") or None
    slot, archive = words.value("slot") or None, "cp" if words.flag("archive") else None
    remote = StandbyCluster(address, primary_slot_name=slot, restore_command=archive) if address or archive else None
    settings = Settings(
        standby_cluster=remote,
        ttl=float(words.value("ttl", "30")),
        pause=words.flag("pause"),
        synchronous_mode=SyncMode.ON if words.flag("synchronous") else SyncMode.OFF,
        check_timeline=words.flag("check_timeline"),
        primary_race_backoff=float(words.number("primary_race_backoff") or 0),
        primary_start_timeout=300 if start is None else start,
        member_slots_ttl=float(words.value("slots_ttl", "1800")),
        failsafe_mode=bool(words.value("failsafe")),
    )
    initialize: str | None = words.value("initialize", IDENTIFIER)
    initialize = {"none": None, "empty": ""}.get(str(initialize), initialize)
    timeline = words.number("timeline") or 1
    promoted = words.value("promoted")
    lines = tuple(HistoryLine(past, Lsn(past * 0x1000000), "", leader=promoted) for past in range(1, timeline))
    standbys = words.value("sync")
    if words.flag("recorded"):
        at = "2026-01-01T00:00:00+00:00"
        failover = Event(at, EventKind.FAILOVER, promoted, "a", promoted, timeline, noticed=words.flag("by-hand"))
        draft.cluster = draft.cluster._replace(event_history=EventHistory((failover,)))
    draft.cluster = draft.cluster._replace(
        settings=settings,
        initialize=initialize,
        config=None if words.flag("noconfig") else {},
        status=Status(words.lsn("optime") or Lsn(0)),
        history=History() if words.flag("nohistory") else History(lines, True),
        timeline_claim=TimelineClaim(timeline + 1, claimer) if (claimer := words.value("claim")) else TimelineClaim(),
        sync=SyncState(standbys.split(",")[0], tuple(standbys.split(",")[1:])) if standbys else SyncState(),
        failsafe={name: "http://10.0.0.1:8008/patroni" for name in words.value("failsafe").split(",") if name} or None,
        revisions={"initialize": Revision(3), "config": Revision(4), "sync": Revision(5), "failsafe": Revision(6)},
    )


def sync(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    mode = SyncMode(words.first())
    listed = [name for name in words.value("published").split(",") if name]
    settings = draft.cluster.settings._replace(
        synchronous_mode=mode,
        synchronous_mode_strict=words.flag("strict"),
        synchronous_node_count=words.number("nodes") or 1,
        maximum_lag_on_syncnode=words.number("lag") or -1,
        primary_stop_timeout=words.number("stop") or 0,
    )
    state = SyncState(listed[0], tuple(listed[1:]), words.number("votes") or 0) if listed else SyncState()
    draft.cluster = draft.cluster._replace(settings=settings, sync=state)
    overwritten = (draft.cluster.revision("sync"),) if words.flag("old") else ()
    draft.memory = draft.memory.put(OwnSyncWrites(overwritten, was_any_applied=True))


def names(draft: Draft, words: Words) -> None:
    text = words.first()
    written = words.value("written", text)
    draft.server = replace(draft.server, sync_names=text, checkpointer_idle=not words.flag("busy"))
    draft.server = replace(draft.server, conf_write_due=words.flag("partly"))
    if "altered" in words.words:
        draft.server = replace(draft.server, altered_sync_names=words.value("altered"))
    standby = draft.server.phase is Phase.STANDBY
    proven = frozenset(name for name in words.value("proven").split(",") if name)
    new = words.flag("new")
    evidence = SyncEvidence(
        (99, 1.0, draft.server.phase.value), text, False, None if new else Lsn(1), proven, 0 if new else 2
    )
    if started := words.number("started"):
        evidence = evidence._replace(run_since=Instant(NOW - started))
    if not words.flag("unwritten"):
        draft.memory = draft.memory._replace(conf=ServerConfig(standby=standby, sync_names=written, settings={}))
    draft.memory = draft.memory.put(evidence, NamesInEffect(None if standby else text, words.flag("were-weak")))


def walsender(draft: Draft, words: Words) -> None:
    name = words.first()
    at = None if words.flag("unreported") else words.lsn()
    state = next((state for state in ("sync", "quorum", "potential") if words.flag(state)), "async")
    number = 1 if state != "async" or words.flag("stale") else 0
    sender = WalSender("replicator", name, words.value("from", "10.0.0.2"), "streaming", state, number, at, at, at)
    if words.flag("slotless"):
        sender = replace(sender, slot="")
    draft.server = replace(draft.server, senders=(*draft.server.senders, sender))


def leader(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    draft.cluster = draft.cluster._replace(
        leader=Leader(MemberName(words.first()), Revision(7), words.flag("leased")),
        revisions={**draft.cluster.revisions, "leader": Revision(7)},
    )


def member(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    name = words.first()
    roles = ("primary", "replica", "uninitialized", "demoted", "standby_leader")
    role = next((role for role in roles if words.flag(role)), "replica")
    number = len(draft.cluster.members) + 1
    address = not words.flag("noaddress")
    added = Member(
        MemberName(name),
        conn_url=f"postgres://10.0.0.{number}:5432/postgres" if address else None,
        api_url=f"http://10.0.0.{number}:8008/patroni" if address else None,
        state=words.value("state", "running"),
        role=role,
        timeline=words.number("timeline"),
        xlog_location=words.lsn(),
        replay_lsn=words.lsn("replay"),
        replication_state="streaming" if words.flag("streams") else None,
        tags=tags(words),
        problems=(UNANSWERED,) if words.flag("refuses") else (),
        settings_copy=SettingsCopy(words.number("settings") or 0, words.number("written"))
        if "settings" in words.words
        else None,
    )
    draft.cluster = draft.cluster._replace(members=(*draft.cluster.members, added))


def server(draft: Draft, words: Words) -> None:
    phase = Phase(words.first())
    at, timeline = words.lsn(), words.number("timeline") or 1
    state = words.value("control")
    foreign = words.flag("foreign")
    identifier = "7999999999999999999" if foreign else UPGRADED if words.flag("upgraded") else IDENTIFIER
    hung = words.number("silent")
    major = words.number("version") or 0
    flushed = words.lsn("flushed")
    copied = words.flag("copied")
    control = (
        ControlData(state, identifier, words.lsn("checkpoint") or Lsn(0), timeline, incomplete=copied) if state else None
    )
    senders = tuple(
        WalSender("replicator", name, None, "streaming", "async", 0, flush_lsn=flushed)
        for name in filter(None, words.value("sends").split(","))
    )
    draft.server = ServerState(
        phase,
        postmaster=Postmaster(99, 1.0),
        control=control,
        standby_signal=copied or words.flag("signal"),
        lost_data=words.flag("lost-data"),
        version=major * 10000,
        system_identifier=None if phase is Phase.EMPTY else identifier,
        timeline=timeline,
        lsn=at,
        wal_end=WalEnd(timeline, end) if (end := words.lsn("ends")) is not None else None,
        receive_lsn=at,
        replay_lsn=words.lsn("replayed") or at,
        replication_state="streaming" if words.flag("streaming") else None,
        can_rewind=words.flag("rewind"),
        replace_diverged=not words.flag("keep"),
        replace_unrewound=not words.flag("keep-unrewound"),
        kept_settings={"pause": False} if words.flag("kept") else None,
        kept_settings_at=words.number("written"),
        disk=DiskSpace(free << 20, 1 << 40, free << 20, 1 << 40) if (free := words.number("free")) else None,
        restorable=words.flag("restorable"),
        problem=UNANSWERED if words.flag("refuses") else "",
        unfinished=words.flag("unfinished"),
        senders=senders,
        replay_paused=words.flag("starved"),
        upgraded_from=IDENTIFIER if identifier == UPGRADED else UPGRADED if words.flag("former") else "",
        restored_to=MOMENT.isoformat() if words.flag("restored") else "",
        pending_restart=(PendingParameter("max_connections", "50", "150"),) if "starved" in words.words else (),
    )
    if hung is not None:
        since = Instant(NOW - hung)
        progress = draft.memory.of(Progress)._replace(ending_since=since)
        draft.memory = draft.memory.put(progress, draft.memory.of(Serving)._replace(silent_since=since))


def logical(words: Words) -> tuple[str | None, str | None]:
    """`logical DATABASE PLUGIN`, or nothing."""
    database = words.value("logical") or None
    return database, words.value(database) if database else None


def slot(draft: Draft, words: Words) -> None:
    name = words.first()
    database, plugin = logical(words)
    at = words.lsn("at")
    added = Slot(
        name,
        "logical" if database else "physical",
        words.flag("active"),
        at,
        at if database else None,
        database,
        plugin,
        has_xmin=words.flag("xmin"),
        catalog_xmin=words.number("catalog"),
        wal_status="lost" if words.flag("lost") else "reserved",
        failover=words.flag("failover"),
        synced=words.flag("synced"),
        temporary=words.flag("temporary"),
    )
    draft.server = replace(draft.server, slots=(*draft.server.slots, added))


def permanent(draft: Draft, words: Words) -> None:
    name, kind = words.first(), words.value("for")
    database, plugin = logical(words)
    document: dict[str, object] = {"type": "logical", "database": database, "plugin": plugin} if database else {}
    configure(draft, slots={**settings(draft).slots, name: document | ({"cluster_type": kind} if kind else {})})


def ignore(draft: Draft, words: Words) -> None:
    matcher = dict(zip(words.words[::2], words.words[1::2], strict=True))
    words.used |= set(range(len(words.words)))
    configure(draft, ignore_slots=(*settings(draft).ignore_slots, matcher))


def settings(draft: Draft) -> Settings:
    assert draft.cluster is not None
    return draft.cluster.settings


def configure(draft: Draft, **changes: object) -> None:
    assert draft.cluster is not None
    draft.cluster = draft.cluster._replace(settings=draft.cluster.settings._replace(**changes))


def leader_slots(draft: Draft, words: Words) -> None:
    """What the leader's slots need, by transaction number; `broken NAME`: one here that is beyond use."""
    broken, copyable = words.value("broken"), words.value("copyable")
    marked, plain = words.value("marked"), words.value("plain")
    pairs = [word for at, word in enumerate(words.words) if at not in words.used]
    words.used |= set(range(len(words.words)))
    xmins = tuple((name, int(xmin)) for name, xmin in zip(pairs[::2], pairs[1::2], strict=True))
    confirmed = {slot.name: slot.confirmed_flush_lsn for slot in draft.server.slots}
    draft.logical = LogicalResult(
        xmins,
        ((broken, confirmed[broken]),) if broken else (),
        (copyable,) if copyable else (),
        (marked,) if marked else (),
        (plain,) if plain else (),
    )


def status_slots(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    slots = {name: int(lsns.parse(at)) for name, at in zip(words.words[::2], words.words[1::2], strict=True)}
    words.used |= set(range(len(words.words)))
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(slots=slots))


def retained(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    words.used |= set(range(len(words.words)))
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(retain_slots=tuple(words.words)))


def lost_slots(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(lost_slots=(words.first(),)))


def awaited_slot(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    consumers = Consumers("a", 1, awaited=(words.first(),))
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(consumers=consumers))


def peer(draft: Draft, words: Words) -> None:
    line, reachable, down = words.value("timeline"), not words.flag("unreachable"), words.flag("down")
    state = State.STOPPED if down else State.RESTARTING if words.flag("restarting") else State.RUNNING
    recovers, unseen = words.flag("recovers"), words.flag("recovers-unseen")
    down = down or recovers or unseen
    answer = PeerStatus(
        words.first(),
        timeline=int(line) if line else None,
        reachable=reachable and not down,
        primary=words.flag("primary"),
        lsn=words.lsn() or Lsn(0),
        replayed=words.lsn("replayed"),
        up_to_date=not words.flag("stale"),
        failsafe=words.flag("failsafe"),
        state=state if reachable else "",
        role=Role.UNINITIALIZED if words.flag("uninitialized") else "",
        restored_to=MOMENT.isoformat() if words.flag("restored") else "",
        unserved=words.flag("unserved"),
        patroni=words.flag("patroni"),
        unready_slots=tuple(filter(None, words.value("unready").split(","))),
        tags=tags(words),
    )
    if blind := words.number("blind"):
        answer = replace(answer, dcs_unseen_for=blind)
    if recovers or unseen:
        answer = replace(answer, lsn=Lsn(0), wal_end=WalEnd(answer.timeline or 1, answer.lsn) if recovers else UNKNOWN_END)
    draft.peers = [*(draft.peers or []), answer]


def predecessor(draft: Draft, words: Words) -> None:
    draft.predecessor = PredecessorState(words.first())


def nopeers(draft: Draft, words: Words) -> None:
    draft.peers = []


def history(draft: Draft, words: Words) -> None:
    timeline = int(words.first())
    rest = words.words[1:]
    words.used |= set(range(len(words.words)))
    switches = tuple(Switch(int(rest[at]), lsns.parse(rest[at + 1])) for at in range(0, len(rest), 2))
    draft.upstream_history = TimelineHistory(timeline, switches)


def missing_wal(draft: Draft, words: Words) -> None:
    draft.missing_wal = words.first()


def activity(draft: Draft, words: Words) -> None:
    draft.activity = "" if words.flag("none") else words.first()


def lease(draft: Draft, words: Words) -> None:
    session = words.number("session")
    draft.lease = Lease(True, Instant(NOW + float(words.first())), failsafe=words.flag("failsafe"),
                        session=None if session is None else Instant(NOW + session))  # fmt: skip


def promise(draft: Draft, words: Words) -> None:
    name = words.first()
    words.used.add(1)
    seconds = float(words.words[1])
    positions = (pair.split(":") for pair in filter(None, words.value("slots").split(",")))
    slots = {slot: int(lsns.parse(at)) for slot, at in positions}
    address = "postgres://10.0.0.1:5432/postgres", "http://10.0.0.1:8008/patroni"
    ping = None if name == "unknown" else Ping(name, *address, slots)
    draft.promise = Promise(Instant(NOW + seconds if ping else NOW - seconds), ping)


def round_(draft: Draft, words: Words) -> None:
    agreed, refused = (tuple(filter(None, words.value(name).split(","))) for name in ("agreed", "refused"))
    draft.round = effects.FailsafeAnswers(Instant(NOW - 0.5), tuple((name, Lsn(0)) for name in agreed),
                          tuple((name, "no answer") for name in refused))  # fmt: skip


def request(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    at = words.value("at")
    when = datetime.fromtimestamp(WALL + float(at), UTC) if at else None
    fault = "not a time" if words.flag("fault") else ""
    seen = words.number("seen")
    if seen is not None:
        draft.memory = draft.memory.put(DueRequest(Revision(9), Instant(NOW - seen)))
    back = MOMENT.isoformat() if words.flag("back") else ""
    wanted = FailoverRequest(words.value("leader") or None, words.value("candidate") or None, when, fault, restored_to=back)
    wanted = wanted._replace(allow_slot_loss=words.flag("allow-slot-loss"), by=BY_AGENT_EXIT if words.flag("exit") else "")
    if expected := words.value("expects"):
        wanted = wanted._replace(expected_leader="" if expected == "none" else expected)
    draft.cluster = draft.cluster._replace(
        failover_request=wanted, revisions={**draft.cluster.revisions, "failover": Revision(9)}
    )


def job(draft: Draft, words: Words) -> None:
    name = words.first()
    ended, ok, failed = words.flag("ended"), words.flag("ok"), words.flag("failed")
    known = JOBS | {word: each for feature in features() for word, each in feature.JOBS.items()}
    draft.job = JobState(
        known[name],
        Instant(NOW - 1),
        ended,
        ok,
        "it broke" if failed else "",
        words.flag("irrevocable"),
        not_begun=words.flag("unreached"),
        taken=jobs.Owns.SERVER if words.flag("taken") else None,
    )


def order(draft: Draft, words: Words) -> None:
    kind = words.first()
    force = words.flag("force")
    reinit = ReinitRequest(1, force, loss_accepted=words.flag("accept-data-loss"))
    recover = RecoverRequest(1, MOMENT, as_leader=words.flag("as-leader"))
    draft.order = {"restart": RestartRequest(1), "reinit": reinit, "recover": recover}[kind]


def replaced(draft: Draft, words: Words) -> None:
    end = WalEnd(int(words.first()), words.lsn(words.first()))
    switches = (Switch(end.timeline, fork),) if (fork := words.lsn("forked")) else ()
    history = TimelineHistory(draft.server.timeline, switches)
    draft.server = replace(draft.server, replaced_data=ReplacedData("/data.replaced", end), history=history)


def upgrade(draft: Draft, words: Words) -> None:
    assert draft.cluster is not None
    step = Step(words.first().replace("-", " "))
    leader, new = words.value("by") or draft.host.name, "" if step in (Step.ORDERED, Step.PUBLISHED) else UPGRADED
    fault, first = "it broke" if step is Step.GIVEN_UP or words.flag("fault") else "", words.value("first")
    plan = UpgradePlan(
        17, LIVE if first else IN_PLACE, step, leader, old=IDENTIFIER, new=new, fault=fault, new_primary=first
    )
    copies, copied = (tuple(filter(None, words.value(name).split(","))) for name in ("copies", "copied"))
    plan = plan._replace(copies=copies, copied=copied, timeline=words.number("timeline") or 0)
    claimed = words.flag("claimed")
    if claimed or words.flag("unclaimed"):
        plan = plan._replace(format=FORMAT, former=15)
    if keeper := words.value("keeper"):
        how = Step.FOLLOWING if words.flag("follows") else Step.GIVEN_UP if words.flag("ended") else ""
        plan = plan._replace(former=15, rollback_member=keeper, rollback_step=how)
        plan = plan.reversed(step) if words.flag("returns") else plan
    plan = plan.fallen_back(kind, "it was lost") if (kind := words.value("fallback")) else plan
    draft.cluster = draft.cluster._replace(
        upgrade=plan._replace(claimed=claimed),
        revisions={**draft.cluster.revisions, "upgrade": Revision(8)},
    )


def memory(draft: Draft, words: Words) -> None:
    def ago(name: str) -> Instant | None:
        return None if (seconds := words.number(name)) is None else Instant(NOW - seconds)

    def ahead(name: str) -> Instant | None:
        return None if (seconds := words.number(name)) is None else Instant(NOW + seconds)

    retry_at, rewind_failed, claimed = ahead("retry"), words.number("rewind-failed") or 0, ago("claimed")
    told_of = None if words.flag("stopped") else (7, 1.0) if words.flag("earlier") else (99, 1.0)
    draft.memory = draft.memory._replace(fence_armed={"armed": True, "open": False, "": None}[words.value("fence")]).put(
        Vacancy(
            ago("leaderless"),
            words.value("former") or None,
            (),
            ahead("keys-lost"),
            ago("awaiting"),
            ago("unready"),
            ago("fetching"),
            was_paused_primary=words.flag("unfenced"),
            seen_running_at=ago("seen-running"),
        ),
        Downtime(
            primary_up=words.flag("primary-up"),
            since=ago("away"),
            crashes=tuple(Instant(NOW - 60 + at) for at in range(words.number("crashes") or 0)),
            giving_way=words.flag("yielding"),
            gave_up_at=ago("gave-up"),
        ),
        Retries(
            start_failures=words.number("failures") or 0,
            last_failure="it broke" if words.flag("failed") or retry_at else "",
            retry_at=retry_at or Instant(0),
            rewind_failures=int(rewind_failed),
            rewind_failed_at=NOW if rewind_failed else Instant(0),
            rebuilds=words.number("rebuilds") or 0,
        ),
        draft.memory.of(Progress)._replace(
            seen_primary=words.flag("seen-primary") or "primary-up" in words.words,
            wal_grew_at=ago("grew"),
            stalled_since=ago("stands"),
            remote_lost_since=ago("unfed"),
        ),
        LockRefusals(words.number("refusals") or 0, "it cannot be taken yet"),
        ForeignTimeline(words.number("foreign")),
        Handover(words.value("handover") or None, ago("offered")),
        RunAsPrimary(words.value("successor") or None, words.number("led")),
        CopiedSlots(tuple(filter(None, words.value("ready").split(","))), ahead("copied") or Instant(0)),
        Creation(ago("known"), words.flag("bootstrapping"), None if claimed is None else (3, claimed)),
        Preferred(words.value("fit") or None, ago("for")),
        ReleaseRequest(ago("leaving")),
        Withheld(ago("withheld")),
        LeaderLease(vanished_at=ago("vanished")),
        AddedCandidate(words.value("added") or None),
        Notified(words.value("told"), told_of) if "told" in words.words else Notified(),
    )


READERS = {
    "host": host,
    "cluster": cluster,
    "leader": leader,
    "sync": sync,
    "names": names,
    "walsender": walsender,
    "member": member,
    "server": server,
    "slot": slot,
    "permanent": permanent,
    "ignore": ignore,
    "status-slots": status_slots,
    "leader-slots": leader_slots,
    "retained": retained,
    "lost-slots": lost_slots,
    "awaited-slot": awaited_slot,
    "peer": peer,
    "nopeers": nopeers,
    "predecessor": predecessor,
    "history": history,
    "missing-wal": missing_wal,
    "activity": activity,
    "lease": lease,
    "promise": promise,
    "round": round_,
    "request": request,
    "job": job,
    "order": order,
    "replaced": replaced,
    "upgrade": upgrade,
    "memory": memory,
    **timeline_words.READERS,
    **holdup_words.READERS,
    **lost_wal_words.READERS,
    **serving_words.READERS,
    **host_loss_words.READERS,
}
