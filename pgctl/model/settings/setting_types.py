"""The kinds of settings, and a lenient reader for each kind. `settings_table` gives them their names. Pure.

A reader takes a stored value, and returns the value to use and an error. The error is "" unless the reader had to leave out
a part of the value. If nothing of the value can be used, the reader raises ValueError. Either error is the rest of a
sentence that begins with the setting's name.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping
from enum import StrEnum
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from pgctl.model.settings import pair_setting, postgresql_section, proxy_setting
from pgctl.model.values import json_values
from pgctl.primitives import quoting, spelling
from pgctl.primitives.units import parse_bool, parse_bytes, parse_duration, parse_int, parse_seconds


class SyncMode(StrEnum):
    OFF = "off"
    ON = "on"
    QUORUM = "quorum"


class CrossSite(StrEnum):
    """Where the synchronous standbys are, as seen from the primary's site."""

    ANY = "any"
    LOCAL_ONLY = "local_only"
    REMOTE_ONLY = "remote_only"
    PREFER_LOCAL = "prefer_local"
    PREFER_REMOTE = "prefer_remote"
    BALANCED = "balanced"


class Consent(StrEnum):
    """Whether the operator has agreed to a behaviour that a newer release of pgctl has introduced.

    While that is pending, the behaviour is off, and `pgctl upgrade` asks about it.
    """

    OFF = "off"
    ON = "on"
    PENDING = "pending"


class StandbyCluster(NamedTuple):
    """The remote primary that a standby cluster follows."""

    host: str | None = None
    port: int | None = None
    primary_slot_name: str | None = None
    create_replica_methods: tuple[str, ...] = ()
    restore_command: str | None = None
    archive_cleanup_command: str | None = None
    recovery_min_apply_delay: str | None = None
    own_configuration: bool = False
    """A clone does not use the remote primary's configuration files."""


class WebhookFormat(StrEnum):
    """The body that a webhook gets. `JSON` suits Slack, Mattermost and programs of your own."""

    JSON = "json"
    TEAMS = "teams"
    GOOGLE_CHAT = "google-chat"
    DISCORD = "discord"


class Notify(NamedTuple):
    """Where alerts go: to a webhook, or to a program. `heartbeat` is requested while clients can write."""

    url: str = ""
    command: str = ""
    heartbeat: str = ""
    format: str = ""
    """A `WebhookFormat`. By default the host of the URL decides."""

    def __repr__(self) -> str:
        return "Notify(...)"  # the URL is a secret


class Kind(StrEnum):
    """What a setting's value is, in words for the reference."""

    TIMING = "whole seconds"
    SECONDS = "seconds"
    BYTES = "bytes"
    COUNT = "count"
    FLAG = "boolean"
    SYNC = "off, on or quorum"
    CROSS_SITE = "any, local_only, remote_only, prefer_local, prefer_remote or balanced"
    CONSENT = "off, on or pending"
    STANDBY = "standby cluster"
    NOTIFY = "url or command"
    SLOTS = "slots"
    MATCHERS = "list of mappings"
    MAPPING = "mapping"
    PROXY = "proxy"
    SITES = "mapping of names to sites"
    PAIR = "pair"
    NAMES = "list of names"


_PARSERS: Mapping[Kind, Callable[[str], float]] = {
    Kind.TIMING: parse_duration,
    Kind.SECONDS: parse_duration,
    Kind.BYTES: parse_bytes,
}

LONGEST_LEASE = 3600
"""The largest ttl, in seconds. After a crash the cluster can be without a leader for that long."""

MAXIMUM: Mapping[Kind, int] = {
    Kind.TIMING: LONGEST_LEASE,
    Kind.SECONDS: 2**31 - 1,
    Kind.BYTES: 2**63 - 1,
    Kind.COUNT: 2**31 - 1,
}
"""The largest value of each kind of number."""


