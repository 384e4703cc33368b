"""Writes and reads the document of `GET /cluster`. Pure."""

from collections.abc import Mapping

from pgctl.model.documents import member_document
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import Member, MemberName, Role
from pgctl.model.overview import pictures
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import addresses, json_values
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn


def write_cluster(reading: Cluster) -> dict[str, object]:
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


def _member(reading: Cluster, member: Member) -> dict[str, object]:
    derived = pictures.role(reading, member.name)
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


def read_cluster(scope: str, document: Mapping[str, object]) -> Cluster:
    """Returns what the document says of the members and their roles. It has few of the settings."""
    rows = {str(row.get("name")): row for row in json_values.rows(document.get("members"))}
    roles = {name: str(row.get("role")) for name, row in rows.items()}
    leader = next((name for name, role in roles.items() if role.endswith("leader")), None)
    standbys = tuple(name for name, role in roles.items() if role.endswith("_standby"))
    mode = SyncMode.QUORUM if "quorum_standby" in roles.values() else SyncMode.ON
    settings = Settings(
        pause=bool(document.get("pause")),
        synchronous_mode=mode if standbys else SyncMode.OFF,
        standby_cluster=StandbyCluster() if Role.STANDBY_LEADER in roles.values() else None,
    )
    members = tuple(_read_member(scope, name, row) for name, row in rows.items())
    holder = Leader(MemberName(leader), Revision(0)) if leader else None
    return Cluster(scope, holder, members, settings=settings, sync=SyncState(leader, standbys))


def _read_member(scope: str, name: str, row: Mapping[str, object]) -> Member:
    host = json_values.text(row.get("host"))
    url = addresses.postgres_url(host, json_values.integer(row.get("port")) or 5432) if host else None
    return member_document.from_mapping(name, {**row, "conn_url": url})._replace(
        state=membership.SILENT, cluster=ClusterId(scope)
    )
