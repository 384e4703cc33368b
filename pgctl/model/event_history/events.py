"""Defines, reads and writes the event history in the DCS key `events`, which lists what happened to the cluster. Pure.

Invariant: events are derived from state. `Reported` holds the state that the event history covers: the leader and its
timeline, pause, the settings, the members and the last event of each. Every difference between the DCS and `Reported`
becomes an event. So the next write makes up for a lost one, and a restarted agent neither loses an event nor reports it
twice. Unknown values are omitted: an absent field means unknown, never no.

Patroni ignores the key. Every read of the DCS includes it, so `retention` limits it in events and in bytes.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum
from functools import lru_cache
from types import MappingProxyType
from typing import Any, NamedTuple

from pgctl.model.values import json_codec, json_values
from pgctl.primitives import units


class EventKind(StrEnum):
    """What an event says has happened. The values are stored and published."""

    BOOTSTRAP = "bootstrap"  # a member created the cluster
    RECORDED = "recorded"  # the event history begins
    SWITCHOVER = "switchover"
    FAILOVER = "failover"
    PROMOTION = "promotion"  # neither a switchover nor a failover, such as of the leader's own standby
    LEAD = "lead"  # a member acquired the leader lock without a promotion
    DEMOTION = "demotion"  # a primary was stopped
    UNFULFILLED = "unfulfilled"  # a request for another leader was not carried out
    CANCELLED = "cancelled"  # a request was cancelled
    REPLACED = "replaced"  # a request was replaced by a later one
    DROPPED = "dropped"  # an agent dropped a request
    TIMELINE = "timeline"  # the leader changed to a new timeline without a promotion
    START = "start"
    STOP = "stop"  # a server that was no primary was stopped
    CRASH = "crash"  # the server has logged a crash, or was found crashed after a boot
    SLOT = "slot"  # an agent dropped replication slots that no setting declares
    RESTART = "restart"
    CLONE = "clone"
    REWIND = "rewind"
    REINITIALIZE = "reinitialize"
    RECOVER = "recover"  # data was recovered from a backup or the archive
    UPGRADE = "upgrade"
    PAUSE = "pause"
    RESUME = "resume"
    DRAIN = "drain"
    UNDRAIN = "undrain"
    SETTINGS = "settings"  # the cluster's settings were changed
    AGENT = "agent"  # an agent could not start, or runs again
    JOINED = "joined"  # a member's key has appeared
    GONE = "gone"  # a member's key has disappeared

    @classmethod
    def _missing_(cls, value: object) -> "EventKind | None":
        """Accepts a kind that only another release knows, so that its events are shown and written back unchanged."""
        if not isinstance(value, str):
            return None
        unknown = str.__new__(cls, value)
        unknown._name_ = value.upper()
        unknown._value_ = value
        return unknown


LEADER_CHANGES = frozenset(
    {
        EventKind.RECORDED,
        EventKind.BOOTSTRAP,
        EventKind.SWITCHOVER,
        EventKind.FAILOVER,
        EventKind.PROMOTION,
        EventKind.LEAD,
        EventKind.UPGRADE,
    }
)
"""Events that change the cluster's leader or timeline."""
STOPS = frozenset({EventKind.DEMOTION, EventKind.STOP})
"""Events in which an agent stops its server."""
ENDED_REQUESTS = frozenset({EventKind.CANCELLED, EventKind.REPLACED, EventKind.DROPPED})
"""Events of requests that were accepted and not carried out."""
INCIDENTS = frozenset({EventKind.CRASH, EventKind.SLOT})
"""Events that are noticed a little later, so that their place among a member's starts and stops says nothing."""
MINOR = frozenset({EventKind.JOINED, EventKind.GONE, EventKind.START, EventKind.STOP, EventKind.CLONE})
"""Events that are dropped first when the event history is full."""

BY_AGENT_EXIT = "the end of its agent"
"""The stored value of `by` for the switchover that a leader's agent requests when it shuts down."""
AT_AGENT_EXIT = "shutdown"
"""The stored value of `rule` for the stop of a server whose agent shuts down."""
RESUMPTION = "cut.45"
"""By this rule the last leader starts its primary again without the DCS, often after a downtime of unknown length."""
AFTER_BOOT = "boot"
"""The stored value of `rule` for a primary that its agent found crashed after the host was booted."""
AFTER_LEASE = "fence"
"""The stored value of `rule` for a primary that its agent found stopped after the lease was not renewed in time.

The *fence* is the guard that stops a primary whose agent does not renew its lease.
"""


