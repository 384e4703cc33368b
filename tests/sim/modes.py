"""What a history is about: the settings it runs with, and the acts drawn for it. One value, `Mode`, names both.

A mode whose rules are not there yet is left out of `LIVE`: nothing plays it unless it is asked for by name.
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from pgctl.model.settings.settings_table import NEW_CLUSTER
from tests.sim.logical_model import FEED
from tests.sim.remote_model import SECTION

FAULTS = (
    "kill agent", "restart agent", "freeze agent", "stick loop",
    "crash server", "stop server", "hang server", "slow stop", "fail jobs",
    "lose host", "cut store", "cut store from all", "cut link", "lose replies", "late requests",
    "freeze fence", "late fence", "cut way", "stall heartbeat", "slow disk", "full disk", "stale reads", "elect store",
    "jump clock", "drift clock", "cut short", "end lease", "revoke lease", "kill backend", "cancel commits",
    "power cut", "slow replay", "slow steps", "foreign timeline", "odd setting", "old fence record",
    "promotion hangs", "incomplete copies", "refuse login",
)  # fmt: skip
ORDERS = ("switchover", "switchover", "failover", "pause", "restart", "reinitialize", "ttl",
          "scheduled switchover", "stray slots", "replace data", "gone member")  # fmt: skip
CALM = ("switchover", "switchover", "switchover", "pause", "restart", "ttl")
BOOTSTRAP = ("fail jobs", "fail jobs", "kill agent", "cut store", "lose replies", "freeze agent", "cut store from all")
"""Faults of the seconds in which a cluster is made."""
FREEZE, STALL, OPEN, EMPTIED = OF_SWARM = ("freeze machine", "stall disk", "open transaction", "empty store")
"""Faults that only `swarm` draws."""
SUSPECT, STALL_AT_LOCK, STALL_AT_SYNC, ISOLATE = OF_PROBES = ("suspect", "stall at lock", "stall at /sync", "isolate")
"""Faults of the mode `fast`: probes go unanswered for no reason; an agent stands still between a decision and its write."""
STALL_AT_JOB = "stall at job"
STALL_AT_RESUMPTION = "stall at resumption"
CUT_AT_LOCK, CUT_AT_SYNC, CUT_AT_FAILSAFE = CUTS_AT_WRITE = ("cut at lock", "cut at /sync", "cut at /failsafe")
"""The DCS applies the member's next write of that key. The answer is lost, and so is the DCS for the rest of the act."""
SLOW_STORE, SLOW_CHECKPOINT = OF_DELAYS = ("slow store", "slow checkpoint")
"""Faults of the swarm that delay, and break nothing."""
BATCH, BACKLOG = OF_BATCH = ("batch job", "replay backlog")
"""They make checkpoints and crash recovery, or replay, take as many seconds as the act's number says (`workload_model`)."""
DYING = "kill postmaster"
"""Its walsenders end first, and the agent's session answers one more query."""
RETRIED_QUERY = "retried query"
"""A large write that crashes whichever member is the primary, again and again, every `number` seconds that one is up."""
HOT_PAGES = "hot pages"
"""A standby needs `number` seconds to read the primary's hot pages."""
BLOCK_REST, REFUSE_STREAM = ONLY_LASTING = ("block REST port", "refuse stream")
"""A firewall drops the packets to a member's REST port; no server lets that standby stream (`lasting_faults`)."""
STOP_AGENT, REBOOT = ("stop agent", "reboot")
"""The agent gets SIGTERM. Once it has ended, it stays away, or its host is off, for as long as the act lasts."""
LOSE_WITNESS = "lose witness"
ONLY_READS = "store only reads"
"""As a full etcd: it answers reads, renews leases and deletes keys, and refuses every other write. Like the following
kinds it is drawn by no seed, but only swept (`sweep`)."""
HANG_FILES, UNWRITABLE = ("hang data directory", "unwritable data directory")
"""The agent and the fence hang on each file there, or cannot change one. The server goes on with its open files."""
ABORT_START = "abort agent's start"
"""The agent is killed. For as long as the act lasts, each new one fails right after it has taken over the fence."""
DELAY_REQUESTS = "delay requests"
"""What the member sends meanwhile to the DCS, or posts to another agent, arrives `number` seconds late."""
DELAY_REPLAY = "delay replay"
"""The standby has a recovery_min_apply_delay for as long as the act lasts, also after a reboot."""
EMPTY_AT_ONCE = "empty store at once"
"""Unlike `EMPTIED`, it does not spare a cluster that has other trouble."""
SET = "set"
"""An operator changes the settings that the act's `other` has, in JSON."""
START_BY_HAND, PROMOTE_BY_HAND, ALTER_SYSTEM = ("start by hand", "promote by hand", "alter system")
TAKE_SNAPSHOT, REVERT = ("take snapshot", "revert to snapshot")
"""`by_hand` has these five."""
SCHEDULED_RESTART = "scheduled restart"
"""Of all members, which take turns."""
DRAIN = "drain"
"""The member is drained for as long as the act lasts, whether or not the cluster can spare it."""
PENDING, PENDING_IN_FLEET = FOR_CRON = ("pgctl restart --pending --force", "pgctl restart --pending --all --force")
MINOR_UPGRADE = "pgctl upgrade"
RESTORE_ONE, RECOVER_ALL = RECOVERIES = ("pgctl recover --to TARGET --member MEMBER --only", "pgctl recover --to TARGET")
PROMOTE_CLUSTER = "pgctl promote-cluster"
COMMANDS = (
    *FOR_CRON, MINOR_UPGRADE, "pgctl restart", "pgctl restart MEMBER", "pgctl restart --pending --switchover",
    "pgctl switchover", "pgctl switchover MEMBER", "pgctl failover MEMBER", "pgctl failover --candidate MEMBER",
    "pgctl reinit MEMBER --wait", "pgctl reinit MEMBER", "pgctl drain MEMBER", "pgctl drain MEMBER --for 5s",
    "pgctl drain --host HOST", "pgctl stop", "pgctl pause", *RECOVERIES, PROMOTE_CLUSTER,
)  # fmt: skip
"""The operator types these, with further options (`drawn_options`). Some have a sequel (`procedure_plans.sequel`)."""
RECOVER, WITHDRAWAL = ("recover", "withdrawal")
"""The orders that only commands give."""
TWICE = "twice"
"""As the `other` of such an act: after `number` seconds a second run begins."""
BY_COLLEAGUE, ON_ONE_HOST, BACK_TO_PATRONI = ("by a colleague", "on one host", "back to Patroni")
"""Other ways: beside the operator's own work; binaries for one host; a drained host that boots with Patroni."""
CHANGE_SIZE, LOWER_LIMIT, SET_UNUSABLE = OF_PARAMETERS = ("change a size", "lower a limit", "set an unusable value")
INSTALL_BINARIES, REBOOT_HOST, FOLLOW_ADVICE = ("install binaries", "reboot the host", "follow advice")
OF_OPERATOR = (*COMMANDS, *OF_PARAMETERS, INSTALL_BINARIES, REBOOT_HOST, FOLLOW_ADVICE)
REQUESTS = ("switchover", "switchover", "scheduled switchover", "failover", "restart", "reinitialize")
"""Orders that the swarm also draws several at a time."""
WRITTEN_REQUEST = "written request"
"""What becomes of a switchover or failover that is written into the DCS, and that no agent has checked."""
KEPT, STRAY, GONE = "kept", "stray", "z"
"""Slots that `ignore_slots` matches, that belong to nobody, and of a member that comes and goes."""


