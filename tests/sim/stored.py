"""What the store holds, as the checkers' record tells of it: a look from outside, without a member's way to the store."""

from pgctl.dcs import keys
from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import events
from pgctl.model.settings import settings_document, settings_table
from pgctl.model.stored import drains
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History
from tests.inproc import SharedStore


def holder(shared_store: SharedStore) -> str | None:
    return _text(shared_store, keys.LEADER)


def sync(shared_store: SharedStore) -> SyncState:
    text = _text(shared_store, keys.SYNC)
    return SyncState() if text is None else cluster_documents.read_sync(text)


def failover_request(shared_store: SharedStore) -> FailoverRequest | None:
    text = _text(shared_store, keys.FAILOVER)
    return None if text is None else cluster_documents.read_failover_request(text)


def drained(shared_store: SharedStore) -> frozenset[str]:
    text = _text(shared_store, keys.DRAINS)
    return frozenset(() if text is None else drains.read(text))


def optime(shared_store: SharedStore) -> int:
    text = _text(shared_store, keys.STATUS)
    return 0 if text is None else cluster_documents.read_status(text).optime


def known_position(shared_store: SharedStore, member: str) -> int:
    """The LSN that this member must have according to `/status`: that of the leader, or that of the standby's slot."""
    status = cluster_documents.read_status(_text(shared_store, keys.STATUS) or "{}")
    return status.optime if sync(shared_store).leads(member) else status.slots.get(member, 0)


def latest_timeline(shared_store: SharedStore) -> int:
    text = _text(shared_store, keys.HISTORY)
    return 1 if text is None else cluster_documents.read_history(text).timeline


def histories(shared_store: SharedStore) -> tuple[events.EventHistory, History]:
    journal = events.read(_text(shared_store, keys.EVENTS) or "")
    return journal, cluster_documents.read_history(_text(shared_store, keys.HISTORY) or "")


def paused(shared_store: SharedStore) -> bool:
    config = cluster_documents.read_config(_text(shared_store, keys.CONFIG) or "{}") or {}
    return config.get("pause") is True


def strict(shared_store: SharedStore) -> object:
    config = cluster_documents.read_config(_text(shared_store, keys.CONFIG) or "{}") or {}
    return config.get("synchronous_mode_strict")


def read_settings(shared_store: SharedStore) -> settings_table.Settings:
    return settings_document.read(cluster_documents.read_config(_text(shared_store, keys.CONFIG) or "{}"))[0]


def ttl(shared_store: SharedStore) -> float:
    return read_settings(shared_store).ttl


def revision(shared_store: SharedStore, key: str) -> int:
    row = shared_store.rows.get(key)
    return 0 if row is None else row.revision


def _text(shared_store: SharedStore, key: str) -> str | None:
    row = shared_store.rows.get(key)
    return None if row is None else row.value
