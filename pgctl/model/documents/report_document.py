"""Writes and reads a member's report as the body of `/patroni`. No other file knows the keys of that body.

The body is Patroni's, and has pgctl's fields in the object `pgctl`. Each field of `MemberReport` is converted by the *form*
of its type: a pair of functions that read and write JSON. A field that is None is *unknown*, and is left out. The tables
below list the exceptions. Reading never raises: a value of a wrong type is unknown.

The order of the fields in `MemberReport` matters. Patroni's come first, then pgctl's, and last pgctl's *details*, which only
a detailed report has.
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

# A field is in one of three sections of the body: at its top level, in the object `patroni`, or in the object `pgctl`.
_TOP = ""
_PATRONI = "patroni"
_PGCTL = "pgctl"
_SECTION_AND_KEY = {
    "wal": (_TOP, "xlog"),
    "patroni_version": (_PATRONI, "version"),
    "scope": (_PATRONI, "scope"),
    "name": (_PATRONI, "name"),
    "pgctl_version": (_PGCTL, "version"),
    "errors": (_PGCTL, "quotes"),
}
"""The section and the key of each field that is not published under its name."""
_FIRST_PGCTL_FIELD = MemberReport._fields.index("pgctl_version")
_FIRST_DETAIL_FIELD = MemberReport._fields.index("lag")
_NULL_IF_OTHER_IS_KNOWN = {"timeline": "wal", "rule": "looked_age_s"}
"""Field → another field. An unknown field is left out, but these are written as null if that other field is known."""
_SPARSE_RECORDS = (DiskSpace, ProbeTrouble, Wraparound)
"""These named tuples are written without their unknown fields and empty texts."""

_Values = Mapping[str, Any]
"""The known fields of a report, by their names in `MemberReport`."""


class _EmptyFields(NamedTuple):
    """A group of fields that a member leaves out of its report if they are empty."""

    are_known: Callable[[_Values], bool]
    """Tells from the fields that were sent whether the member knows this group, so that a missing field is empty."""
    empty_values: _Values


def _has_queried_server(values: _Values) -> bool:
    return "wal" in values


def _runs_pgctl(values: _Values) -> bool:
    return "pgctl_version" in values


def _is_detailed(values: _Values) -> bool:
    return "lag" in values


def _reports_trials(values: _Values) -> bool:
    """Returns whether the member reports its trials: the tests of what must work after a promotion."""
    return "failed_trials" in values


def _reports_replication_state(values: _Values) -> bool:
    """Returns whether the member would have sent `replication_state` if its server received any WAL."""
    if not _has_queried_server(values):
        return False
    return _runs_pgctl(values) or membership.publishes_replication_state(values.get("patroni_version", ""))


_LEFT_OUT_IF_EMPTY = (
    _EmptyFields(
        lambda values: True,  # every member knows these fields
        {"sync_standby": False, "quorum_standby": False, "pause": False, "cluster_unlocked": False, "watchdog_failed": False,
         "failsafe_mode_is_active": False, "tags": empty_mapping(), "site": "", "pending_restart": False},
    ),
    # Without a pending restart there is no reason for one.
    _EmptyFields(lambda values: not values.get("pending_restart"), {"pending_restart_reason": ()}),
    _EmptyFields(_has_queried_server, {"replication": ()}),
    _EmptyFields(_reports_replication_state, {"replication_state": ""}),
    _EmptyFields(
        _runs_pgctl,
        {"archive_failure": "", "kept_data": (), "holdups": (), "final_lsn": False,
         "replay_delayed": False, "checkpointer_busy": False, "replay_hangs": False, "withdrawn": "", "unready_slots": (),
         "restored_to": "", "may_lead_in_s": 0.0, "current_lsn": False, "installed": "", "new_binaries": False, "hazard": "",
         "holds_address": False, "trials_under_way": False, "trials_left": 0},
    ),
    _EmptyFields(_is_detailed, {"errors": ()}),
    _EmptyFields(
        _reports_trials,
        {"async_subscriptions": (), "collations": empty_mapping(), "unlogged_tables": (), "damaged_pages": (),
         "untried_databases": 0},
    ),
    _EmptyFields(
        lambda values: _reports_trials(values) and _is_detailed(values),
        {"checksum_failures": (), "sound_pages": (), "obstacles": (), "limits": (), "volumes": (), "edits": ()},
    ),
)  # fmt: skip
"""Patroni and the last release leave these fields out if they are empty, and so does this one.

