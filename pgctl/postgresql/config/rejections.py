"""Finds and corrects the parameters that PostgreSQL would reject, mostly by parsing its messages. Pure.

`process.parameter_check` runs the program. Asking PostgreSQL saves a table of parameters, and is right for every version,
unit, enumeration and list. Source: PostgreSQL 15, guc-file.l (ProcessConfigFileInternal), guc.c (parse_and_validate_value).

A *section* is one mapping of parameters: `parameters`, `recovery_conf`, or those of a role. A rejected parameter's `used` is
the value that replaces it; without one it is left out.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from pgctl.model.members.member import RejectedParameter
from pgctl.model.settings import managed_parameters
from pgctl.postgresql.config import parameters
from pgctl.postgresql.pg_options import Options
from pgctl.primitives import spelling

_LOG_MESSAGE = re.compile(r"\b(LOG|WARNING|ERROR|DETAIL|HINT|FATAL):\s+(.*)")
_OUT_OF_RANGE = re.compile(r"(\S+)(?: \S+)? is outside the valid range .*\((\S+)(?: \S+)? \.\. (\S+)(?: \S+)?\)\Z")
"""This matches `5 kB is outside the valid range for parameter "work_mem" (64 kB .. 2147483647 kB)`."""
_VALID_NAME = re.compile(r"[A-Za-z_][\w$]*(?:\.[A-Za-z_][\w$]*)*\Z", re.ASCII)
_NOT_WRITTEN = parameters.NOT_FOR_STANDBYS | {
    "hba_file", "ident_file", "config_file", "data_directory", "wal_keep_segments", "promote_trigger_file",
    "listen_addresses", "port", "cluster_name",
}  # fmt: skip
"""Parameters that are written elsewhere, or do not exist in this version."""
INCLUDES = frozenset({"include", "include_if_exists", "include_dir"})
UNRECOGNIZED = "unrecognized configuration parameter"
"""PostgreSQL's words for a name that it does not know. `UNKNOWN` is what people read instead."""
UNKNOWN = "no parameter of this PostgreSQL version"
_MIN_SIMILARITY = 0.8
"""A suggested name must be this similar, so that a name of another version does not count as misspelt."""


def find_without_server(section: Mapping[str, object], *, managed: bool) -> tuple[RejectedParameter, ...]:
    """Returns the errors that are found without PostgreSQL: nested values and invalid names.

    With `managed`, it also checks the parameters that must be the same on all members, such as max_connections, against
    pgctl's own limits for them.
    """
    nested = [
        RejectedParameter(name, _as_yaml_text(value), "YAML took it apart: write the value in quotes")
        for name, value in section.items()
        if isinstance(value, Mapping) or (isinstance(value, (list, tuple)) and not all(map(_is_scalar, value)))
    ]
    badly_named = [
        RejectedParameter(name, _as_yaml_text(value), "no name that PostgreSQL can read")
        for name, value in section.items()
        if not _VALID_NAME.match(name)
    ]
    unacceptable = []
    if managed:
        for parameter in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE):
            value = section.get(parameter.name)
            if _is_scalar(value) and parameter.accept(value) is None:
                reason = f"must be {parameter.accepts}"
                unacceptable.append(RejectedParameter(parameter.name, parameters.as_text(value), reason, parameter.default))
    return (*nested, *badly_named, *unacceptable)


def includes(options: Options) -> tuple[RejectedParameter, ...]:
    """Rejects the include directives among the parameters. They name files of one host, so they cannot be cluster-wide."""
    reason = "it is no parameter, but reads a file of one host: write it into postgresql.base.conf there"
    written = {name: value for section in sections(options).values() for name, value in section.items()}
    return tuple(
        RejectedParameter(name, parameters.as_text(value), reason)
        for name, value in written.items()
        if name.lower() in INCLUDES
    )


def sections(options: Options) -> dict[str, Mapping[str, object]]:
    """Returns the sections by name. They are not merged, because a parameter may have a different value in each."""
    return {"parameters": options.parameters, "recovery_conf": options.recovery_conf, **options.role_parameters}


def texts(section: Mapping[str, object], without: Collection[str]) -> dict[str, str]:
    """Returns the parameters of a section that the agent would write, as texts, except for the names in `without`."""
    return {
        name: parameters.as_text(value)
        for name, value in section.items()
        if value is not None and _is_written(name) and name not in without
    }