@dataclass(frozen=True)
class Step:
    """One act of a story: at most `after` seconds after the one before, for `lasts` seconds at most, on the leader or on
    anybody.
    """

    kind: str
    lasts: float = 3.0
    after: float = 0.0
    leader: bool = True


Story = tuple[Step, ...]
"""Acts that belong together, with quiet before and after them: so that what must come about in time can be seen."""
OF_DISKS = ("snapshot", "restore backup")
"""A host returns with earlier data. Only in stories: together with another fault, the last copy of a commit may be lost."""
OF_SERVER: tuple[Story, ...] = (
    (Step("lose host", 45.0),),
    (Step("lose host", 45.0),),
    (Step("kill agent", 45.0),),
    (Step("crash server"),),
    (Step("stop server"),),
    (Step("kill backend"),),
    (Step("full disk", 45.0),),
    (Step("fail jobs", 45.0), Step("crash server", after=1.0)),
    (Step("fail jobs", 45.0), Step("crash server", after=1.0)),
    (Step("fail jobs", 12.0), Step("crash server", after=1.0)),
    (Step("hang server", 45.0),),
    (Step("switchover"), Step("crash server", after=3.0)),
    (Step("lose host", 20.0, leader=False),),
    (Step("end lease"), Step("cut store", 45.0, 3.0)),
    (Step("end lease"), Step("freeze agent", 20.0, 3.0)),
    (Step("power cut", 8.0),),
    (Step("power cut", 8.0),),
    (Step("slow replay", 45.0, leader=False), Step("lose host", 45.0, 30.0)),
    (Step("slow steps", 45.0), Step("switchover", after=5.0)),
    (Step("foreign timeline"), Step("lose host", 20.0, 5.0)),
    (Step("odd setting", 45.0), Step("restart agent", 1.0, 20.0)),
    (Step("odd setting", 45.0), Step("lose host", 20.0, 20.0)),
    (Step("old fence record"),),
    (Step("promotion hangs", 100.0, leader=False), Step("lose host", 20.0, 5.0)),
    (Step("incomplete copies", 12.0), Step("reinitialize", after=3.0, leader=False)),
    (Step("incomplete copies", 45.0), Step("lose host", 10.0, 3.0)),
    *((Step(kind, lasts, leader=leader),) for kind in OF_DISKS for lasts in (2.0, 45.0) for leader in (True, False)),
)
"""What befalls servers and hosts, a leader whose lease ends under it, and settings that cannot be taken."""
OF_PAUSE: tuple[Story, ...] = (
    (Step("pause", 45.0), Step("cut store", 50.0, 3.0), Step("failover", 0.0, 25.0, leader=False),
     Step("failover", 0.0, 1.0, leader=False)),
    (Step("pause", 20.0), Step("crash server", 3.0, 5.0)),
    (Step("pause", 20.0), Step("failover", 0.0, 5.0, leader=False)),
)  # fmt: skip
"""Whoever leads by an operator's word meanwhile, and then hears of another."""
OF_PROMISES: tuple[Story, ...] = (
    (Step("cut store", 60.0), Step("lose host", 40.0, 30.0)),
    (Step("cut store", 60.0), Step("lose host", 40.0, 30.0)),
    (Step("cut store", 45.0), Step("restart agent", 1.0, 20.0, leader=False), Step("freeze agent", 20.0, 10.0)),
    (Step("cut store from all", 40.0), Step("crash server", 3.0, 30.0)),
    (Step("cut store from all", 40.0), Step("kill agent", 8.0, 30.0)),
    (Step("cut store from all", 40.0), Step("cut link", 20.0, 20.0)),
    (Step("cut store from all", 30.0),),
    (Step("cut store from all", 16.0),),
)
"""A leader that leads on without the store, and then cannot."""