So a missing field may be empty or unknown, and the rest of the body shows which. For example, a member that sends `wal` has
queried its server, so a missing `replication` means that no client streams from it.

Add no field here: the last release, which does not know the field, would seem to report it as empty.
"""


def write(report: MemberReport) -> dict[str, object]:
    """Returns the body. It has the details only if the report `is_detailed`."""
    body: dict[str, Any] = {}
    values = report if report.is_detailed else report[:_FIRST_DETAIL_FIELD]
    for field, value in zip(_fields(), values, strict=False):
        if _is_left_out(field, value, report):
            continue
        section = body.setdefault(field.section, {}) if field.section else body
        section[field.key] = None if value is None else field.form.write(value)
    return body


def _is_left_out(field: "_Field", value: object, report: MemberReport) -> bool:
    """Returns whether the body omits this field, as it does most unknown fields and some empty ones."""
    if value is not None:
        return field.is_left_out_if_empty and not value
    other_field = _NULL_IF_OTHER_IS_KNOWN.get(field.name)
    return other_field is None or getattr(report, other_field) is None


def read(body: Mapping[str, object]) -> MemberReport:
    """Returns the report in a body of Patroni, or of any release of pgctl.

    It reads the fields that were sent, and then fills in those that were left out only because they are empty.
    """
    if not body:
        return NO_REPORT
    sent_values = _read_sent_fields(body)
    known_values = _known_values(body, sent_values)
    # `sent_values` has None for a field with an unusable value. That overrides the implied value: it is unknown, not empty.
    all_values = _implied_empty_values(known_values) | sent_values | known_values
    return MemberReport._make(all_values.get(name) for name in MemberReport._fields)


def _known_values(body: Mapping[str, object], sent_values: _Values) -> dict[str, Any]:
    """Returns the sent fields that have a usable value, and two fields that the body may show in another way."""
    known_values = {name: value for name, value in sent_values.items() if value is not None}
    if wal := json_values.mapping(body.get("wal")):  # this key is accepted in place of `xlog`
        known_values["wal"] = _read_positions(wal)
    if _PGCTL in body:
        known_values.setdefault("pgctl_version", "")  # the section alone shows that the member runs pgctl
    return known_values


def _implied_empty_values(known_values: _Values) -> dict[str, Any]:
    """Returns the empty value of each field that this member would have sent unless it was empty."""
    implied_values: dict[str, Any] = {}
    for group in _LEFT_OUT_IF_EMPTY:
        if group.are_known(known_values):
            implied_values |= group.empty_values
    return implied_values


def _read_sent_fields(body: Mapping[str, object]) -> dict[str, Any]:
    """Returns the value of each field that the body has, by the field's name. An unusable value becomes None."""
    sent_values = {}
    for section, fields in _fields_by_section_and_key().items():
        raw_section = json_values.fields(body.get(section)) if section else body
        for key, raw in raw_section.items():
            if field := fields.get(key):
                sent_values[field.name] = field.form.read(raw)
    return sent_values


def read_identity(body: Mapping[str, object]) -> AgentId:
    """Reads only the fields that say whose body this is."""
    agent = json_values.fields(body.get(_PATRONI))
    identifier = json_values.text(body.get("database_system_identifier"))
    return AgentId(_NAME_FORM.read(agent.get("scope")), _NAME_FORM.read(agent.get("name")), identifier)


