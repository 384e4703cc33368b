"""The document in which an agent passes a reading of the DCS on to the holder of an access file. Pure."""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.dcs import keys
from pgctl.dcs.store import Item, Snapshot
from pgctl.model.documents import cluster_documents, member_document
from pgctl.model.features import backups
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServer, DcsServers, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings import secret_settings
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.model.values import json_codec, json_values

_AS_STORED = frozenset({
    keys.LEADER, keys.INITIALIZE, keys.STATUS, keys.OPTIME, keys.HISTORY, keys.FAILOVER, keys.SYNC, keys.FAILSAFE,
    keys.PROMOTION, keys.UPGRADE, keys.DRAINS,
})  # fmt: skip
"""The keys without secrets. A new key is not passed on until it is listed."""
_POLLED_EVERY = 30.0
"""Seconds between the polls of an agent that does not say when it made its last one."""


class RelayedReading(NamedTuple):
    """`alarms` and `etcd_members` are as the agent last saw them."""

    scope: str
    snapshot: Snapshot
    alarms: tuple[Alarm, ...] = ()
    etcd_members: tuple[EtcdStatus, ...] = ()
    etcd_age: float = 0.0
    """The agent has polled `etcd_members` so many seconds ago."""
    has_drains: bool = True
    """An earlier release leaves out the key `drains`."""
    dcs: DcsServers = NOT_REPLICATED
    """The servers of a DCS that `pgctl setup` does not run. They are as old as `etcd_age` says."""


def write(reading: RelayedReading) -> str:
    """Returns the document, which has no secrets and no hashes of any."""
    items = {
        key: {"value": value, "revision": item.revision}
        for key, item in reading.snapshot.items.items()
        if (value := _public_value(key, item.value)) is not None
    }
    return json_values.dump(
        {
            "scope": reading.scope,
            "keys": items,
            "alarms": [alarm._asdict() for alarm in reading.alarms],
            "etcd_members": [member._asdict() for member in reading.etcd_members],
            "etcd_age_s": round(reading.etcd_age, 3),
            "has_drains": reading.has_drains,
            "dcs": reading.dcs._asdict() | {"servers": [server._asdict() for server in reading.dcs.servers]},
        }
    )


def read(text: str) -> RelayedReading | None:
    """Reverses `write`, or returns None for any other text. The snapshot itself has no revision."""
    document = json_values.fields(json_values.load(text))
    scope = json_values.text(document.get("scope"))
    stored = json_values.mapping(document.get("keys"))
    if not scope or stored is None:
        return None
    items = {}
    for key, fields in stored.items():
        match fields:
            case {"value": str(value), "revision": int(revision)}:
                items[key] = Item(value, Revision(revision))
            case _:
                return None
    return RelayedReading(
        scope,
        Snapshot(items, Revision(0)),
        tuple(json_codec.read_stored(Alarm, row) for row in json_values.rows(document.get("alarms"))),
        tuple(json_codec.read_stored(EtcdStatus, row) for row in json_values.rows(document.get("etcd_members"))),
        json_values.seconds(document.get("etcd_age_s", _POLLED_EVERY)) or 0.0,
        json_values.flag(document.get("has_drains")),
        _read_dcs(json_values.fields(document.get("dcs"))),
    )


def _read_dcs(fields: Mapping[str, object]) -> DcsServers:
    if not fields:
        return DcsServers(unknown="the agent does not pass on the servers of the DCS")
    servers = (
        DcsServer(
            str(row.get("name")),
            str(row.get("address")),
            next((health for health in Health if health == row.get("health")), Health.UNCHECKED),
            str(row.get("why")),
            json_values.texts(row.get("hosts")),
            json_values.texts(row.get("members")),
        )
        for row in json_values.rows(fields.get("servers"))
    )
    return DcsServers(str(fields.get("product")), tuple(servers), json_values.text(fields.get("unknown")))


def _public_value(key: str, value: str) -> str | None:
    """Returns what may be shown of a key, or None if nothing."""
    if key == keys.CONFIG:
        config = cluster_documents.read_config(value)
        if config is None:
            return "unreadable"
        return cluster_documents.write_config(secret_settings.for_access_files(config))
    if key == keys.BACKUP:
        repositories = (each._replace(configuration="", proposed="") for each in backups.read(value))
        return json_values.dump(backups.to_mapping(backups.BackupState(*repositories)))
    if key == keys.EVENTS:
        return _public_events(value)
    if name := keys.member_name(key):
        return _public_member(name, value)
    return value if key in _AS_STORED else None


def _public_events(text: str) -> str:
    """Leaves out the hash of the settings, against which guesses at a hidden password could be checked."""
    document = json_values.fields(json_values.load(text))
    seen = json_values.fields(document.get("seen"))
    return json_values.dump({**document, "seen": {**seen, "config": ""}}) if seen else text


def _public_member(name: str, text: str) -> str:
    """Hides the secrets that wait for a restart, which Patroni and earlier releases write into their keys."""
    field = "pending_restart_reason"
    reasons = member_document.to_mapping(member_document.read_member(name, text)).get(field)
    return json_values.dump({**json_values.fields(json_values.load(text)), field: reasons}) if reasons else text