def _is_written(name: str) -> bool:
    """Returns whether the agent copies this parameter from a section into postgresql.conf."""
    return name.lower() not in _NOT_WRITTEN and not name.lower().startswith("recovery_target")


def parse_messages(output: Iterable[str], values: Mapping[str, str]) -> tuple[RejectedParameter, ...]:
    """Returns the parameters among `values` that the server's `output` rejects, each once, with its DETAIL and HINT."""
    name_by_lowercase = {name.lower(): name for name in values}
    rejected: dict[str, RejectedParameter] = {}
    current_name = ""  # the parameter that a following DETAIL or HINT belongs to
    for match in filter(None, map(_LOG_MESSAGE.search, output)):
        severity, text = match.groups()
        if severity in ("DETAIL", "HINT"):
            if current_name:
                reason = f"{rejected[current_name].reason}; {text[:1].lower()}{text[1:].rstrip('.')}"
                rejected[current_name] = rejected[current_name]._replace(reason=reason)
            continue
        # A message is about the first of our parameters that it names in double quotes.
        quoted_words = map(str.lower, re.findall(r'"([^"]*)"', text))
        current_name = next((name_by_lowercase[word] for word in quoted_words if word in name_by_lowercase), "")
        if current_name in rejected:  # only the first message about a parameter counts
            current_name = ""
        if current_name:
            is_unknown = text.startswith(UNRECOGNIZED)
            reason = UNKNOWN if is_unknown else _reason(text, current_name)
            rejected[current_name] = RejectedParameter(
                current_name, values[current_name], reason, used=_nearest_limit(text), unknown=is_unknown
            )
    return tuple(rejected.values())


def _reason(text: str, name: str) -> str:
    """Returns the message without the parameter's name, which the caller shows already."""
    if text.startswith("invalid value for parameter"):
        return "not a valid value"
    return re.sub(rf'(?: for)? ?parameter "{re.escape(name)}" ?', " ", text, flags=re.IGNORECASE).strip()


def _nearest_limit(text: str) -> str:
    """Returns the limit of the valid range that is nearest to the rejected value, in the parameter's base unit.

    It is empty if the message is not about a range.
    """
    match = _OUT_OF_RANGE.search(text)
    if match is None:
        return ""
    value, low, high = match.groups()
    try:
        return low if float(value) < float(low) else high
    except ValueError:
        return ""


def with_suggestions(rejected: Iterable[RejectedParameter], known_names: Collection[str]) -> tuple[RejectedParameter, ...]:
    """Returns the rejected parameters, with the nearest known name for each unknown one."""
    result = []
    for parameter in rejected:
        suggestion = spelling.hint_in_brackets(parameter.name, known_names, _MIN_SIMILARITY) if parameter.unknown else ""
        result.append(parameter._replace(reason=parameter.reason + suggestion))
    return tuple(result)


def corrected(section: Mapping[str, object], rejected: Iterable[RejectedParameter]) -> dict[str, object]:
    """Returns the section with each rejected value replaced, or dropped if it has no replacement."""
    replacements = {parameter.name: parameter.used for parameter in rejected}
    return {name: value for name, value in {**section, **replacements}.items() if replacements.get(name) != ""}


def apply(options: Options, rejected: Mapping[str, tuple[RejectedParameter, ...]]) -> Options:
    """Returns the options with each section corrected.

    `rejected` has the rejected parameters by the name of their section.
    """
    changed = {name: corrected(section, rejected.get(name, ())) for name, section in sections(options).items()}
    return replace(
        options,
        parameters=changed.pop("parameters"),
        recovery_conf=changed.pop("recovery_conf"),
        role_parameters=changed,
    )


def _is_scalar(value: object) -> bool:
    return value is not None and not isinstance(value, (Mapping, list, tuple))


def _as_yaml_text(value: object) -> str:
    """Returns a value that YAML parsed as a mapping or a list, roughly as it was written."""
    if isinstance(value, Mapping):
        return ", ".join(f"{name}: {'' if inner is None else inner}".strip() for name, inner in value.items())
    return ", ".join(map(_as_yaml_text, value)) if isinstance(value, (list, tuple)) else str(value)