OF_GUARDS = ("freeze guards", "kill guards", "watchdog fails")
OF_WATCHDOG: tuple[Story, ...] = (
    (Step("freeze guards", 45.0),),
    (Step("kill guards", 45.0),),
    (Step("cut store", 45.0), Step("kill guards", 45.0, 10.0)),
    (Step("watchdog fails", 45.0),),
    (Step("watchdog fails", 45.0), Step("lose host", 20.0, 5.0)),
    (Step("switchover"), Step("freeze guards", 45.0, 5.0)),
)
"""Machines that freeze, guards that are shot, devices that break."""


OF_REMOTE = ("remote crashes", "remote out of reach", "remote replaced")
REMOTE_STOPS = "remote stops"
"""It shuts down cleanly, and starts again when the act has lasted."""
TURNS = ("promote cluster", "demote cluster")
"""Orders that take the section of a standby cluster away, and add it again."""


UPGRADE = "upgrade in place"
UPGRADE_LIVE = "upgrade live"
GO_BACK = "go back"
"""To the version before a live upgrade."""
_BEFALLS: tuple[Story, ...] = (
    (),
    (Step("lose host", 45.0, 12.0),),
    (Step("lose host", 12.0, 12.0),),
    (Step("kill agent", 45.0, 12.0),),
    (Step("kill agent", 2.0, 12.0),),
    (Step("fail jobs", 10.0, 12.0),),
    (Step("cut store", 45.0, 12.0),),
    (Step("freeze agent", 30.0, 12.0),),
    (Step("lose host", 30.0, 12.0, leader=False),),
    (Step(UPGRADE, after=30.0),),
)
_RETURN = (Step(UPGRADE_LIVE), Step("restart agent", 1.0, 40.0, leader=False), Step(GO_BACK, after=30.0))
OF_UPGRADE: tuple[Story, ...] = (
    *((Step(way), *befalls) for way in (UPGRADE, UPGRADE_LIVE) for befalls in _BEFALLS),
    *((Step("slow jobs", 45.0), Step(UPGRADE), *befalls) for befalls in (*_BEFALLS, (Step("crash server", after=12.0),))),
    *((*_RETURN, *befalls) for befalls in _BEFALLS),
)
"""What may befall a cluster while its leader's data become those of another major version."""


