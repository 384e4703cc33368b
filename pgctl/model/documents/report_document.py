"""Writes and reads a member's report as the body of `/patroni`. No other file knows the keys of that body.

The body is Patroni's, and has pgctl's fields in the object `pgctl`. A field is converted by its type, and is left out if
it is unknown. The tables below list the exceptions. Reading never raises: a value of a wrong type is unknown.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, NamedTuple

from pgctl.model.documents import cluster_documents, member_document
from pgctl.model.members.identity import AgentId
from pgctl.model.members.member import PendingParameter, ScheduledRestart, empty_mapping
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.server.observations import DiskSpace, Lag, ProbeTrouble, WalPositions
from pgctl.model.server.server_state import WalEnd
from pgctl.model.server.serving import Wraparound
from pgctl.model.stored import membership
from pgctl.model.values import json_values
from pgctl.model.values.json_codec import REPORTED_FORMS, Codec, Form, read_flag
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn

_TOP = ""
_PATRONI = "patroni"
_OWN = "pgctl"
_PLACES = {
    "wal": (_TOP, "xlog"),
    "patroni_version": (_PATRONI, "version"),
    "scope": (_PATRONI, "scope"),
    "name": (_PATRONI, "name"),
    "pgctl_version": (_OWN, "version"),
    "errors": (_OWN, "quotes"),
}
"""The object and the key of each field that is not published under its name."""
_FIRST_OWN = MemberReport._fields.index("pgctl_version")
_FIRST_DETAIL = MemberReport._fields.index("lag")
_NULL_BESIDE = {"timeline": "wal", "rule": "looked_age_s"}
"""These fields are written as null if they are unknown and the other one is known."""
_SPARSE = (DiskSpace, ProbeTrouble, Wraparound)
"""These values leave out their unknown fields and empty texts."""

_Values = Mapping[str, Any]


def _reports_replication_state(values: _Values) -> bool:
    return "wal" in values and ("pgctl_version" in values or membership.reports_stream(values.get("patroni_version", "")))


_LEFT_OUT_IF_EMPTY: tuple[tuple[Callable[[_Values], bool], _Values], ...] = (
    (lambda values: True,
     {"sync_standby": False, "quorum_standby": False, "pause": False, "cluster_unlocked": False, "watchdog_failed": False,
      "failsafe_mode_is_active": False, "tags": empty_mapping(), "site": "", "pending_restart": False}),
    (lambda values: not values.get("pending_restart"), {"pending_restart_reason": ()}),
    (lambda values: "wal" in values, {"replication": ()}),
    (_reports_replication_state, {"replication_state": ""}),
    (lambda values: "pgctl_version" in values,
     {"archive_failure": "", "kept_data": (), "holdups": (), "final_lsn": False, "unbound": False, "replay_delayed": False,
      "checkpointer_busy": False, "replay_hangs": False, "withdrawn": "", "unready_slots": (), "restored_to": "",
      "may_lead_in_s": 0.0, "current_lsn": False, "installed": "", "new_binaries": False, "hazard": "",
      "holds_address": False, "trials_under_way": False, "trials_left": 0}),
    (lambda values: "lag" in values, {"errors": ()}),
    (lambda values: "failed_trials" in values,
     {"async_subscriptions": (), "collations": empty_mapping(), "unlogged_tables": (), "damaged_pages": (),
      "untried_databases": 0}),
    (lambda values: "failed_trials" in values and "lag" in values,
     {"checksum_failures": (), "sound_pages": (), "obstacles": (), "limits": (), "volumes": (), "edits": ()}),
)  # fmt: skip
"""Patroni and earlier releases leave these fields out if they are empty, and so does this one. Each row says when a
missing field is known to be empty. Add no field here: an earlier release would seem to report it.
"""


def write(report: MemberReport) -> dict[str, object]:
    """Returns the body. It has the details only if the report `is_detailed`."""
    body: dict[str, Any] = {}
    for field, value in zip(_fields(), report if report.is_detailed else report[:_FIRST_DETAIL], strict=False):
        if value is None:
            if field.name not in _NULL_BESIDE or getattr(report, _NULL_BESIDE[field.name]) is None:
                continue
        elif field.is_left_out_if_empty and not value:
            continue
        holder = body.setdefault(field.section, {}) if field.section else body
        holder[field.key] = None if value is None else field.form.write(value)
    return body


def read(body: Mapping[str, object]) -> MemberReport:
    """Returns the report in a body of Patroni, or of any release of pgctl."""
    if not body:
        return NO_REPORT
    given: dict[str, Any] = {}
    for section, fields in _by_place().items():
        for key, raw in (json_values.fields(body.get(section)) if section else body).items():
            if field := fields.get(key):
                given[field.name] = field.form.read(raw)
    values = {name: value for name, value in given.items() if value is not None}
    if wal := json_values.mapping(body.get("wal")):
        values["wal"] = _read_positions(wal)
    if _OWN in body:
        values.setdefault("pgctl_version", "")
    implied: dict[str, Any] = {}
    for applies, empty in _LEFT_OUT_IF_EMPTY:
        if applies(values):
            implied |= empty
    return MemberReport._make(map((implied | given | values).get, MemberReport._fields))


def read_identity(body: Mapping[str, object]) -> AgentId:
    """Reads only the fields that say whose body this is."""
    agent = json_values.fields(body.get(_PATRONI))
    identifier = json_values.text(body.get("database_system_identifier"))
    return AgentId(_NAME.read(agent.get("scope")), _NAME.read(agent.get("name")), identifier)


def write_pgctl_fields(report: MemberReport) -> Mapping[str, object]:
    """Returns only pgctl's fields, as the clusters of a pair exchange them."""
    return json_values.fields(write(report).get(_OWN))


