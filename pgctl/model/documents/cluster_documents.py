"""Reads and writes the cluster's documents: the values of its DCS keys. Reading is lenient; writing gives compact JSON.

No function here raises on any text. `dcs.cluster_store` knows which key holds which document. The functions for members are
in `member_document`, and are exported here too.
"""

import re
from collections.abc import Mapping
from functools import lru_cache

from pgctl.model.documents.member_document import read_member as read_member
from pgctl.model.documents.member_document import write_member as write_member
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import MemberName
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Consumers, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import json_codec, json_values
from pgctl.model.wal.history import History, HistoryLine, TimelineClaim
from pgctl.model.wal.lsns import Lsn

_LEGACY_FAILOVER_REQUEST = r'([^:{}\[\]"]*):([^:{}\[\]"]*)\Z'
"""`leader:candidate`, without any character that JSON would have."""


def read_leader(text: str) -> MemberName | None:
    """Returns the name of the member that holds the leader lock, byte for byte; None for an empty value."""
    return MemberName(text) if text else None


def read_initialize(text: str) -> str:
    """Returns the system identifier, or an empty text during the bootstrap. The leader overwrites an invalid one."""
    return text.strip()


def read_config(text: str) -> Mapping[str, object] | None:
    """Returns the stored settings as written; None when it is no JSON object."""
    return json_values.mapping(json_values.load(text))


def write_config(config: Mapping[str, object]) -> str:
    return json_values.dump(settings_document.plain_numbers(config))


def read_status(text: str) -> Status:
    """Reads `/status`, which may be a bare position. A field of a wrong type is absent; an unusable slot position is 0."""
    value = json_values.load(text)
    if isinstance(value, int):
        return Status(optime=json_values.position(value) or Lsn(0))
    document = json_values.fields(value)
    retain_slots = json_values.nested(document.get("retain_slots"))
    return Status(
        optime=json_values.position(document.get("optime")) or Lsn(0),
        slots=_read_positions(document.get("slots")),
        retain_slots=tuple(name for name in _list_or_empty(retain_slots) if isinstance(name, str)),
        lost_slots=json_values.texts(document.get("lost_slots")),
        local_commits=json_values.text(document.get("local_commits")) or "",
        current_site=json_values.name(document.get("current_site")),
        retain_members=json_values.texts(document.get("retain_members")),
        failsafe_ttl=json_values.seconds(document.get("failsafe_ttl")) or 0.0,
        confirmed=_read_positions(document.get("confirmed")),
        consumers=_read_consumers(json_values.fields(json_values.nested(document.get("consumers")))),
        conn_url=json_values.text(document.get("conn_url")) or None,
    )


def _read_consumers(document: Mapping[str, object]) -> Consumers:
    return Consumers(
        primary=json_values.text(document.get("primary")) or "",
        timeline=json_values.integer(document.get("timeline")) or 0,
        awaited=json_values.texts(document.get("awaited")),
        logical=json_values.texts(document.get("logical")),
        physical=json_values.texts(document.get("physical")),
        claimed=json_values.integer(document.get("claimed")) or 0,
        ignored={slot: json_values.text(name) or "" for slot, name in json_values.fields(document.get("ignored")).items()},
        synchronized=json_values.texts(document.get("synchronized")),
    )


def _read_positions(value: object) -> dict[str, int]:
    return {name: json_values.position(lsn) or 0 for name, lsn in json_values.fields(json_values.nested(value)).items()}


def read_optime(text: str) -> Status:
    """Reads the key `optime/leader`, a decimal position that stands in for an absent `/status`."""
    return Status(optime=json_values.position(text) or Lsn(0))


def write_status(status: Status) -> str:
    document: dict[str, object] = {"optime": status.optime}
    if status.slots:
        document["slots"] = dict(status.slots)
    if status.confirmed:
        document["confirmed"] = dict(status.confirmed)
    if status.retain_slots:
        document["retain_slots"] = sorted(status.retain_slots)
    if status.retain_members:
        document["retain_members"] = list(status.retain_members)
    if status.lost_slots:
        document["lost_slots"] = list(status.lost_slots)
    if any(status.consumers):
        document["consumers"] = {name: value for name, value in status.consumers._asdict().items() if value}
    if status.local_commits:
        document["local_commits"] = status.local_commits
    if status.current_site:
        document["current_site"] = status.current_site
    if status.failsafe_ttl:
        document["failsafe_ttl"] = status.failsafe_ttl
    if status.conn_url:
        document["conn_url"] = status.conn_url
    return json_values.dump(document)


