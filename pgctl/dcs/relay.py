"""Writes and reads the document in which an agent relays a reading of the DCS to a client. Pure.

Such a client has an *access file* (`pgctl access new`): it may call the agents' REST API, but cannot log in to the DCS. The
document therefore leaves out all secrets.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.dcs import keys
from pgctl.dcs.store import NO_REVISION, Item, Snapshot
from pgctl.model.documents import cluster_documents, member_document
from pgctl.model.features import backups
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, Contradiction, DcsServer, DcsServers, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings import secret_settings
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.model.values import json_codec, json_values

_PUBLIC_KEYS = frozenset({
    keys.LEADER, keys.INITIALIZE, keys.STATUS, keys.OPTIME, keys.HISTORY, keys.FAILOVER, keys.SYNC, keys.FAILSAFE,
    keys.PROMOTION, keys.UPGRADE, keys.DRAINS,
})  # fmt: skip
"""The keys without secrets. A new key is not passed on until it is listed."""


class RelayedReading(NamedTuple):
    """A snapshot of one cluster's keys, with the state of the DCS's servers as the agent last saw it."""

    scope: str
    snapshot: Snapshot
    alarms: tuple[Alarm, ...] = ()
    etcd_members: tuple[EtcdStatus, ...] = ()
    """The members of the etcd that `pgctl setup` runs; empty for any other DCS."""
    etcd_age: float = 0.0
    """Seconds since the agent polled the DCS's servers, whether they are in `etcd_members` or in `dcs`."""
    dcs: DcsServers = NOT_REPLICATED
    """The servers of a DCS that `pgctl setup` does not run."""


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
            "has_drains": True,  # or the last release's command line asks the other agents too
            "dcs": _write_dcs_servers(reading.dcs),
        }
    )


def read(text: str) -> RelayedReading | None:
    """Reverses `write`, or returns None for any other text. The snapshot itself has no revision."""
    document = json_values.fields(json_values.load(text))
    scope = json_values.text(document.get("scope"))
    stored_keys = json_values.mapping(document.get("keys"))
    if not scope or stored_keys is None:
        return None
    items = {}
    for key, fields in stored_keys.items():
        match fields:
            case {"value": str(value), "revision": int(revision)}:
                items[key] = Item(value, Revision(revision))
            case _:
                return None
    return RelayedReading(
        scope=scope,
        snapshot=Snapshot(items, NO_REVISION),
        alarms=tuple(json_codec.read_stored(Alarm, row) for row in json_values.rows(document.get("alarms"))),
        etcd_members=tuple(
            json_codec.read_stored(EtcdStatus, row) for row in json_values.rows(document.get("etcd_members"))
        ),
        etcd_age=json_values.seconds(document.get("etcd_age_s")) or 0.0,
        dcs=_read_dcs_servers(json_values.fields(document.get("dcs"))),
    )


def _write_dcs_servers(dcs: DcsServers) -> dict[str, object]:
    return dcs._asdict() | {
        "servers": [server._asdict() for server in dcs.servers],
        "removed": [server._asdict() for server in dcs.removed],
        "contradictions": [contradiction._asdict() for contradiction in dcs.contradictions],
    }


def _read_dcs_servers(fields: Mapping[str, object]) -> DcsServers:
    if not fields:
        return DcsServers(unknown="the agent does not pass on the servers of the DCS")
    return DcsServers(
        product=str(fields.get("product")),
        servers=tuple(map(_read_server, json_values.rows(fields.get("servers")))),
        unknown=json_values.text(fields.get("unknown")),
        is_unanswered=json_values.flag(fields.get("is_unanswered")),
        removed_unknown=json_values.text(fields.get("removed_unknown")),
        removed=tuple(map(_read_server, json_values.rows(fields.get("removed")))),
        contradictions=tuple(
            json_codec.read_stored(Contradiction, row) for row in json_values.rows(fields.get("contradictions"))
        ),
    )


def _read_server(row: Mapping[str, object]) -> DcsServer:
    return DcsServer(
        name=str(row.get("name")),
        address=str(row.get("address")),
        health=_read_health(row.get("health")),
        why=str(row.get("why")),
        hosts=json_values.texts(row.get("hosts")),
        members=json_values.texts(row.get("members")),
    )


def _read_health(value: object) -> Health:
    """Returns the health of that name, or UNCHECKED for a name that this release does not know."""
    return next((health for health in Health if health == value), Health.UNCHECKED)


def _public_value(key: str, value: str) -> str | None:
    """Returns the key's value without its secrets, or None if the key is not relayed at all."""
    if key == keys.CONFIG:
        config = cluster_documents.read_config(value)
        if config is None:
            return "unreadable"  # not JSON either, so the client sees the fault, but no secret that the text may hold
        return cluster_documents.write_config(secret_settings.without_secrets(config))
    if key == keys.BACKUP:
        return _public_backups(value)
    if key == keys.EVENTS:
        return _public_events(value)
    if name := keys.member_name(key):
        return _public_member(name, value)
    return value if key in _PUBLIC_KEYS else None


def _public_backups(text: str) -> str:
    """Returns the state of the backups without the hashes of each repository's options and secrets."""
    repositories = (repository._replace(configuration="", proposed="") for repository in backups.read(text))
    return json_values.dump(backups.to_mapping(backups.BackupState(*repositories)))


def _public_events(text: str) -> str:
    """Returns the event history without its hash of the settings, which would let a client test guesses at a password."""
    document = json_values.fields(json_values.load(text))
    last_seen_state = json_values.fields(document.get("seen"))
    if not last_seen_state:
        return text
    return json_values.dump({**document, "seen": {**last_seen_state, "config": ""}})


def _public_member(name: str, text: str) -> str:
    """Returns a member's document with the secret values of its `pending_restart_reason` hidden.

    Patroni writes those values in plain text. Parsing the document hides them.
    """
    field = "pending_restart_reason"
    member = member_document.read_member(name, text)
    redacted_reasons = member_document.to_mapping(member).get(field)
    if not redacted_reasons:
        return text
    document = json_values.fields(json_values.load(text))
    return json_values.dump({**document, field: redacted_reasons})