class WriteDowntime(NamedTuple):
    """Bounds in seconds for the write downtime. The time is exact if both are equal."""

    min_s: float
    max_s: float | None
    """None if it is unknown when writes began to fail."""

    @property
    def is_known(self) -> bool:
        """Whether there is an upper bound, or a lower bound above 0."""
        return self.min_s > 0 or self.max_s is not None


class LostWal(NamedTuple):
    """WAL that only a former leader had, and that was given up for the next leader's.

    `commits` is None until they are counted; `size` is then a lower bound.
    """

    size: int
    commits: int | None = None

    def __str__(self) -> str:
        size = units.show_bytes(self.size)
        if self.commits is None:
            return f"at least {size} of WAL" if self.size else "an unknown amount of WAL"
        return f"{units.show_count(self.commits, 'transaction')} ({size} of WAL)"


class Event(NamedTuple):
    """Something that happened at `at` (ISO 8601, UTC), by the clock of the `member` that reports it.

    The names of the fields are stored and published.
    """

    at: str
    what: EventKind
    member: str = ""
    source: str = ""
    """The former leader, or the member that data was cloned or rewound from."""
    target: str = ""
    """The new leader, or the member that a request or a drain is about."""
    timeline: int | None = None
    rule: str = ""
    """The id of the rule that caused the event."""
    by: str = ""
    """Who requested it, as far as known. The agent saw the address, but the user name is only the client's claim."""
    why: str = ""
    """The reason or the details, in words."""
    failed: str = ""
    """The error, if the operation has failed."""
    refused: WriteDowntime | None = None
    """How long writes were refused because of this event."""
    lost: LostWal | None = None
    poolers: str = ""
    """The result of pausing the poolers."""
    disconnected: str = ""
    """The clients that were disconnected because they delayed a stop or a promotion."""
    cause: str = ""
    """Of a failover: what the new leader saw happen to the former one."""
    synchronous: bool = False
    """Of a failover: the new leader is proven to have every synchronous commit."""
    restored_to: str = ""
    """The recovery target, if the promotion ends a point-in-time recovery."""
    crashed: bool = False
    """Of a start: the server had not been shut down cleanly."""
    request: EventKind | None = None
    """The kind of event that was asked for, by a request that was not carried out or by one for another leader."""
    scheduled_at: str = ""
    """When that request would have been due, if it was scheduled."""
    ended_by: str = ""
    """Who cancelled or replaced that request."""
    waited: WriteDowntime | None = None
    """The part of `refused` that came after `at`: commits waited for synchronous standbys to connect."""
    noticed: bool = False
    """`at` is only when an agent noticed the result, because no rule caused the event, or no agent remembers the rule."""
    standby_cluster: bool = False
    """Of a new leader: it follows a primary elsewhere, so no write depended on the change."""
    after_shutdown: bool = False
    """Of a promotion: the member was the last primary, and was shut down cleanly, so it has every commit."""
    shutdown_checkpoint: tuple[int, int] | None = None
    """Of a primary's clean stop, and of its next start as a standby: the timeline and the LSN of its last WAL record."""
    times: int = 1
    """The event stands for so many repetitions: the first one at `since`, and the last one at `at`."""
    since: str = ""


class Reported(NamedTuple):
    """The state that the event history covers. `members` maps each name to the time of its last reported event."""

    leader: str = ""
    timeline: int = 0
    pause: bool = False
    config: str = ""
    """A digest of the settings."""
    members: Mapping[str, str] = MappingProxyType({})
    unit: str = ""
    """The systemd unit of the leader's agent. Advice on how to start an agent needs it when no member has a key any more."""
    addresses: Mapping[str, str] = MappingProxyType({})
    """The `host:port` of each member's server, for `pgctl list` to show once the member's key has expired."""


class EventHistory(NamedTuple):
    """The key `events`. `known` is False when the key is absent or unreadable: then the event history begins again."""

    events: tuple[Event, ...] = ()
    reported: Reported = Reported()
    known: bool = False

    def recent(self, wall: float, seconds: float) -> list[Event]:
        """Returns the events of the `seconds` before `wall`. One from the far future has a wrong time, and is left out."""
        times = ((event, json_values.timestamp(event.at)[0]) for event in self.events)
        return [event for event, at in times if at is not None and -units.CLOCK_TOLERANCE <= wall - at.timestamp() < seconds]


def stamp(wall: float) -> str:
    """Returns seconds since 1970 as the time of an event: UTC, ISO 8601, milliseconds."""
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds")


def agent_start_failure(event_history: EventHistory, member: str) -> Event | None:
    """Returns the event that says why that member's agent does not start, unless it has started since."""
    for event in reversed(event_history.events):
        if event.what == EventKind.AGENT and event.member == member:
            return event if event.failed else None
    return None


# --- documents ---