def read_sync(text: str) -> SyncState:
    """Returns the synchronous state; not active if it is unreadable, or has no leader or no valid quorum."""
    document = json_values.fields(json_values.load(text))
    leader = json_values.text(document.get("leader"))
    quorum = json_values.integer(document["quorum"]) if document.get("quorum") is not None else 0
    if leader is None or quorum is None:
        return SyncState()
    names = document.get("sync_standby")
    listed_names = names.split(",") if isinstance(names, str) else json_values.texts(names)
    standbys = tuple(name.strip() for name in listed_names if name.strip())
    return SyncState(leader=leader, standbys=standbys, quorum=max(0, quorum))


def write_sync(sync: SyncState) -> str:
    """Returns the object that Patroni writes; `{}` when not active."""
    if not sync.active:
        return "{}"
    standbys = ",".join(sorted(sync.standbys)) or None
    return json_values.dump({"leader": sync.leader, "sync_standby": standbys, "quorum": sync.quorum})


@lru_cache(maxsize=1)  # every cycle reads it, and it grows with each promotion
def read_history(text: str) -> History:
    """Reads `/history`, and drops unusable lines.

    The history is `known` only if it is an array that is empty or ends in a usable line.
    """
    value = json_values.load(text)
    if not isinstance(value, list):
        return History()
    lines = [_read_history_line(row) for row in value]
    known = not lines or lines[-1] is not None
    return History(tuple(line for line in lines if line is not None), known)


def write_history(history: History) -> str:
    return json_values.dump([_write_history_line(line) for line in history.lines])


def read_promotion(document: Mapping[str, object]) -> History:
    """Reads the copy of the last line of `/history` that a member keeps in its data directory, and reports in its status.

    The result is not `known` unless the line names the member that was promoted.
    """
    line = _read_history_line(document.get("last_promotion"))
    return History((line,), known=True) if line is not None and line.leader else History()


def write_promotion(history: History) -> dict[str, object]:
    return {"last_promotion": _write_history_line(history.lines[-1])} if history.lines else {}


def _read_history_line(row: object) -> HistoryLine | None:
    """Reads `[timeline, lsn, reason, timestamp, leader]`, of which the last two may be missing."""
    if not isinstance(row, list) or not 3 <= len(row) <= 5:
        return None
    timeline = json_values.timeline(row[0])
    lsn = json_values.position(row[1])
    if timeline is None or lsn is None:
        return None
    reason = _text_at(row, 2)
    timestamp = _text_at(row, 3)
    leader = _text_at(row, 4)
    return HistoryLine(timeline, lsn, reason, timestamp, leader, fields=len(row))


def _text_at(row: list[object], index: int) -> str:
    """Returns the row's item at that index, or an empty text if the item is missing or is no text."""
    value = row[index] if index < len(row) else None
    return value if isinstance(value, str) else ""


def _write_history_line(line: HistoryLine) -> list[object]:
    """Returns the fields of a line: as many as it was stored with, or more if later ones have a value."""
    row: list[object] = [line.timeline, line.lsn, line.reason, line.timestamp, line.leader]
    min_length = max(3, line.fields)  # the timeline, the LSN and the reason are always written
    while len(row) > min_length and not row[-1]:
        row.pop()
    return row


def read_timeline_claim(text: str) -> TimelineClaim:
    """Reads the key `promotion`: the highest timeline that a member was about to open."""
    document = json_values.fields(json_values.load(text))
    return json_codec.read_stored(TimelineClaim, document, timeline=json_values.timeline(document.get("timeline")) or 0)


def write_timeline_claim(claim: TimelineClaim) -> str:
    optional = {"without_lock": True} if claim.without_lock else {}
    return json_values.dump({"timeline": claim.timeline, "member": claim.member, **optional})