def plain_number(kind: Kind, value: object) -> object:
    """Converts a text, which may have a unit, to a bare number. Returns any other value unchanged."""
    parse = _PARSERS.get(kind)
    is_numeric_kind = kind in MAXIMUM
    if not isinstance(value, str) or not is_numeric_kind:
        return value
    try:
        text = value.strip()
        if text.isdecimal() and not text.startswith("0"):  # a leading zero may mean an octal number
            return int(text)  # this raises ValueError for more than 4300 digits
        has_unit = text[-1:].isalpha()
        if parse is None or not has_unit:
            return value
        number = parse(value)
        return int(number) if number == int(number) else number
    except (ValueError, OverflowError):
        return value


def _read_timing(value: object) -> tuple[int, str]:
    number = json_values.integer(value)
    if number is None and isinstance(value, float) and math.isfinite(value):
        number = int(value)
    if number is None:
        raise ValueError(f"must be a whole number of seconds, not {show_value(value)}")
    return number, ""


def _number_reader(parse: Callable[[str | int | float], float]) -> Callable[[object], tuple[float, str]]:
    def reader(value: object) -> tuple[float, str]:
        if not isinstance(value, (str, int, float)) or isinstance(value, bool):
            raise ValueError(f"must be a number, not {show_value(value)}")
        return parse(value), ""

    return reader


def _read_flag(value: object) -> tuple[bool, str]:
    if (parsed := parse_bool(value)) is None:
        raise ValueError(f"must be true or false, not {show_value(value)}")
    return parsed, ""


def _on_off_reader(third_value: StrEnum) -> Callable[[object], tuple[StrEnum, str]]:
    """Returns the reader of an enumeration whose values are on, off and `third_value`."""

    def reader(value: object) -> tuple[StrEnum, str]:
        if str(value).strip().lower() == third_value:
            return third_value, ""
        if (parsed := parse_bool(value)) is None:
            raise ValueError(f"must be on, off or {third_value}, not {show_value(value)}")
        enumeration = type(third_value)
        return enumeration("on" if parsed else "off"), ""

    return reader


def _read_cross_site(value: object) -> tuple[CrossSite, str]:
    try:
        return CrossSite(str(value).strip().lower()), ""
    except ValueError:
        raise ValueError(f"must be {Kind.CROSS_SITE}, not {show_value(value)}") from None


def _read_mapping(value: object) -> tuple[Mapping[str, object], str]:
    if (mapping := json_values.mapping(value)) is None:
        raise ValueError(f"must be a mapping, not {show_value(value)}")
    return mapping, ""


def _read_standby_cluster(value: object) -> tuple[StandbyCluster | None, str]:
    """Reads `standby_cluster`, which needs host, port or restore_command. A list of hosts is joined with commas."""
    section, _ = _read_mapping(value)
    port = json_values.integer(section.get("port"))
    error = ""
    if port is None and section.get("port"):
        error = f"has a port that is not a number, {show_value(section['port'])}"
    apply_delay = _text_or_none(section.get("recovery_min_apply_delay"))
    if apply_delay is not None:
        try:
            parse_seconds(apply_delay)
        except ValueError as parse_error:
            error = f"has a recovery_min_apply_delay that cannot be read: {parse_error}"
            apply_delay = None
    hosts = section.get("host")
    host = ",".join(map(str, hosts)) if isinstance(hosts, list) else _text_or_none(hosts)
    standby_cluster = StandbyCluster(
        host=host,
        port=port,
        primary_slot_name=_text_or_none(section.get("primary_slot_name")),
        create_replica_methods=postgresql_section.replica_methods(section.get("create_replica_methods")),
        restore_command=_text_or_none(section.get("restore_command")),
        archive_cleanup_command=_text_or_none(section.get("archive_cleanup_command")),
        recovery_min_apply_delay=apply_delay,
        own_configuration=json_values.flag(section.get("own_configuration")),
    )
    has_source = bool(host or port or standby_cluster.restore_command)
    if section and not has_source and not error:
        error = "names neither host, port nor restore_command, so there is nothing to follow"
    return (standby_cluster if has_source else None), error


def _text_or_none(value: object) -> str | None:
    return None if value in (None, "") else str(value)


