"""Reads the cluster-wide settings from the document in `/config`, and checks a document before it is stored. Pure."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from pgctl.model.members.member import empty_mapping
from pgctl.model.settings import parameter_durations, postgresql_section
from pgctl.model.settings.setting_types import MAXIMUM, READERS, Kind, StandbyCluster, plain_number, show_value, slot_errors
from pgctl.model.settings.settings_table import BY_NAME, TABLE, Setting, Settings
from pgctl.model.values import json_values, plain_values

_DEFAULTS = Settings()
_ROWS_BY_ANY_NAME = {name: row for row in TABLE for name in (row.name, *row.older)}
"""The row of each setting, by its present name and by its older names."""
_SCALAR_KINDS = frozenset({*MAXIMUM, Kind.FLAG, Kind.SYNC, Kind.CONSENT})
"""Kinds whose value is one number or word."""


class _Reading(NamedTuple):
    """This is the result of reading each setting of a document by itself."""

    values: dict[str, Any]
    """The usable values, by the name of their setting."""
    errors: dict[str, str]
    """The error of each setting that is not taken as written. Its value was either corrected, or is unusable."""
    older_name_notes: list[str]
    """A sentence for each setting that is written under an older name."""

    @property
    def unusable_names(self) -> list[str]:
        """The settings that have an error and no value. A corrected value, such as one raised to its minimum, is usable."""
        return [name for name in self.errors if name not in self.values]


def read(
    document: Mapping[str, object] | None,
    previous: Settings | None = None,
    leader_substitutes: Mapping[str, object] = empty_mapping(),
) -> tuple[Settings, tuple[str, ...]]:
    """Returns the settings in effect, and a note on each value that is not taken as written.

    `previous` are the settings that were in effect so far. Without a document they stay in effect. An absent setting gets
    its default, and a value below its minimum counts as the minimum.

    An unusable value does not affect the others. The first of these takes its place:

    1. The value that the leader uses instead, and has published (`leader_substitutes`), so that all members agree.
    2. The value in `previous`.
    3. The largest allowed number, if the value is a number that is too large.
    4. The default.

    The minimums of ttl, loop_wait and retry_timeout are lower than Patroni's 20, 1 and 3. pgctl renews the lease on its own
    timer and not in the cycle, so a lease of 5 s is safe.
    """
    before = previous or _DEFAULTS
    if document is None:
        return before, ()
    reading = _read_values(document)
    leader_values = _read_values(leader_substitutes).values
    values = dict(reading.values)
    remarks = list(reading.older_name_notes)
    for name in reading.unusable_names:
        maximum = _maximum_if_too_large(BY_NAME[name], document) if previous is None else None
        local_substitute = getattr(before, name) if maximum is None else maximum
        values[name] = leader_values.get(name, local_substitute)
    if parameter_errors := _parameter_errors(values):
        values["postgresql"] = plain_values.with_usable_values(values["postgresql"], before.postgresql)
        remarks += [f"{sentence}: the last good value stays in effect" for sentence in parameter_errors]
    notes = [
        f"{name} {why}{_replacement_note(values.get(name, BY_NAME[name].default))}" for name, why in reading.errors.items()
    ]
    settings, repairs = _with_valid_timing(Settings(**values))
    return settings, (*notes, *remarks, *repairs)


def substitutes_in_effect(document: Mapping[str, object], in_effect: Settings) -> dict[str, object]:
    """Returns the scalar values that are in effect instead of the document's unusable ones. The leader publishes them."""
    substitutes = {name: getattr(in_effect, name) for name in _read_values(document).unusable_names}
    return {name: value for name, value in substitutes.items() if isinstance(value, (int, float, str))}


def with_usable_values(document: Mapping[str, object], before: Mapping[str, object]) -> dict[str, object]:
    """Returns the document with each unusable value taken from `before`, or left out if `before` has none."""
    document = plain_numbers(document)
    unusable_keys = set()
    for name in _read_values(document).unusable_names:
        stored_name, _value = _stored_name_and_value(BY_NAME[name], document)
        unusable_keys.add(stored_name)
    other_settings = {key: value for key, value in document.items() if key not in unusable_keys}
    repaired = plain_values.with_usable_values(other_settings, before)
    return repaired | {key: before[key] for key in unusable_keys if key in before}


