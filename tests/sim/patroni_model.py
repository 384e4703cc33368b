"""Strips keys and answers down to what Patroni 4.1 or 3.0.2 would report of the same server. Pure."""

import json
from collections.abc import Mapping
from typing import Any

from pgctl.dcs import keys

VERSIONS = ("4.1.0", "3.0.2")
OLD = VERSIONS[-1]
_UNKNOWN_KEYS = (keys.EVENTS, keys.PROMOTION, keys.BACKUP)
_UNKNOWN_FIELDS = frozenset({"pgctl", "site", "current_site", "lost_slots", "local_commits", "retain_members"})
_LATER_FIELDS = frozenset({"replication_state", "receive_lsn", "replay_lsn", "pending_restart_reason", "retain_slots"})
_IN_KEY_AS_IN_STATUS = ("state", "role", "pending_restart", "pending_restart_reason")
_OF_SERVER = ("xlog_location", "receive_lsn", "replay_lsn", "replication_state", "timeline")


def document(text: str, version: str) -> str:
    """Returns a member's key, its status, or the key `status`."""
    unknown = _UNKNOWN_FIELDS | _LATER_FIELDS if version == OLD else _UNKNOWN_FIELDS
    fields = {name: value for name, value in json.loads(text).items() if name not in unknown}
    for change in (fields.get("pending_restart_reason") or {}).values():
        change.pop("waits", None)
    if "scheduled_restart" in fields:
        restart = fields["scheduled_restart"]
        fields["scheduled_restart"] = {name: value for name, value in restart.items() if name not in ("by", "stage")}
    if version == OLD:
        if fields.get("role") == "primary":
            fields["role"] = "master"
        if "version" in fields:
            fields["version"] = version
        if "patroni" in fields:
            fields["patroni"] = {"version": version, "scope": fields["patroni"]["scope"]}
        fields.pop("slots", None)  # it publishes only those that the settings list
    return json.dumps(fields)


def key(agents_key: str, status: Mapping[str, Any], version: str, *, has_action: bool, has_received: bool) -> str:
    """Returns the key of a member with that status. During an action, such as a restart, it says nothing of the WAL.

    Unlike the status, it has no received position before the server has asked for WAL.
    """
    left_out = (*_IN_KEY_AS_IN_STATUS, *_OF_SERVER)
    fields = {name: value for name, value in json.loads(agents_key).items() if name not in left_out}
    fields |= {name: status.get(name) for name in _IN_KEY_AS_IN_STATUS}
    if "xlog" in status and not has_action:
        wal = status["xlog"]
        fields |= {
            "xlog_location": wal.get("location") or max(wal["received_location"], wal["replayed_location"]),
            "receive_lsn": wal.get("received_location") if has_received else None,
            "replay_lsn": wal.get("replayed_location"),
            "replication_state": status.get("replication_state"),
            "timeline": status["timeline"],
        }
    return document(json.dumps({name: value for name, value in fields.items() if value is not None}), version)


def restart_failed(version: str) -> str:
    """Returns the state from a failed restart until the next attempt to start."""
    return "restart failed (start failed)" if version == OLD else "restart failed"


def cluster_keys(values: dict[str, str], version: str) -> dict[str, str]:
    """Returns the keys of a cluster in which no member has ever run pgctl's agent."""
    known = {key: value for key, value in values.items() if key not in _UNKNOWN_KEYS}
    if keys.STATUS in known:
        known[keys.STATUS] = document(known[keys.STATUS], version)
    return known
