"""These facts describe the creation of the cluster, its *bootstrap*. `facts.server` says how to add one.

The key `initialize` in the DCS shows how far that is. It is absent at first. A member creates it with an empty value, as the
*bootstrap lock*. In the end that member *records* the cluster: it writes the system identifier into the key.
"""

from typing import NamedTuple

from pgctl.ha.facts import server as server_facts
from pgctl.ha.remembered import vacancy
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.members.member import Member, Role, State, state_phrase
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Instant, show_duration

BOOTSTRAP_STATES = (
    State.INITIALIZING,
    State.RUNNING_CUSTOM_BOOTSTRAP,
    State.STARTING_AFTER_CUSTOM_BOOTSTRAP,
    State.STARTING,
    State.RUNNING,
)
"""A member reports one of these states while it creates the cluster."""


class Creation(NamedTuple):
    """Remembers what this agent has seen of the key `initialize`, which serves as the lock for the bootstrap."""

    initialized_at: Instant | None = None
    """This is when the DCS last knew the cluster's system identifier."""
    bootstrapping: bool = False
    """This member holds `initialize`, and has not yet written an identifier into it."""
    bootstrap_lock_seen: tuple[int, Instant] | None = None
    """An empty `initialize` shows that a member creates the cluster. This is its revision, and when it was first seen."""
    is_data_gone: bool = False
    """No member had data at `initialized_at`, as before a fresh start. So none can return and record the cluster."""


def observe(view: View) -> Creation:
    """Returns the remembered `Creation`, updated with what this cycle has read of the key `initialize`."""
    cluster = view.cluster
    creation = view.recall(Creation)
    if cluster is None:
        return creation
    if cluster.known_identifier is not None:
        return Creation(
            initialized_at=view.now,
            bootstrapping=creation.bootstrapping and cluster.leader is None,
            is_data_gone=_is_all_data_gone(cluster, was_gone=creation.is_data_gone),
        )
    if cluster.initialize != "":  # only an empty value is the bootstrap lock
        return creation._replace(bootstrap_lock_seen=None)
    revision = cluster.revision("initialize")
    seen = creation.bootstrap_lock_seen
    if seen is not None:
        seen_revision, _ = seen
        if seen_revision == revision:
            return creation
    # The lock has a new revision. If this member had seen an earlier one, the lock is another member's now.
    still_holds_lock = creation.bootstrapping and seen is None
    return creation._replace(bootstrap_lock_seen=(revision, view.now), bootstrapping=still_holds_lock)


def _is_all_data_gone(cluster: Cluster, *, was_gone: bool) -> bool:
    """Returns whether every member that the DCS knows of has reported an empty data directory, including the last leader.

    Only a sign of data revokes that. A missing key does not, because `pgctl remove` may delete one key after another.
    """
    are_empty = all(member.role == Role.UNINITIALIZED and member.timeline is None for member in cluster.members)
    if not are_empty or cluster.leader is not None:
        return False
    all_report = not membership.silent_members(cluster) and cluster.member(membership.last_leader(cluster)) is not None
    return was_gone or all_report


def _show_initialize(view: View) -> str:
    if view.cluster is None:
        return "the DCS cannot be read"
    value = view.cluster.initialize
    if value is None:
        return "no member has begun to create it"
    return "a member is creating it" if value == "" else f"its system identifier is {value}"


def why_no_bootstrap(view: ReadView) -> str | None:
    """Returns why this member must not create the cluster, or None if it may."""
    if view.host.bootstrap is None:
        return "its configuration has no bootstrap section"
    if view.host.tags.nofailover:
        return "it is tagged nofailover"
    if data_elsewhere(view):
        return _show_members_with_data(view)
    if remaining_s := seconds_to_await_record(view):
        return f"the DCS has lost this cluster, and a member may still record it: for {show_duration(remaining_s)} more"
    return None


def seconds_to_await_record(view: View) -> float:
    """Returns the seconds left in which a member whose host is down may return and record a cluster that the DCS lost."""
    initialized_at = view.recall(Creation).initialized_at
    if initialized_at is None or view.recall(Creation).is_data_gone:
        return 0.0
    return max(0.0, initialized_at + view.settings.primary_start_timeout + 2 * view.settings.ttl - view.now)


def _members_with_data(view: ReadView) -> list[str]:
    members = view.cluster.members
    return [member.name for member in members if member.name != view.me and member.timeline is not None]


def _show_members_with_data(view: ReadView) -> str:
    return f"{', '.join(_members_with_data(view))} already has data"