class Mode(StrEnum):
    ASYNCHRONOUS = "asynchronous"
    SYNCHRONOUS = "synchronous"
    STRICT = "strict"
    QUORUM = "quorum"
    FAILSAFE = "failsafe"
    STANDBY = "standby"
    PAUSE = "pause"
    WATCHED = "watched"
    """Every member requires the kernel's watchdog; so agent and fence may both fail at once."""
    LOGICAL = "logical"
    """A permanent logical slot, on servers of PostgreSQL 16, whose standbys make their own. Half of the seeds play 17."""
    UPGRADE = "upgrade"
    FAST = "fast"
    """Fast failover. Played by name, it is a swarm with probes, a quarter of it without that setting."""
    SWARM = "swarm"
    """Each seed draws its own combination of the others: see `swarm`."""
    PROCEDURES = "procedures"
    """The histories of the swarm in which an operator works on clusters of any shape: see `procedure_plans`."""
    LIVENESS = "liveness"
    """Clients must commit again although a fault is never repaired: see `failure_modes`."""
    OUTAGE = "outage"
    """Members restart in failsafe mode, while some of them reach the DCS now and then: see `outage_plans`."""


@dataclass(frozen=True)
class Row:
    """`settings` beside the timing; `more` acts are drawn as often again as all others together."""

    settings: Mapping[str, object] = field(default_factory=dict)
    more: tuple[str, ...] = ()
    counts: tuple[int, ...] = ()
    """Values of synchronous_node_count to draw from."""
    first: str = ""
    """An act that every history of the mode begins with, but its stories and the calm ones."""
    watchdog: str = "off"
    version: int = 150020
    """The servers' server_version_num."""
    ttls: tuple[float, ...] = (5.0, 15.0, 30.0)
    stories: tuple[Story, ...] = ()
    """Told more often than those of servers."""