def repair_timing(ttl: float, loop_wait: float, retry_timeout: float) -> tuple[float, float, float]:
    """Enforces loop_wait + 2 * retry_timeout <= ttl. Lowers loop_wait first, then retry_timeout, and never changes ttl.

    So a lease outlasts a cycle in which two operations on the DCS take as long as they may.
    """
    if 1 + 2 * retry_timeout > ttl:  # even the lowest loop_wait, 1 s, is not enough
        return ttl, 1, (ttl - 1) // 2
    return ttl, min(loop_wait, ttl - 2 * retry_timeout), retry_timeout


def errors(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each error in a document that is about to be stored, in the order of the table."""
    names = list(_ROWS_BY_ANY_NAME)
    proper_sections = {key: postgresql_section.proper_section(str(key), ()) for key in document if key not in names}
    misplaced = {key: section for key, section in proper_sections.items() if section is not None}
    reading = _read_values(document)
    values = reading.values
    section = values.get("postgresql", {})
    stored_standby_cluster = document.get("standby_cluster")
    standby_cluster = stored_standby_cluster if isinstance(stored_standby_cluster, Mapping) else {}
    standby_cluster_keys = set(StandbyCluster._fields)
    sentences = [
        *postgresql_section.unknown_key_errors({key: None for key in document if key not in misplaced}, names),
        *(f"{key} has no effect here: it belongs to {proper_section}" for key, proper_section in misplaced.items()),
        *(f"{name} {why}" for name, why in reading.errors.items()),
        *_parameter_errors(values),
        *slot_errors(values.get("slots", {}), values.get("ignore_slots", ())),
        *(f"standby_cluster: {why}" for why in postgresql_section.unknown_key_errors(standby_cluster, standby_cluster_keys)),
        *(f"postgresql.{key}: {why}" for key, why in postgresql_section.errors(section, local=False, settings=names)),
    ]
    # The three times are compared only if each is valid by itself. Otherwise the note would quote values that nobody wrote.
    if not any(BY_NAME[name].kind is Kind.TIMING for name in reading.errors):
        _settings, timing_notes = _with_valid_timing(Settings(**values))
        sentences.extend(timing_notes)
    return tuple(sentences)


def of_new_cluster(document: Mapping[str, object]) -> Mapping[str, object]:
    """Returns the first settings of a cluster with this `bootstrap.dcs`. A synchronous one gets `failover_on_crash`."""
    settings, _notes = read(document)
    defaults = {"failover_on_crash": True} if settings.synchronous else {}
    return {**defaults, **plain_numbers(document)}


def plain_numbers(document: Mapping[str, object]) -> dict[str, object]:
    """Returns the document with bare numbers for sizes and durations, so that every member reads the same.

    `10MB` becomes 10485760, and `5m` 300. A duration for PostgreSQL gets one of its units instead, so `5m` becomes `5min`.
    An unreadable value stays, and `errors` reports it.
    """
    converted = {}
    for key, value in document.items():
        row = _ROWS_BY_ANY_NAME.get(key)
        converted[key] = value if row is None else plain_number(row.kind, value)
    if isinstance(standby_cluster := converted.get("standby_cluster"), Mapping):
        converted["standby_cluster"] = parameter_durations.in_server_units(standby_cluster)
    if isinstance(section := converted.get("postgresql"), Mapping):
        converted["postgresql"] = {key: _plain_in_section(key, value) for key, value in section.items()}
    return converted


def _plain_in_section(key: str, value: object) -> object:
    """Does what `plain_numbers` does for one key of the section `postgresql`."""
    if key in postgresql_section.PARAMETERS and isinstance(value, Mapping):
        return parameter_durations.in_server_units(value)
    return plain_number(Kind.SECONDS, value) if key == "pg_ctl_timeout" else value


def unusable_value_errors(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each value that no member can use. Unknown keys are not reported."""
    document = plain_numbers(document)
    setting_errors = _read_values(document).errors
    rejected = (f"{name} {why}" for name, why in setting_errors.items() if BY_NAME[name].kind in _SCALAR_KINDS)
    malformed = (f"{path} {why}" for path, why in plain_values.errors(document))
    section = json_values.fields(document.get("postgresql"))
    unreadable = (f"postgresql.{key} {why}" for key, why in postgresql_section.unreadable_values(section))
    return tuple(dict.fromkeys((*malformed, *rejected, *unreadable)))


def _maximum_if_too_large(row: Setting, document: Mapping[str, object]) -> object:
    """Returns the largest allowed number in place of one that is too large; None for any other value."""
    if row.kind not in MAXIMUM:
        return None
    _, stored_value = _stored_name_and_value(row, document)
    try:
        number, _ = READERS[row.kind](stored_value)
    except ValueError:
        return None
    return MAXIMUM[row.kind] if number > MAXIMUM[row.kind] else None


def _read_values(document: Mapping[str, object]) -> _Reading:
    """Reads each setting by itself. Null counts as absent."""
    reading = _Reading(values={}, errors={}, older_name_notes=[])
    for row in TABLE:
        stored_name, stored_value = _stored_name_and_value(row, document)
        if stored_name != row.name:
            reading.older_name_notes.append(f"{stored_name} is an older name of {row.name}")
        if stored_value is None:
            continue
        try:
            value, correction = _read_value(row, stored_value)
        except ValueError as error:
            reading.errors[row.name] = str(error)
            continue
        reading.values[row.name] = value
        if correction:
            reading.errors[row.name] = correction
    return reading


def _read_value(row: Setting, stored_value: object) -> tuple[Any, str]:
    """Returns the value to use, and the error that was corrected in it or "". Raises ValueError if it is unusable."""
    # One bad value must not spoil the whole section `postgresql`, so `_parameter_errors` checks that section.
    malformed = None if row.name == "postgresql" else next(plain_values.errors(stored_value), None)
    if malformed is not None:
        _path, why_malformed = malformed
        raise ValueError(why_malformed)
    value, correction = READERS[row.kind](stored_value)
    if row.minimum is not None and value < row.minimum:
        value = row.minimum
        correction = f"must be at least {row.minimum}, not {show_value(stored_value)}"
    if row.kind in MAXIMUM and value > MAXIMUM[row.kind]:
        raise ValueError(f"must be at most {MAXIMUM[row.kind]}, not {show_value(stored_value)}")
    return value, correction


def _parameter_errors(values: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the unusable values in the section `postgresql`, where one bad value does not spoil the others."""
    return tuple(f"{path} {why}" for path, why in plain_values.errors(values.get("postgresql"), "postgresql"))


def _stored_name_and_value(row: Setting, document: Mapping[str, object]) -> tuple[str, object]:
    """Returns the name under which the setting is written, and its value; its own name and None when it is not."""
    names = (*row.older, row.name) if row.older_wins else (row.name, *row.older)
    for name in names:
        value = document.get(name)
        # An older name that takes precedence must not hide the present one if it is merely empty.
        is_given = bool(value) if row.older_wins else value is not None
        if is_given:
            return name, value
    return row.name, document.get(row.name)


def _replacement_note(value: object) -> str:
    """Returns the end of a note, which says what is used in the place of an unusable value."""
    return f": {show_value(value)} is used" if isinstance(value, (int, float, str)) else ""


def _with_valid_timing(settings: Settings) -> tuple[Settings, tuple[str, ...]]:
    """Returns the settings with a timing that `repair_timing` accepts, and a note if that has changed them."""
    ttl, loop_wait, retry_timeout = repair_timing(settings.ttl, settings.loop_wait, settings.retry_timeout)
    if (loop_wait, retry_timeout) == (settings.loop_wait, settings.retry_timeout):
        return settings, ()
    note = (
        f"loop_wait {settings.loop_wait:g} + 2 * retry_timeout {settings.retry_timeout:g} exceeds ttl {ttl:g}: "
        f"loop_wait {loop_wait:g} and retry_timeout {retry_timeout:g} are used"
    )
    return settings._replace(loop_wait=loop_wait, retry_timeout=retry_timeout), (note,)
