"""The *leader record* is what a member keeps on its disk about the last leader, for an outage of the DCS. Pure.

`ha.outage.resumption` has the proof that rests on it.
"""

import hashlib
import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import json_codec, json_values


class ReplicationSettings(NamedTuple):
    """These parts of a server's configuration follow from the DCS. `ServerConfig` explains them."""

    upstream: str = ""
    upstream_url: str = ""
    sync_names: str | None = None
    hot_standby_feedback: bool = False
    sync_slots: bool = False
    confirm_slots: tuple[str, ...] = ()


class LeaderRecord(NamedTuple):
    """`owner` has seen `leader` hold the leader lock, and has since done nothing to replace it."""

    owner: str
    """A clone or a rewind copies the record of its source, which says nothing about this member."""
    leader: str
    state: str
    """This is the `checksum` of the DCS at that time."""
    members: Mapping[str, str] = MappingProxyType({})
    """This is `/failsafe`."""
    sync: SyncState = SyncState()
    identifier: str = ""
    timeline: int = 0
    """Only the leader records its timeline."""
    failsafe_ttl: float = 0.0
    """Only the leader records this field of `/status`."""
    without_record: tuple[str, ...] = ()
    """These listed members run Patroni, and so keep no record."""
    objectors: tuple[str, ...] = ()
    """These members have answered that they do not vouch for the owner, which only a leader lock can change."""
    other_states: Mapping[str, str] = MappingProxyType({})
    """These members had another `state` while the owner led by their promises, as they had missed its last change."""
    replication: ReplicationSettings = ReplicationSettings()

    @property
    def is_leaders(self) -> bool:
        return self.owner == self.leader

    @property
    def others(self) -> tuple[tuple[str, str], ...]:
        """These are the name and API URL of each listed member but the owner."""
        return tuple((name, url) for name, url in sorted(self.members.items()) if name != self.owner)

    @property
    def expected_states(self) -> dict[str, str]:
        """Each other member vouches for the owner by a record with this state."""
        return {name: self.other_states.get(name, self.state) for name, _api_url in self.others}

    @property
    def permits_resumption(self) -> bool:
        """Whether there are other members, and all of them could vouch for the leader."""
        return len(self.members) > 1 and not self.without_record and not self.objectors


def checksum(cluster: Cluster, leader: str) -> str:
    """Returns a value that changes with everything in the DCS that decides who may lead after `leader`.

    It is stored, and members compare theirs. So every release must compute the same one.
    """
    claim = (cluster.timeline_claim.timeline, cluster.timeline_claim.member)
    return _hash((cluster.scope, cluster.initialize, leader, cluster.failsafe, cluster.sync, claim, cluster.config))


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True, default=json_values.plain).encode()).hexdigest()[:16]


def write(record: LeaderRecord) -> dict[str, object]:
    document = json_codec.write_plain(record)
    return {"record": document, "checksum": _hash(document)}


def read(document: Mapping[str, object]) -> LeaderRecord | None:
    """Returns the record, or None if it is damaged. A record that was read only in part could lack a member."""
    fields = json_values.mapping(document.get("record"))
    if not fields or document.get("checksum") != _hash(fields):
        return None
    return json_codec.read_stored(LeaderRecord, fields)