def _read_notify(value: object) -> tuple[Notify | None, str]:
    """Reads `notify`. No error quotes a value, because the URL is a secret."""
    section = json_values.mapping(value)
    if section is None or not section.keys() <= set(Notify._fields):
        raise ValueError("must be a mapping with the keys url, format, command or heartbeat, such as notify.url=https://...")
    filled_keys = {key: text for key, text in section.items() if text not in (None, "")}
    has_two_destinations = "url" in filled_keys and "command" in filled_keys
    has_only_texts = all(isinstance(text, str) and text.strip() for text in filled_keys.values())
    if has_two_destinations or not has_only_texts:
        raise ValueError("must have one text: either url or command, and perhaps a heartbeat")
    notify = Notify(**{key: str(text).strip() for key, text in filled_keys.items()})
    _check_format_and_urls(notify)
    return (notify if filled_keys else None), ""


def _check_format_and_urls(notify: Notify) -> None:
    """Raises ValueError if the webhook's format is unknown, or if a URL is invalid."""
    if notify.format and notify.format not in tuple(WebhookFormat):
        raise ValueError(f"has a format that is none of {', '.join(WebhookFormat)}")
    for key, url in (("url", notify.url), ("heartbeat", notify.heartbeat)):
        if url and not (re.fullmatch(_URL_PATTERN, url) and _has_host_and_valid_port(url)):
            raise ValueError(f"has a {key} that is not https://HOST/PATH or http://HOST/PATH, in ASCII and without a login")


def _has_host_and_valid_port(url: str) -> bool:
    try:
        return bool(urlsplit(url).hostname) and urlsplit(url).port != 0
    except ValueError:
        return False


def _read_slots(value: object) -> tuple[Mapping[str, object], str]:
    slots, _ = _read_mapping(value)
    invalid_names = [name for name in slots if not re.match(_SLOT_NAME_PATTERN, name)]
    why = f"leaves out {', '.join(invalid_names)}: a slot's name is 1 to 63 of a-z, 0-9 and _" if invalid_names else ""
    return {name: slot for name, slot in slots.items() if name not in invalid_names}, why


def _read_sites(value: object) -> tuple[Mapping[str, str], str]:
    written, _ = _read_mapping(value)
    sites = {name: site for name in written if (site := json_values.name(written[name]))}
    unusable = [name for name in written if name not in sites]
    error = f"leaves out {', '.join(unusable)}: a site must be a name" if unusable else ""
    return sites, error


def _read_names(value: object) -> tuple[tuple[str, ...], str]:
    """Reads a list, or a text with commas."""
    is_list_of_texts = isinstance(value, list) and all(isinstance(name, str) for name in value)
    if not isinstance(value, str) and not is_list_of_texts:
        raise ValueError(f"must be a list of names, not {show_value(value)}")
    return json_values.listed(value), ""


def _read_slot_matchers(value: object) -> tuple[tuple[Mapping[str, object], ...], str]:
    if not isinstance(value, list):
        raise ValueError(f"must be a list, not {show_value(value)}")
    mappings = [json_values.mapping(item) for item in value]
    why = "leaves out items that are not mappings" if None in mappings else ""
    return tuple(item for item in mappings if item is not None), why


def _read_postgresql_section(value: object) -> tuple[Mapping[str, object], str]:
    section, _ = _read_mapping(value)
    if not isinstance(section.get("parameters") or {}, Mapping):
        raise ValueError(f"must have a mapping as parameters, not {show_value(section['parameters'])}")
    return section, ""


def show_value(value: object) -> str:
    """Returns a value as a message shows it."""
    if isinstance(value, (Mapping, tuple, list)):
        if not value:
            return "nothing"
        return "a mapping" if isinstance(value, Mapping) else "a list"
    if isinstance(value, float):
        return f"{value:g}"
    if isinstance(value, str):
        return quoting.without_secrets(value)
    if isinstance(value, bool):
        return str(value).lower()
    return "nothing" if value is None else str(value)


