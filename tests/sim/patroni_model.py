"""Strips keys and answers down to what Patroni 4.1 or 3.0.2 would report of the same server. Pure."""

import json

from pgctl.dcs import keys

VERSIONS = ("4.1.0", "3.0.2")
OLD = VERSIONS[-1]
_UNKNOWN_KEYS = (keys.EVENTS, keys.PROMOTION, keys.BACKUP)
_UNKNOWN_FIELDS = frozenset({"pgctl", "site", "lost_slots", "local_commits"})
_LATER_FIELDS = frozenset({"replication_state", "receive_lsn", "replay_lsn", "pending_restart_reason", "retain_slots"})


def document(text: str, version: str) -> str:
    """Returns a member's key, its status, or the key `status`."""
    unknown = _UNKNOWN_FIELDS | _LATER_FIELDS if version == OLD else _UNKNOWN_FIELDS
    fields = {name: value for name, value in json.loads(text).items() if name not in unknown}
    if version == OLD:
        if fields.get("role") == "primary":
            fields["role"] = "master"
        if "version" in fields:
            fields["version"] = version
        if "patroni" in fields:
            fields["patroni"] = {"version": version, "scope": fields["patroni"]["scope"]}
        fields.pop("slots", None)  # it publishes only those that the settings list
    return json.dumps(fields)


def cluster_keys(values: dict[str, str], version: str) -> dict[str, str]:
    """Returns the keys of a cluster in which no member has ever run pgctl's agent."""
    known = {key: value for key, value in values.items() if key not in _UNKNOWN_KEYS}
    if keys.STATUS in known:
        known[keys.STATUS] = document(known[keys.STATUS], version)
    return known