TABLE: Mapping[Mode, Row] = {
    Mode.ASYNCHRONOUS: Row(),
    Mode.SYNCHRONOUS: Row({"synchronous_mode": True}, counts=(1, 1, 2)),
    Mode.STRICT: Row({"synchronous_mode": True, "synchronous_mode_strict": True}, counts=(1, 1, 2)),
    Mode.QUORUM: Row({"synchronous_mode": "quorum"}, counts=(1, 1, 2)),
    Mode.FAILSAFE: Row({"failsafe_mode": True}, more=("cut store from all", "cut store from all", "cut store",
                                                          "cut link", "cut way", "kill agent", "late requests"),
                       stories=OF_PROMISES),
    Mode.STANDBY: Row({"standby_cluster": SECTION}, more=(*OF_REMOTE, *TURNS, *TURNS)),
    Mode.PAUSE: Row(more=("pause", "restart", "switchover", "failover", "reinitialize"), first="pause",
                    stories=OF_PAUSE),
    Mode.WATCHED: Row(more=(*OF_GUARDS, *OF_GUARDS, "cut store"), watchdog="required", ttls=(15.0, 30.0),
                      stories=OF_WATCHDOG),
    Mode.LOGICAL: Row({"slots": {FEED: {"type": "logical", "database": "postgres", "plugin": "pgoutput"}}}, version=160014),
    Mode.UPGRADE: Row(more=(UPGRADE, UPGRADE_LIVE, UPGRADE_LIVE, GO_BACK, "kill agent"), stories=OF_UPGRADE),
    Mode.FAST: Row({"fast_failover": True}, more=(*OF_SWARM, *OF_PROBES)),
    Mode.SWARM: Row(more=(*OF_SWARM, *OF_DELAYS, *OF_BATCH, DYING, LOSE_WITNESS, *OF_OPERATOR, REMOTE_STOPS, *ONLY_LASTING)),
    Mode.PROCEDURES: Row(more=(*OF_OPERATOR, REMOTE_STOPS, *ONLY_LASTING)),
    Mode.LIVENESS: Row(more=(STOP_AGENT, REBOOT, ISOLATE, *ONLY_LASTING)),
    Mode.OUTAGE: Row(more=(STOP_AGENT, REBOOT, STALL_AT_LOCK, STALL_AT_SYNC, STALL_AT_RESUMPTION, *CUTS_AT_WRITE)),
}  # fmt: skip
LIVE = (Mode.ASYNCHRONOUS, Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM, Mode.PAUSE, Mode.FAILSAFE, Mode.STANDBY,
        Mode.WATCHED, Mode.LOGICAL, Mode.UPGRADE)  # fmt: skip
"""Modes that every run plays: their rules are there."""


def acts(mode: Mode, rng: random.Random, more: tuple[str, ...] = ()) -> tuple[str, ...]:
    """The kinds to draw from; `more`, or else those of the mode, as often as all others together. One history in five is
    calm: orders alone, so that faults excuse nothing.
    """
    if rng.random() < 0.2:
        return CALM
    drawn, more = FAULTS + ORDERS, more or TABLE[mode].more
    return drawn + more * (len(drawn) // len(more)) if more else drawn


def story(mode: Mode, rng: random.Random, more: tuple[str, ...] = ()) -> Story:
    """One history in three tells one, one in two where the mode has its own, or `more` acts have; empty for the others."""
    own = tuple(each for each in OF_SERVER if any(step.kind in more for step in each)) or TABLE[mode].stories
    if rng.random() > (0.5 if own else 0.33):
        return ()
    return rng.choice(own if own and rng.random() < 0.7 else OF_SERVER)


def drawable(mode: Mode) -> frozenset[str]:
    """Every kind that some history of this mode may be struck by."""
    row = TABLE[mode]
    in_stories = {step.kind for each in OF_SERVER + row.stories for step in each}
    return frozenset({*FAULTS, *ORDERS, *CALM, *in_stories, *BOOTSTRAP, *row.more, row.first} - {""})


def document(mode: Mode, ttl: float, count: int = 0) -> dict[str, object]:
    """The settings of a new cluster."""
    counted = {"synchronous_node_count": count} if count else {}
    ignored = [{"name": KEPT, "type": "physical"}]
    return {**timing(ttl), **TABLE[mode].settings, **counted, "ignore_slots": ignored}


def timing(ttl: float) -> dict[str, object]:
    """Settings that fit this TTL; for that of a new cluster, its own."""
    if ttl == NEW_CLUSTER["ttl"]:
        return {name: NEW_CLUSTER[name] for name in ("ttl", "loop_wait", "retry_timeout")}
    return {"ttl": ttl, "loop_wait": min(10, round(ttl / 3)), "retry_timeout": max(1.0, ttl / 10)}