_URL_PATTERN = r"(?i)https?://[][\w.:-]+([/?][!-~]*)?"
"""An HTTP or HTTPS URL without a login, such as `https://example.com:8443/hook?id=1`."""
_SLOT_NAME_PATTERN = r"[a-z0-9_]{1,63}\Z"
READERS: Mapping[Kind, Callable[[object], tuple[Any, str]]] = {
    Kind.TIMING: _read_timing,
    Kind.SECONDS: _number_reader(parse_duration),
    Kind.BYTES: _number_reader(parse_bytes),
    Kind.COUNT: _number_reader(parse_int),
    Kind.FLAG: _read_flag,
    Kind.SYNC: _on_off_reader(SyncMode.QUORUM),
    Kind.CROSS_SITE: _read_cross_site,
    Kind.CONSENT: _on_off_reader(Consent.PENDING),
    Kind.STANDBY: _read_standby_cluster,
    Kind.NOTIFY: _read_notify,
    Kind.SLOTS: _read_slots,
    Kind.MATCHERS: _read_slot_matchers,
    Kind.MAPPING: _read_postgresql_section,
    Kind.SITES: _read_sites,
    Kind.NAMES: _read_names,
    Kind.PROXY: lambda value: (proxy_setting.read(value), ""),
    Kind.PAIR: lambda value: (pair_setting.read(value), ""),
}


# --- the entries of `slots` and `ignore_slots` ---------------------------------------------------------------------------

_SLOT_KEY_CHOICES = {"type": ("physical", "logical"), "cluster_type": ("primary", "standby")}
_LOGICAL_SLOT_KEYS = ("database", "plugin")


def slot_errors(slots: Mapping[str, object], matchers: tuple[Mapping[str, object], ...]) -> Iterator[str]:
    """Yields a sentence for each error in the values of `slots` and `ignore_slots`, before they are stored.

    An entry passes if every member, pgctl or Patroni, does what it says. So `type: Physical` is refused, not corrected:
    a member that runs Patroni would drop that slot. Entries already in the DCS are read leniently, by
    `ha.slots.wanted_slots`.
    """
    for name, slot in slots.items():
        if isinstance(slot, Mapping):
            errors = tuple(_key_errors(slot, ("type", "cluster_type", *_LOGICAL_SLOT_KEYS))) or _missing_key_errors(slot)
            yield from (f"slots.{name}: {why}" for why in errors)
        # Null and 0 mean a physical slot. False equals 0 in Python, but is refused, because it could mean "no slot".
        elif slot is False or slot not in (None, 0):
            yield f"slots.{name} must be a mapping such as {{type: physical}}, not {show_value(slot)}"
    for matcher in matchers:
        yield from (f"ignore_slots: {why}" for why in _key_errors(matcher, ("name", "type", *_LOGICAL_SLOT_KEYS)))


def _key_errors(entry: Mapping[str, object], known: tuple[str, ...]) -> Iterator[str]:
    """Yields a sentence for each key of an entry that is unknown, or has an invalid value."""
    for key, value in entry.items():
        if key == "dbname":  # libpq's word, too unlike ours for a suggestion by spelling
            yield 'unknown key "dbname" (did you mean "database"?)'
        elif key not in known:
            yield from postgresql_section.unknown_key_errors({key: value}, known)
        elif value in (None, ""):
            continue
        elif (choices := _SLOT_KEY_CHOICES.get(key)) and value not in choices:
            hint = spelling.hint_in_brackets(str(value), choices)
            yield f"{key} must be {' or '.join(choices)}, not {show_value(value)}{hint}"
        elif isinstance(value, Mapping | list | tuple | bool):
            yield f"{key} must be a name, not {show_value(value)}"


def _missing_key_errors(slot: Mapping[str, object]) -> tuple[str, ...]:
    """Returns what a logical slot lacks. A slot without a `type` counts as logical if it has a `database` or a `plugin`."""
    missing = [key for key in _LOGICAL_SLOT_KEYS if not slot.get(key)]
    has_logical_key = len(missing) < len(_LOGICAL_SLOT_KEYS)
    is_logical = slot.get("type") == "logical" or (not slot.get("type") and has_logical_key)
    return (f"a logical slot needs {' and '.join(missing)}",) if is_logical and missing else ()
