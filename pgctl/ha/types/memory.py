"""The few things carried from cycle to cycle: one frozen value, replaced each cycle.

Nothing that must survive a restart lives here; that lives in the store or in the data directory.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.cluster import Cluster, Revision
from pgctl.model.events import Event
from pgctl.model.lsn import Lsn
from pgctl.model.member import Member
from pgctl.model.server_config import ServerConfig
from pgctl.model.settings import Settings
from pgctl.units import Instant


class OpenEvent(NamedTuple):
    """The event of the running job, its start, and the latest and earliest time at which writes can have ended."""

    event: Event
    begun_at: Instant
    leaderless_since: Instant | None = None
    streamed_at: Instant | None = None


class Handover(NamedTuple):
    """The member for which this leader stops, empty for any; and since when `/status` says where its WAL ends."""

    target: str
    offered: Instant | None = None


class SyncEvidence(NamedTuple):
    """What is known of the `names` that a server runs with: see `sync.evidence`. `server_run` identifies one run of it.

    `wal_mark` is the WAL position when all processes used the names. `proven` standbys have flushed past it since.
    """

    server_run: tuple[int, float, str] | None = None
    names: str = ""
    switched_on: bool = False
    """Whether commits waited for names before these, so that PostgreSQL has switched the waiting on."""
    wal_mark: Lsn | None = None
    proven: frozenset[str] = frozenset()
    nudges: int = 0
    """How often standbys were made to answer under these names."""
    run_since: Instant | None = None
    """When this run of the server was first seen."""


class Told(NamedTuple):
    """What callbacks last heard: the server's role, and which run of it had that; None once it has stopped."""

    role: str = ""
    server_run: tuple[int, float] | None = None
    change_due: bool = False
    """on_role_change is to follow, even if the role stays."""


class Memory(NamedTuple):
    """The defaults are those of a new agent. It is a tuple because a cycle copies it a dozen times."""

    leaderless_since: Instant | None = None
    former_leader: str | None = None
    former_lease_until: Instant | None = None
    """Until when the former leader may believe in its lease, as the store has lost all keys and not that one alone."""
    awaiting_since: Instant | None = None
    """Since when this race waits for a member whose server recovers."""
    others_unready_at: Instant | None = None
    """When a member with a restored backup last saw another that could not take the lead yet."""
    gave_up_at: Instant | None = None
    """When this member gave up the lead because its server did not come up; None once another member leads."""
    known_members: tuple[Member, ...] = ()
    """Members of the last view that had a leader: who must be heard in a race."""
    cluster: Cluster | None = None
    """The last reading of the store; what is in it may be old."""
    settings: Settings = Settings()
    """The last ones read; used while the store cannot be read."""
    conf: ServerConfig | None = None
    """The configuration last written to the server."""
    published: Member | None = None
    start_failures: int = 0
    last_failure: str = ""
    """Why the last start, clone or rewind failed."""
    rewind_failed: bool = False
    rewind_failures: int = 0
    rewind_failed_at: Instant = Instant(0)
    """How often a rewind failed in a row, and when last."""
    rewinds: int = 0
    """How many rewinds succeeded since this standby last streamed."""
    rebuilds: int = 0
    not_begun: int = 0
    """How many copies and rewinds in a row failed before they touched the data."""
    needs_operator: str = ""
    """What only an operator can do for the data here, as the present cycle found."""
    retry_at: Instant = Instant(0)
    """No new start, clone, rewind or rebuild before this time."""
    hung_since: Instant | None = None
    """Since when the server has not answered, or has been stopping."""
    primary_up: bool = False
    """At the last look this member led, and its server was a primary."""
    seen_primary: bool = False
    """This agent has seen its server as a primary."""
    server_down_since: Instant | None = None
    """Since when this member leads and its server is not up."""
    crashes: tuple[Instant, ...] = ()
    """When it crashed while this member led, not long ago."""
    giving_way: bool = False
    """This member stopped its server so that another member can lead."""
    remote_silent_since: Instant | None = None
    """Since when a standby leader has got no stream from the remote primary."""
    initialized_at: Instant | None = None
    """When the store last knew the cluster's system identifier."""
    bootstrapping: bool = False
    """This member holds `initialize`, and has not yet written an identifier into it."""
    bootstrap_lock_seen: tuple[int, Instant] | None = None
    """The revision of the empty `initialize`, by which a member creates this cluster, and when it was first seen."""
    handover: Handover | None = None
    """None when this leader is not handing over."""
    fence_armed: bool | None = None
    """What the fence was last told; None: not yet told by this agent."""
    told: Told = Told()
    slots_seen: tuple[tuple[str, Instant], ...] = ()
    """Member slot name → when its member was last registered (for retention)."""
    preferred_fit_since: tuple[str, Instant] | None = None
    """The member tagged preferred_leader that should lead instead of this one, and since when it has been fit to."""
    former_version_at: tuple[Lsn, Instant] | None = None
    """How much of this leader's WAL the former major version has, to which the cluster can go back, and since when."""
    failsafe: Mapping[str, str] | None = None
    """`/failsafe` as it is in the store, once this leader has written it; None before that."""
    failsafe_tried: Mapping[str, str] = MappingProxyType({})
    """Members named by own writes whose answer is not known: they may be in it, too."""
    failsafe_at: Revision | None = None
    """The revision that the last own write of it was made upon; None: not yet written by this leader."""
    ready_slots: tuple[str, ...] = ()
    """Copied logical slots that are ready: see `slots.logical`."""
    copy_slots_at: Instant = Instant(0)
    """No restart for the sake of a logical slot before this."""
    sync_evidence: SyncEvidence = SyncEvidence()
    sync_written_upon: tuple[Revision, ...] = ()
    """Revisions that the last own writes of `/sync` were made upon: a reading that still has one of them may be old."""
    sync_release_since: Instant | None = None
    """Since when this standby has asked that commits no longer wait for it, so that it can stop."""
    streamed_at: Instant | None = None
    """When this standby was last seen to stream from a leader, who therefore took writes."""
    lsn: int | None = None
    wal_grew_at: Instant | None = None
    """The server's position at the last look, and the last look that found it further on than the one before."""
    stalled_since: Instant | None = None
    """Since when this standby neither streams nor makes progress."""
    request_seen: tuple[int, Instant] | None = None
    """The revision of the request that is open, and when it was first found due."""
    open_event: OpenEvent | None = None
    """The event of the job under way."""
    recent_events: tuple[Event, ...] = ()
    """What this member did last, for its member key, oldest first."""
    journaled_config: Mapping[str, object] | None = None
    """The settings that the journal knows, to say what changed."""
