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


def write_cluster(cluster: Cluster) -> dict[str, object]:
    """Returns the document, with the members in the order of their names.

    Their roles are derived from the leader lock and `/sync`. Their lag is in bytes behind the leader's last published LSN.
    """
    members = sorted(cluster.members, key=lambda member: member.name)
    document: dict[str, object] = {
        "members": [_write_member(cluster, member) for member in members],
        "scope": cluster.scope,
    }
    if cluster.settings.pause:
        document["pause"] = True
    return document | scheduled_switchover(cluster)


def scheduled_switchover(cluster: Cluster) -> dict[str, object]:
    """Returns the field `scheduled_switchover` as a mapping, which is empty if no switchover is scheduled."""
    request = cluster.failover_request
    if request is None or request.scheduled_at is None:
        return {}
    switchover = {"at": request.scheduled_at.isoformat(), "from": request.leader, "to": request.destination}
    return {"scheduled_switchover": {key: value for key, value in switchover.items() if value}}


def _write_member(cluster: Cluster, member: Member) -> dict[str, object]:
    state = pictures.shown_state(cluster, member)
    document: dict[str, object] = {
        "name": member.name,
        "role": pictures.role(cluster, member.name),
        "state": "" if state == "unknown" else state,
        "api_url": member.api_url,
    }
    address = addresses.host_port(member.conn_url) if member.conn_url else None
    if address is not None:
        host, port = address
        document |= {"host": host, "port": port}
    stored = member_document.to_mapping(member)
    copied_keys = ("site", "timeline", "pending_restart", "pending_restart_reason", "scheduled_restart", "tags")
    document |= {key: stored[key] for key in copied_keys if key in stored}
    if member.name != cluster.leader_name:
        leader_lsn = cluster.status.optime
        document |= _lsn_and_lag("receive_", member.receive_lsn, leader_lsn)
        document |= _lsn_and_lag("replay_", member.replay_lsn, leader_lsn)
        document |= _lsn_and_lag("", member.xlog_location, leader_lsn)
    return document


def _lsn_and_lag(prefix: str, lsn: Lsn | None, leader_lsn: Lsn) -> dict[str, object]:
    """Returns the fields `lsn` and `lag` with this prefix. Both are `unknown` if the position is missing or zero."""
    if not lsn:
        return {f"{prefix}lsn": "unknown", f"{prefix}lag": "unknown"}
    return {f"{prefix}lsn": lsns.show(lsn), f"{prefix}lag": lsns.lag(leader_lsn, lsn)}


def read_cluster(scope: str, document: Mapping[str, object]) -> Cluster:
    """Returns the cluster as far as the document shows it: the members, their roles, and only a few of the settings.

    The command line uses it when it cannot read the DCS. The roles are `leader`, `standby_leader`, `sync_standby`,
    `quorum_standby` and `replica`, and the synchronous mode is inferred from them.
    """
    rows = {str(row.get("name")): row for row in json_values.rows(document.get("members"))}
    roles = {name: str(row.get("role")) for name, row in rows.items()}
    leader = next((name for name, role in roles.items() if role.endswith("leader")), None)
    sync_standbys = tuple(name for name, role in roles.items() if role.endswith("_standby"))
    mode = SyncMode.QUORUM if "quorum_standby" in roles.values() else SyncMode.ON
    settings = Settings(
        pause=bool(document.get("pause")),
        synchronous_mode=mode if sync_standbys else SyncMode.OFF,
        standby_cluster=StandbyCluster() if Role.STANDBY_LEADER in roles.values() else None,
    )
    members = tuple(_read_member(scope, name, row) for name, row in rows.items())
    unknown_revision = Revision(0)  # the document has no revisions of the DCS
    leader_lock = Leader(MemberName(leader), unknown_revision) if leader else None
    return Cluster(scope, leader_lock, members, settings=settings, sync=SyncState(leader, sync_standbys))


def _read_member(scope: str, name: str, row: Mapping[str, object]) -> Member:
    """Returns a member from its row. Its state is `SILENT`, as for any known member whose key was not read from the DCS."""
    host = json_values.text(row.get("host"))
    url = addresses.postgres_url(host, json_values.integer(row.get("port")) or 5432) if host else None
    return member_document.from_mapping(name, {**row, "conn_url": url})._replace(
        state=membership.SILENT, cluster=ClusterId(scope)
    )