def read_pgctl_fields(fields: Mapping[str, object] | None) -> MemberReport:
    """Reads what `write_pgctl_fields` returns."""
    return read({_OWN: fields})


def write_fields(report: MemberReport, *names: str) -> dict[str, object]:
    """Returns those of these fields that are known, in their published form, for another document."""
    pairs = zip(_fields(), report, strict=True)
    return {field.name: field.form.write(value) for field, value in pairs if field.name in names and value is not None}


# --- the form of each type --------------------------------------------------------------------------------------------


class _Field(NamedTuple):
    name: str
    section: str
    key: str
    form: Form[Any]
    is_left_out_if_empty: bool


@cache
def _fields() -> tuple[_Field, ...]:
    left_out = {name for _, empty in _LEFT_OUT_IF_EMPTY for name in empty}
    fields = []
    for index, (name, kind) in enumerate(MemberReport.__annotations__.items()):
        section, key = _PLACES.get(name, (_TOP if index < _FIRST_OWN else _OWN, name))
        form = _FORMS_BY_NAME.get(name) or Codec(_FORMS, _SPARSE).form(kind)
        fields.append(_Field(name, section, key, form, name in left_out))
    return tuple(fields)


@cache
def _by_place() -> Mapping[str, Mapping[str, _Field]]:
    return {
        section: {field.key: field for field in _fields() if field.section == section} for section in (_TOP, _PATRONI, _OWN)
    }


def _read_positions(raw: object) -> WalPositions | None:
    if not isinstance(raw, dict):
        return None
    return WalPositions(
        json_values.position(raw.get("location")),
        json_values.position(raw.get("received_location")),
        json_values.position(raw.get("replayed_location")),
        json_values.text(raw.get("replayed_timestamp")),
        read_flag(raw.get("paused")),
        next((key for key, value in raw.items() if value is None and key.endswith("_location")), ""),
    )


def _write_positions(wal: WalPositions) -> object:
    if wal.location is not None:
        return {"location": wal.location}
    return {name: getattr(wal, name) for name in ("received_location", "replayed_location", "replayed_timestamp", "paused")}


def _read_wal_end(raw: object) -> WalEnd | None:
    if not isinstance(raw, dict):
        return None
    return WalEnd(json_values.timeline(raw.get("timeline")) or 0, Lsn(json_values.position(raw.get("location")) or 0))


def _read_lag(raw: object) -> Lag | None:
    if not isinstance(raw, list) or len(raw) != len(Lag._fields):
        return None
    return Lag(json_values.seconds(raw[0]) or 0, json_values.integer(raw[1]), json_values.seconds(raw[2]))


def _write_lag(lag: Lag) -> object:
    return [round(lag.age), lag.size, None if lag.seconds is None else round(lag.seconds)]


def _read_promotion(raw: object) -> History | None:
    history = cluster_documents.read_promotion({"last_promotion": raw})
    return history if history.lines else None


def _write_restart(restart: ScheduledRestart) -> object:
    fields = member_document.write_restart(restart) or {}
    return {key: value for key, value in fields.items() if key != "postmaster_start_time"}


_FORMS: Mapping[object, Form[Any]] = {
    **REPORTED_FORMS,
    WalPositions: Form(_read_positions, _write_positions),
    WalEnd: Form(_read_wal_end, lambda end: {"timeline": end.timeline, "location": end.lsn}),
    Lag: Form(_read_lag, _write_lag),
    History: Form(_read_promotion, lambda history: cluster_documents.write_promotion(history).get("last_promotion")),
    tuple[PendingParameter, ...]: Form(member_document.read_reasons, member_document.write_reasons),
    ScheduledRestart: Form(member_document.read_restart, _write_restart),
}
_NAME = Form(lambda raw: None if raw is None else str(raw))
"""A name in a YAML file may be a number."""
_FORMS_BY_NAME: Mapping[str, Form[Any]] = {"timeline": Form(json_values.timeline), "scope": _NAME, "name": _NAME}