def read_failover_request(text: str) -> FailoverRequest | None:
    """Returns the request in `failover`, None when there is none. A time that cannot be read becomes `schedule_error`.

    Accepts the old form `leader:candidate`, but does not mistake broken JSON for it.
    """
    value = json_values.load(text)
    if value is None:
        legacy = re.match(_LEGACY_FAILOVER_REQUEST, text)
        value = {"leader": legacy[1].strip(), "member": legacy[2].strip()} if legacy else None
    document = json_values.fields(value)
    leader = json_values.name(document.get("leader"))
    candidate = json_values.name(document.get("member"))
    if leader is None and candidate is None:
        return None
    scheduled_at, error = json_values.timestamp(document.get("scheduled_at"))
    expected_leader = document.get("expected_leader")
    return FailoverRequest(
        leader=leader,
        candidate=candidate,
        scheduled_at=scheduled_at,
        schedule_error=error,
        by=json_values.text(document.get("by")) or "",
        restored_to=json_values.text(document.get("restored_to")) or "",
        allow_slot_loss=json_values.flag(document.get("allow_slot_loss")),
        allow_hazard=json_values.flag(document.get("allow_hazard")),
        site=None if candidate else json_values.name(document.get("site")),
        expected_leader=expected_leader if isinstance(expected_leader, str) else None,
    )


def write_failover_request(request: FailoverRequest | None) -> str:
    """Returns the document of a request, without empty fields. `{}` means that there is no request."""
    if request is None:
        return "{}"
    scheduled_at = request.scheduled_at.isoformat() if request.scheduled_at else None
    patroni_fields = {
        "leader": request.leader,
        "member": request.candidate,
        "site": request.site,
        "scheduled_at": scheduled_at,
        "by": request.by,
    }
    pgctl_fields = {
        "restored_to": request.restored_to,
        "allow_slot_loss": request.allow_slot_loss,
        "allow_hazard": request.allow_hazard,
    }
    document = {key: value for key, value in (*patroni_fields.items(), *pgctl_fields.items()) if value}
    if request.expected_leader is not None:  # an empty one says that there was no leader
        document["expected_leader"] = request.expected_leader
    return json_values.dump(document)


_UPGRADE_KEYS = {"method": "way", "new_primary": "first", "rollback_member": "back", "rollback_step": "back_step"}
"""The fields of an `UpgradePlan` that are stored under another key."""


def read_upgrade(text: str) -> UpgradePlan:
    document = json_values.fields(json_values.load(text))
    by_field = {name: document.get(_UPGRADE_KEYS.get(name, name)) for name in UpgradePlan._fields}
    plan = json_codec.read_stored(UpgradePlan, by_field)
    return plan if plan.to else UpgradePlan()  # a document without a target version is no plan


def write_upgrade(plan: UpgradePlan) -> str:
    """Returns the document of an upgrade, without empty fields."""
    return json_values.dump({_UPGRADE_KEYS.get(name, name): value for name, value in plan._asdict().items() if value})


def read_failsafe(text: str) -> Mapping[str, str] | None:
    """Reads `/failsafe`, which has the API URL of each member. A member with an unusable URL is kept, with an empty one."""
    document = json_values.mapping(json_values.load(text))
    return None if document is None else {name: json_values.text(url) or "" for name, url in document.items()}


def write_failsafe(failsafe: Mapping[str, str]) -> str:
    return json_values.dump(dict(failsafe))


# --- checks of a document's form, for warnings ---


@lru_cache(maxsize=64)  # every cycle asks for each key, also for the long ones that seldom change
def is_object(text: str) -> bool:
    """Returns whether the text is a JSON object. An empty text and null stand for an absent one, and are valid too."""
    return text in ("", "null") or json_values.mapping(json_values.load(text)) is not None


@lru_cache(maxsize=1)
def is_history(text: str) -> bool:
    return isinstance(json_values.load(text), list)


def is_status(text: str) -> bool:
    """Returns whether the text is an object or a bare position."""
    value = json_values.load(text)
    return text == "null" or json_values.integer(value) is not None or json_values.mapping(value) is not None


def is_failover_request(text: str) -> bool:
    """Returns whether the text is an object, or has the old form `leader:candidate`."""
    return is_object(text) or re.match(_LEGACY_FAILOVER_REQUEST, text) is not None


def is_identifier(text: str) -> bool:
    """Returns whether the text can be a system identifier: ten digits or more, or empty as during the bootstrap."""
    value = read_initialize(text)
    return not value or (value.isdigit() and len(value) >= 10)


def _list_or_empty(value: object) -> list[object]:
    return value if isinstance(value, list) else []
