"""Says which members a cluster has, and what part each one plays. Pure.

A member is *silent* if its key in the DCS has expired, but other keys still name it.
"""

from collections.abc import Collection

from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import Member, MemberName, Role, State, is_failed_start, slot_name
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, json_values

SILENT = "silent"
"""The state of a member that is known, and whose key is not in the DCS."""
_LEADER_ROLES = (Role.PRIMARY, Role.STANDBY_LEADER)


def is_leading(member: Member | None) -> bool:
    """Returns whether its server runs as a primary, or as the leader of a standby cluster."""
    return member is not None and member.state == State.RUNNING and member.role in _LEADER_ROLES


def is_streaming(member: Member | None) -> bool:
    """Returns whether its server runs and receives WAL from its upstream."""
    return member is not None and member.state == State.RUNNING and member.replication_state == "streaming"


def is_down(member: Member) -> bool:
    """Returns whether its server is known not to run, and is not being started."""
    return member.state in (State.STOPPED, State.CRASHED, State.CREATING_REPLICA) or is_failed_start(member.state)


def publishes_replication_state(version: str) -> bool:
    """Returns whether that release of Patroni publishes `replication_state`."""
    return tuple(map(json_values.number, version.split("."))) >= (3, 0, 4)


def omits_stream(member: Member) -> bool:
    """Returns whether a standby may stream although its key does not say so, because its Patroni is too old to say."""
    is_standby = member.state == State.RUNNING and member.role != Role.PRIMARY
    return (
        is_standby
        and not member.replication_state
        and member.version is not None
        and not publishes_replication_state(member.version)
    )


def all_stream(cluster: Cluster, names: Collection[str]) -> bool:
    """Returns whether a primary runs, and all other members of `names` stream on its timeline."""
    leader = cluster.leader_member
    if leader is None or not is_leading(leader) or leader.timeline is None:
        return False
    others = [cluster.member(name) for name in names if name != leader.name]
    return all(member is not None and is_streaming(member) and member.timeline == leader.timeline for member in others)


def silent_members(cluster: Cluster) -> dict[str, str]:
    """Returns the API URL, or "", of each member that has no key but is still known.

    Such a member holds the leader key, is named in `/sync` or `/failsafe`, or `/status` still retains it or its slot. Only
    `/failsafe` gives a URL. A former leader that only the histories name does not count: it has left on purpose.
    """
    names_with_key = {member.name.lower() for member in cluster.members}
    urls = _urls_of_named_members(cluster)
    for name in _owners_of_leftover_slots(cluster, known_names=(*cluster.drains, *urls)):
        urls.setdefault(name, "")
    return {name: url for name, url in urls.items() if name and name.lower() not in names_with_key}


def _urls_of_named_members(cluster: Cluster) -> dict[str, str]:
    """Returns the API URL, or "", of each name in the leader key, `/sync`, `/status` and `/failsafe`.

    A missing leader's name is "".
    """
    sync_names = (cluster.sync.leader or "", *cluster.sync.standbys) if cluster.settings.synchronous else ()
    without_urls = dict.fromkeys((cluster.leader_name or "", *sync_names, *cluster.status.retain_members), "")
    return without_urls | dict(cluster.failsafe_members)


def _owners_of_leftover_slots(cluster: Cluster, known_names: Collection[str]) -> list[str]:
    """Returns the members that have no key, and whose slots `/status` still retains.

    The slot's name stands in for a member's name that is neither in the histories nor among `known_names`.
    """
    member_slots = {slot_name(member.name) for member in cluster.members}
    leftover_slots = [slot for slot in cluster.status.retain_slots if slot not in member_slots]
    if not leftover_slots:
        return []
    names_by_slot = {slot_name(name): name for name in (*_names_in_histories(cluster), *known_names) if name}
    return [names_by_slot.get(slot, slot) for slot in leftover_slots]


def _names_in_histories(cluster: Cluster) -> list[str]:
    """Returns the members that the event history and `/history` mention.

    A member's name cannot be derived from that of its slot, so it is looked up among these.
    """
    names: list[str] = []
    for event in cluster.event_history.events:
        names += (event.member, event.source, event.target)
    names += cluster.event_history.reported.members
    names += (line.leader for line in cluster.history.lines)
    return names


def last_leader(cluster: Cluster) -> str:
    """Returns the leader, or the last one if there is none; empty if the DCS does not say.

    The sources are tried in this order: the leader key, a promotion that is not recorded yet, the event history, `/sync`,
    and `/history`.
    """
    last_promoted = cluster.history.lines[-1].leader if cluster.history.lines else ""
    # Before its promotion a leader claims the next timeline's number in the DCS, and writes `/sync`. It may lose the DCS
    # before it records the promotion in `/history`.
    claim = cluster.timeline_claim
    is_unrecorded = claim.timeline > cluster.history.timeline and cluster.sync.leader == claim.member
    unrecorded_leader = claim.member if is_unrecorded else None
    return (
        cluster.leader_name
        or unrecorded_leader
        or cluster.event_history.reported.leader
        or cluster.sync.leader
        or last_promoted
    )


def has_no_primary_to_start(cluster: Cluster) -> bool:
    """Returns whether the last leader's server is a standby by now, so that only an election can give a primary."""
    member = cluster.member(last_leader(cluster))
    return cluster.leader is None and member is not None and member.role == Role.REPLICA


def with_silent(cluster: Cluster) -> tuple[Member, ...]:
    """Returns all members, also the silent ones, of which only the name and perhaps the API URL are known."""
    # A major upgrade changes the system identifier, so a member may have either one meanwhile.
    identifier = None if cluster.upgrade.open else cluster.known_identifier
    cluster_id = ClusterId(cluster.scope, identifier or "")
    members_without_key = (
        Member(MemberName(name), api_url=url or None, state=SILENT, cluster=cluster_id)
        for name, url in silent_members(cluster).items()
    )
    return (*cluster.members, *members_without_key)


def server_address(cluster: Cluster, member: Member) -> tuple[str, int] | None:
    """Returns the host and port of a member's server, for display. A silent member's are the last that a leader has seen."""
    if member.conn_url:
        return addresses.host_port(member.conn_url)
    last_seen = cluster.event_history.reported.addresses.get(member.name)
    return addresses.split(last_seen, 5432) if last_seen else None


def server_addresses(cluster: Cluster) -> dict[str, str]:
    """Returns the `host:port` of each member's server, as far as it is known."""
    known = ((member.name, server_address(cluster, member)) for member in with_silent(cluster))
    return {name: addresses.join(*address) for name, address in known if address}


def possible_failsafe_leaders(cluster: Cluster) -> tuple[Member, ...]:
    """Returns the members that may be the leader in failsafe mode although the leader lock has expired.

    Such a leader's key has expired too, except on Kubernetes.
    """
    if cluster.leader is not None or not cluster.settings.failsafe_mode:
        return ()
    return tuple(
        member for member in with_silent(cluster) if member.api_url and (member.state == SILENT or is_leading(member))
    )