def write_pgctl_fields(report: MemberReport) -> Mapping[str, object]:
    """Returns only pgctl's fields, as a cluster and its partner at a second site exchange them."""
    return json_values.fields(write(report).get(_PGCTL))


def read_pgctl_fields(fields: Mapping[str, object] | None) -> MemberReport:
    """Reads what `write_pgctl_fields` returns."""
    return read({_PGCTL: fields})


def write_fields(report: MemberReport, *names: str) -> dict[str, object]:
    """Returns those of these fields that are known, in their published form, for another document."""
    pairs = zip(_fields(), report, strict=True)
    return {field.name: field.form.write(value) for field, value in pairs if field.name in names and value is not None}


# --- the form of each type --------------------------------------------------------------------------------------------


class _Field(NamedTuple):
    """Where the field `name` of `MemberReport` is in the body, and the `form` that converts its value to JSON and back."""

    name: str
    section: str
    key: str
    form: Form[Any]
    is_left_out_if_empty: bool


@cache
def _fields() -> tuple[_Field, ...]:
    """Returns how each field of `MemberReport` is published, in the order of the fields."""
    left_out = {name for group in _LEFT_OUT_IF_EMPTY for name in group.empty_values}
    fields = []
    for index, (name, annotation) in enumerate(MemberReport.__annotations__.items()):
        default_section = _TOP if index < _FIRST_PGCTL_FIELD else _PGCTL
        section, key = _SECTION_AND_KEY.get(name, (default_section, name))
        form = _FORMS_BY_NAME.get(name) or Codec(_FORMS, _SPARSE_RECORDS).form(annotation)
        fields.append(_Field(name, section, key, form, is_left_out_if_empty=name in left_out))
    return tuple(fields)


@cache
def _fields_by_section_and_key() -> Mapping[str, Mapping[str, _Field]]:
    return {
        section: {field.key: field for field in _fields() if field.section == section}
        for section in (_TOP, _PATRONI, _PGCTL)
    }


def _read_positions(raw: object) -> WalPositions | None:
    """Reads `xlog`. `hidden` names a position that was sent as null, which must not be mistaken for zero."""
    if not isinstance(raw, dict):
        return None
    null_positions = (key for key, value in raw.items() if value is None and key.endswith("_location"))
    return WalPositions(
        location=json_values.position(raw.get("location")),
        received_location=json_values.position(raw.get("received_location")),
        replayed_location=json_values.position(raw.get("replayed_location")),
        replayed_timestamp=json_values.text(raw.get("replayed_timestamp")),
        paused=read_flag(raw.get("paused")),
        hidden=next(null_positions, ""),
    )


def _write_positions(wal: WalPositions) -> object:
    if wal.location is not None:  # only a primary has this position
        return {"location": wal.location}
    return {name: getattr(wal, name) for name in ("received_location", "replayed_location", "replayed_timestamp", "paused")}


def _read_wal_end(raw: object) -> WalEnd | None:
    if not isinstance(raw, dict):
        return None
    return WalEnd(json_values.timeline(raw.get("timeline")) or 0, Lsn(json_values.position(raw.get("location")) or 0))


def _read_lag(raw: object) -> Lag | None:
    if not isinstance(raw, list) or len(raw) != len(Lag._fields):
        return None
    age, size, seconds = raw
    return Lag(json_values.seconds(age) or 0, json_values.integer(size), json_values.seconds(seconds))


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
    tuple[PendingParameter, ...]: Form(member_document.read_parameter_changes, member_document.write_parameter_changes),
    ScheduledRestart: Form(member_document.read_restart, _write_restart),
}
_NAME_FORM = Form(lambda raw: None if raw is None else str(raw))
"""Reads any value as a text, because the name of a member or a cluster may be a number in a YAML file."""
_FORMS_BY_NAME: Mapping[str, Form[Any]] = {"timeline": Form(json_values.timeline), "scope": _NAME_FORM, "name": _NAME_FORM}