def _show_bootstrapping_members(view: ReadView) -> str:
    seen = view.recall(Creation).bootstrap_lock_seen
    if not bootstrap_under_way(view):
        return _show_initialize(view)
    members = _bootstrapping_members(view)
    if members or seen is None:
        return ", ".join(f"{member.name} {state_phrase(member.state)}" for member in members)
    _, first_seen_at = seen
    waited = show_duration(view.now - first_seen_at)
    time_limit = show_duration(2 * view.settings.ttl)
    return f"no member has worked on it for {waited}, of {time_limit} to wait"


@fact("no member has begun to create this cluster", "this cluster was created, or is being created", _show_initialize)
def never_initialized(view: ReadView) -> bool:
    return view.cluster.initialize is None


@fact("this cluster has been created", "this cluster has not been created yet", _show_initialize)
def initialized(view: ReadView) -> bool:
    """Holds if the key `initialize` has the cluster's system identifier."""
    return view.cluster.known_identifier is not None


@fact("the agent ended while it created the cluster", "no bootstrap was interrupted here")
def bootstrap_unfinished(view: ReadView) -> bool:
    """Holds if the bootstrap here has not created the roles yet, and no other member has created the cluster meanwhile."""
    return view.server.unfinished and server_facts.leaderless(view) and not initialized(view)


@fact("another member has data", "no other member has data")
def data_elsewhere(view: ReadView) -> bool:
    """A DCS that has lost all keys looks like that of a new cluster. A member that reports data shows that it is not new."""
    return bool(_members_with_data(view))


@fact("this member may create the cluster", "this member may not create the cluster", why_no_bootstrap)
def may_bootstrap(view: ReadView) -> bool:
    return why_no_bootstrap(view) is None


@fact("a member has begun to create this cluster", "this cluster is not being created", _show_initialize)
def bootstrap_under_way(view: ReadView) -> bool:
    return view.cluster.initialize == ""


@fact("this member began to create the cluster, and failed", "this member has not failed to create the cluster")
def bootstrap_failed(view: ReadView) -> bool:
    return bootstrap_under_way(view) and view.recall(Creation).bootstrapping


@fact(
    "the member that began to create this cluster is gone",
    "the member that began to create this cluster may still continue",
    _show_bootstrapping_members,
)
def bootstrap_abandoned(view: ReadView) -> bool:
    """`initialize` has no lease. It counts as abandoned when no member has worked on it for two ttl."""
    seconds = seconds_until_abandoned(view)
    return seconds is not None and seconds < 0


def seconds_until_abandoned(view: ReadView) -> float | None:
    """Returns when the bootstrap lock counts as abandoned, or None if there is none or a member works on it."""
    lock_seen = view.recall(Creation).bootstrap_lock_seen
    if lock_seen is None or not bootstrap_under_way(view) or _bootstrapping_members(view):
        return None
    _, first_seen_at = lock_seen
    return 2 * view.settings.ttl - view.since(first_seen_at)


def _bootstrapping_members(view: ReadView) -> list[Member]:
    """Returns the other members that may be creating the cluster. A running standby is not, because it has data already."""
    members = view.cluster.members
    others = [member for member in members if member.name != view.me and member.state in BOOTSTRAP_STATES]
    return [member for member in others if member.state != State.RUNNING or member.role != Role.REPLICA]


@fact("no other member is creating this cluster", "another member may be creating this cluster", _show_bootstrapping_members)
def free_to_bootstrap(view: ReadView) -> bool:
    return not bootstrap_under_way(view) or view.recall(Creation).bootstrapping or bootstrap_abandoned(view)


def identifier_lost(view: ReadView) -> bool:
    """Returns whether the DCS lacks the system identifier, and has had no leader for two ttl.

    By then a running primary would have recorded the identifier, and the lease of any former leader has ended.
    """
    return leaderless_for_long(view) and not initialized(view) and free_to_bootstrap(view)


def is_other_standby_on_later_timeline(view: ReadView) -> bool:
    """Returns whether such a standby runs, and may be promoted. A subscriber or a restored member has `nofailover`."""
    running = (member for member in view.cluster.members if member.state == State.RUNNING and member.name != view.me)
    standbys = (member for member in running if member.role == Role.REPLICA and not member.tags.nofailover)
    return any((member.timeline or 0) > (view.server.timeline or 0) for member in standbys)


def awaits_starting_member(view: ReadView) -> bool:
    """Returns whether another member's server still starts, and has time left. Its timeline is unknown until it runs."""
    has_time_left = vacancy.duration(view) < 2 * view.settings.ttl + view.settings.primary_start_timeout
    others = (member for member in view.cluster.members if member.name != view.me and not member.tags.nofailover)
    return has_time_left and any(member.state == State.STARTING for member in others)


def leaderless_for_long(view: View) -> bool:
    return vacancy.duration(view) > 2 * view.settings.ttl
