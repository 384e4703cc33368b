"""Builds the document of `GET /cluster`, which the command line also shows as JSON. Pure."""

from pgctl.model import addresses
from pgctl.model import lsn as lsns
from pgctl.model.cluster import Cluster
from pgctl.model.documents import member as member_document
from pgctl.model.lsn import Lsn
from pgctl.model.member import Member
from pgctl.model.settings import SyncMode


def cluster(reading: Cluster) -> dict[str, object]:
    """Members by name, with roles derived from the leader key and `/sync`, and lag in bytes behind `status.optime`."""
    members = sorted(reading.members, key=lambda member: member.name)
    document: dict[str, object] = {
        "members": [_member(reading, member) for member in members],
        "scope": reading.scope,
    }
    if reading.settings.pause:
        document["pause"] = True
    return document | scheduled_switchover(reading)


def scheduled_switchover(reading: Cluster) -> dict[str, object]:
    """The field `scheduled_switchover`; empty if none is scheduled."""
    request = reading.failover_request
    if request is None or request.scheduled_at is None:
        return {}
    switchover = {"at": request.scheduled_at.isoformat(), "from": request.leader, "to": request.destination}
    return {"scheduled_switchover": {key: value for key, value in switchover.items() if value}}


def role(reading: Cluster, name: str) -> str:
    """Derives `leader`, `standby_leader`, `sync_standby`, `quorum_standby` or `replica`, ignoring the member's own role."""
    if name == reading.leader_name:
        return "standby_leader" if reading.settings.standby_cluster is not None else "leader"
    if reading.settings.synchronous and reading.sync.active and reading.sync.is_standby(name):
        return "quorum_standby" if reading.settings.synchronous_mode is SyncMode.QUORUM else "sync_standby"
    return "replica"


def _member(reading: Cluster, member: Member) -> dict[str, object]:
    derived = role(reading, member.name)
    state = member.state if derived == "leader" else member.replication_state or member.state
    document: dict[str, object] = {
        "name": member.name,
        "role": derived,
        "state": "" if state == "unknown" else state,
        "api_url": member.api_url,
    }
    place = addresses.host_port(member.conn_url) if member.conn_url else None
    if place is not None:
        document |= {"host": place[0], "port": place[1]}
    stored = member_document.to_mapping(member)
    copied = ("site", "timeline", "pending_restart", "pending_restart_reason", "scheduled_restart", "tags")
    document |= {key: stored[key] for key in copied if key in stored}
    if member.name != reading.leader_name:
        optime = reading.status.optime
        document |= _position("receive_", member.receive_lsn, optime)
        document |= _position("replay_", member.replay_lsn, optime)
        document |= _position("", member.xlog_location, optime)
    return document


def _position(prefix: str, at: Lsn | None, optime: Lsn) -> dict[str, object]:
    """`lsn` and `lag`; both `unknown` for a position that is missing or zero."""
    shown: tuple[object, object] = (lsns.show(at), lsns.lag(optime, at)) if at else ("unknown", "unknown")
    return {f"{prefix}lsn": shown[0], f"{prefix}lag": shown[1]}
