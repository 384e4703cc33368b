"""Parses PostgreSQL's messages about a configuration. Pure; `process.parameter_check` runs the program.

Asking PostgreSQL saves a table of parameters, and is right for every version, unit, enumeration and list. Source: PostgreSQL
15, guc-file.l (ProcessConfigFileInternal), guc.c (parse_and_validate_value).
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from pgctl.model.members.member import RejectedParameter
from pgctl.model.settings import managed_parameters
from pgctl.postgresql.config import parameters
from pgctl.postgresql.pg_options import Options
from pgctl.primitives import spelling

_MESSAGE = re.compile(r"\b(LOG|WARNING|ERROR|DETAIL|HINT|FATAL):\s+(.*)")
_RANGE = re.compile(r"(\S+)(?: \S+)? is outside the valid range .*\((\S+)(?: \S+)? \.\. (\S+)(?: \S+)?\)\Z")
_NAME = re.compile(r"[A-Za-z_][\w$]*(?:\.[A-Za-z_][\w$]*)*\Z", re.ASCII)
_NOT_WRITTEN = parameters.NOT_FOR_STANDBYS | {
    "hba_file", "ident_file", "config_file", "data_directory", "wal_keep_segments", "promote_trigger_file",
    "listen_addresses", "port", "cluster_name",
}  # fmt: skip
"""Parameters that are written elsewhere, or do not exist in this version."""
INCLUDES = frozenset({"include", "include_if_exists", "include_dir"})
UNRECOGNIZED = "unrecognized configuration parameter"
"""PostgreSQL's words for a name that it does not know. `UNKNOWN` is what people read instead."""
UNKNOWN = "no parameter of this PostgreSQL version"
_LIKENESS = 0.8
"""High enough that a name of another version does not count as misspelt."""


def misread(section: Mapping[str, object], *, managed: bool) -> tuple[RejectedParameter, ...]:
    """Errors found without PostgreSQL: nested values, invalid names, and managed parameters below a cluster's minimum."""
    apart = [
        RejectedParameter(name, _flow(value), "YAML took it apart: write the value in quotes")
        for name, value in section.items()
        if isinstance(value, Mapping) or (isinstance(value, (list, tuple)) and not all(map(_plain, value)))
    ]
    nameless = [
        RejectedParameter(name, _flow(value), "no name that PostgreSQL can read")
        for name, value in section.items()
        if not _NAME.match(name)
    ]
    low = [
        RejectedParameter(each.name, parameters.as_text(value), f"must be {each.accepts}", each.default)
        for each in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE)
        if managed and _plain(value := section.get(each.name)) and each.accept(value) is None
    ]
    return (*apart, *nameless, *low)


def includes(options: Options) -> tuple[RejectedParameter, ...]:
    """Include directives among the parameters. They name files of one host, so they cannot be in the cluster's settings."""
    reason = "it is no parameter, but reads a file of one host: write it into postgresql.base.conf there"
    written = {name: value for section in sections(options).values() for name, value in section.items()}
    return tuple(
        RejectedParameter(name, parameters.as_text(value), reason)
        for name, value in written.items()
        if name.lower() in INCLUDES
    )


def sections(options: Options) -> dict[str, Mapping[str, object]]:
    """The sets of parameters, kept apart because a parameter may have a different value in each."""
    return {"parameters": options.parameters, "recovery_conf": options.recovery_conf, **options.role_parameters}


def texts(section: Mapping[str, object], without: Collection[str]) -> dict[str, str]:
    """The parameters of a section as they would be written."""
    return {
        name: parameters.as_text(value)
        for name, value in section.items()
        if value is not None
        and not (name.lower() in _NOT_WRITTEN or name.lower().startswith("recovery_target"))
        and name not in without
    }


def read(output: Iterable[str], asked: Mapping[str, str]) -> tuple[RejectedParameter, ...]:
    """The server's messages about the parameters in question, each once."""
    names = {name.lower(): name for name in asked}
    rejected: dict[str, RejectedParameter] = {}
    current = ""
    for match in filter(None, map(_MESSAGE.search, output)):
        kind, text = match.groups()
        if kind in ("DETAIL", "HINT"):
            if current:
                reason = f"{rejected[current].reason}; {text[:1].lower()}{text[1:].rstrip('.')}"
                rejected[current] = rejected[current]._replace(reason=reason)
            continue
        current = next((names[word.lower()] for word in re.findall(r'"([^"]*)"', text) if word.lower() in names), "")
        if current in rejected:
            current = ""
        if current:
            unknown = text.startswith(UNRECOGNIZED)
            reason = UNKNOWN if unknown else _reason(text, current)
            rejected[current] = RejectedParameter(current, asked[current], reason, _bound(text), unknown)
    return tuple(rejected.values())


def _reason(text: str, name: str) -> str:
    """The message without the parameter's name, which the caller shows already."""
    if text.startswith("invalid value for parameter"):
        return "not a valid value"
    return re.sub(rf'(?: for)? ?parameter "{re.escape(name)}" ?', " ", text, flags=re.IGNORECASE).strip()


def _bound(text: str) -> str:
    """The limit of the valid range that is nearest to the value, in the parameter's base unit; empty for other messages."""
    found = _RANGE.search(text)
    if found is None:
        return ""
    value, low, high = found.groups()
    try:
        return low if float(value) < float(low) else high
    except ValueError:
        return ""


def with_suggestions(rejected: Iterable[RejectedParameter], known: Collection[str]) -> tuple[RejectedParameter, ...]:
    """The rejected parameters, with the nearest known name for each unknown one."""
    return tuple(
        each._replace(reason=each.reason + spelling.in_brackets(each.name, known, _LIKENESS)) if each.unknown else each
        for each in rejected
    )


def corrected(section: Mapping[str, object], rejected: Iterable[RejectedParameter]) -> dict[str, object]:
    """The section with each rejected value replaced, or dropped if it has no replacement."""
    instead = {each.name: each.used for each in rejected}
    return {name: value for name, value in {**section, **instead}.items() if instead.get(name) != ""}


def apply(options: Options, rejected: Mapping[str, tuple[RejectedParameter, ...]]) -> Options:
    """`options` with each of its `sections` corrected."""
    changed = {name: corrected(section, rejected.get(name, ())) for name, section in sections(options).items()}
    return replace(
        options,
        parameters=changed.pop("parameters"),
        recovery_conf=changed.pop("recovery_conf"),
        role_parameters=changed,
    )


def _plain(value: object) -> bool:
    return value is not None and not isinstance(value, (Mapping, list, tuple))


def _flow(value: object) -> str:
    """A value that YAML parsed as a mapping or a list, roughly as it was written."""
    if isinstance(value, Mapping):
        return ", ".join(f"{name}: {'' if inner is None else inner}".strip() for name, inner in value.items())
    return ", ".join(map(_flow, value)) if isinstance(value, (list, tuple)) else str(value)