_FLAG_FIELDS = ("synchronous", "crashed", "noticed", "standby_cluster", "after_shutdown")
_TEXT_FIELDS = (
    "member",
    "rule",
    "by",
    "why",
    "failed",
    "poolers",
    "disconnected",
    "cause",
    "restored_to",
    "request",
    "scheduled_at",
    "ended_by",
    "since",
)
_TEXT_KEYS = {"source": "from", "target": "to"} | {name: name for name in _TEXT_FIELDS}
"""The stored key of each field of an event that is a text."""


def from_mapping(document: Mapping[str, object]) -> Event | None:
    """Reads an event; None if it lacks its time or its kind."""
    at = json_values.text(document.get("at"))
    what = json_values.text(document.get("what"))
    if not at or not what:
        return None
    texts: dict[str, Any] = {name: json_values.text(document.get(key)) or "" for name, key in _TEXT_KEYS.items()}
    flags: dict[str, Any] = {name: document.get(name) is True for name in _FLAG_FIELDS}
    if texts["restored_to"]:  # an earlier release has stored the flag with a point-in-time recovery too
        flags["synchronous"] = False
    requested_kind = texts.pop("request")
    return Event(
        at=at,
        what=EventKind(what),
        timeline=json_values.timeline(document.get("timeline")),
        refused=_read_downtime(document.get("refused_s")),
        waited=_read_downtime(document.get("waited_s")),
        lost=_read_lost_wal(document),
        shutdown_checkpoint=_read_position(document.get("shutdown_checkpoint")),
        times=max(1, json_values.integer(document.get("times")) or 1),
        request=EventKind(requested_kind) if requested_kind else None,
        **texts,
        **flags,
    )


def to_mapping(event: Event) -> dict[str, object]:
    """Returns the event as it is stored and shown. Unknown fields are omitted."""
    document: dict[str, object] = {"at": event.at, "what": str(event.what)}
    document |= {key: str(getattr(event, name)) for name, key in _TEXT_KEYS.items() if getattr(event, name)}
    if event.timeline is not None:
        document["timeline"] = event.timeline
    if event.times > 1:
        document["times"] = event.times
    for key, downtime in (("refused_s", event.refused), ("waited_s", event.waited)):
        if downtime is not None:
            document[key] = downtime.min_s if downtime.min_s == downtime.max_s else list(downtime)
    document |= {name: True for name in _FLAG_FIELDS if getattr(event, name)}
    if event.shutdown_checkpoint is not None:
        document["shutdown_checkpoint"] = list(event.shutdown_checkpoint)
    if event.lost is not None:
        document["lost_bytes"] = event.lost.size
    if event.lost is not None and event.lost.commits is not None:
        document["lost_transactions"] = event.lost.commits
    return document


def _read_downtime(value: object) -> WriteDowntime | None:
    """Reads `[minimum, maximum]`, or one number if the downtime is known exactly."""
    bounds = value if isinstance(value, list) and len(value) == 2 else [value, value]
    min_s, max_s = (json_values.seconds(bound) for bound in bounds)
    return None if min_s is None else WriteDowntime(min_s, max_s)


def _read_position(value: object) -> tuple[int, int] | None:
    match value:
        case [int(timeline), int(lsn)]:
            return timeline, lsn
    return None


def _read_lost_wal(document: Mapping[str, object]) -> LostWal | None:
    size = json_values.integer(document.get("lost_bytes"))
    commits = json_values.integer(document.get("lost_transactions"))
    return None if size is None else LostWal(size, commits)


def read_list(value: object) -> tuple[Event, ...]:
    """Reads the events of a JSON list, in order. Invalid items are dropped."""
    items = value if isinstance(value, list) else []
    parsed = (from_mapping(json_values.fields(item)) for item in items)
    return tuple(event for event in parsed if event is not None)


@lru_cache(maxsize=1)  # every cycle reads it, and it seldom changes
def read(text: str) -> EventHistory:
    """Reads the key `events`. An unreadable text gives an empty event history that is not `known`."""
    document = json_values.mapping(json_values.load(text))
    if document is None:
        return EventHistory()
    stored_reported = json_values.fields(document.get("seen"))
    members = {name: json_values.text(at) or "" for name, at in json_values.fields(stored_reported.get("members")).items()}
    reported = json_codec.read_stored(Reported, stored_reported, members=members)
    return EventHistory(read_list(document.get("events")), reported, known=bool(stored_reported))


def write(event_history: EventHistory) -> str:
    reported = event_history.reported._asdict()
    for optional in ("unit", "addresses"):
        if not reported[optional]:
            del reported[optional]
    return json_values.dump({"seen": reported, "events": [to_mapping(event) for event in event_history.events]})
