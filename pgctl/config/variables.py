"""Converts environment variables to a configuration document. Pure: only `load` reads the environment.

The prefixes PGCTL_ and PATRONI_ take the same names, and PGCTL_ wins. An empty variable counts as unset. PGCTL_LOGFORMAT may
also be `text` or `json`, and then sets log.type.
"""

from collections.abc import Mapping
from typing import Any

from pgctl.config import table, yaml_text
from pgctl.primitives.units import parse_bool, parse_bytes

PREFIXES = ("PATRONI_", "PGCTL_")
WHOLE_DOCUMENT = ("PGCTL_CONFIGURATION", "PATRONI_CONFIGURATION")
"""Variables that hold a whole YAML document. The first that is set is used."""

_LOG_TYPES = {"json": "json", "text": "plain", "plain": "plain"}
_NAMES_WITHOUT_PREFIX = frozenset({*(key.variable for key in table.TABLE if key.variable), *table.OLDER_VARIABLES})


def document(variables: Mapping[str, str]) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Returns the document that the variables give, and an error message for each variable whose value cannot be used."""
    reader = _VariableReader(variables)
    merged = reader.read_older_names()  # first, so that the present names override them
    # Each prefix gives a document of its own, so that an address of the DCS in PGCTL_ replaces any form of it in PATRONI_.
    for prefix in PREFIXES:
        merged = table.merge_documents(merged, reader.read_present_names(prefix))
    reader.copy_log_format(merged)
    return merged, tuple(reader.errors)


class _VariableReader:
    """Copies variables into documents, and collects a message in `errors` for each value that cannot be used."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = variables
        self.errors: list[str] = []

    def read_older_names(self) -> dict[str, Any]:
        """Returns the document that the variables of `table.OLDER_VARIABLES` give, with either prefix."""
        values: dict[str, Any] = {}
        for prefix in PREFIXES:
            for name, key_path in table.OLDER_VARIABLES.items():
                if prefix + name != "PGCTL_LOGFORMAT":  # it has two meanings: see `copy_log_format`
                    self._copy_variable(prefix + name, values, key_path, shape="any")
        return values

    def read_present_names(self, prefix: str) -> dict[str, Any]:
        """Returns the document that the variables of `table.TABLE` give, with this prefix."""
        values: dict[str, Any] = {}
        for key in table.TABLE:
            if key.variable:
                self._copy_variable(prefix + key.variable, values, key.key_path, key.shape)
        return values

    def copy_log_format(self, target: dict[str, Any]) -> None:
        """Stores PGCTL_LOGFORMAT in the document `target`: as log.type if it names a type, and else as log.format."""
        log_format = self._variables.get("PGCTL_LOGFORMAT", "").strip()
        if log_type := _LOG_TYPES.get(log_format.lower()):
            _set_value(target, "log.type", log_type)
        elif log_format.startswith("[") or "%(" in log_format:  # a list of fields for JSON, or a format of Python's logging
            self._copy_variable("PGCTL_LOGFORMAT", target, "log.format", shape="any")
        elif log_format:
            self.errors.append(
                f'PGCTL_LOGFORMAT must be text, json or a format such as "%(levelname)s: %(message)s", not "{log_format}"'
            )

    def _copy_variable(self, name: str, target: dict[str, Any], key_path: str, shape: str) -> None:
        """Stores the variable's parsed value at `key_path` in the document `target`, or adds a message to `errors`."""
        text = self._variables.get(name, "")
        if not text:
            return
        try:
            _set_value(target, key_path, parse(text, shape))
        except ValueError:
            shown_value = "its value" if shape == "secret" else f'"{text}"'
            self.errors.append(f"{name} must be a {shape}, and {shown_value} is not")


def is_recognised(name: str) -> bool:
    """Returns whether a variable configures pgctl. Such a one may hold a secret, which child processes must not see."""
    return name in WHOLE_DOCUMENT or any(
        name.removeprefix(prefix) in _NAMES_WITHOUT_PREFIX for prefix in PREFIXES if name.startswith(prefix)
    )


def parse(text: str, shape: str) -> object:
    """Parses a variable's text. `shape` is the type of its key, such as `number` or `list`. Raises ValueError.

    A list may omit its brackets, and a mapping its braces.
    """
    if shape == "number":
        return parse_bytes(text)
    if shape == "boolean":
        if (flag := parse_bool(text)) is None:
            raise ValueError(text)
        return flag
    if shape == "list":
        return _parse_list(text)
    if shape == "mapping":
        value = yaml_text.load(text if text.lstrip().startswith("{") else f"{{{text}}}")
        return _require_type(value, dict, text)
    if shape == "any" and text.lstrip().startswith(("[", "{")):
        return yaml_text.load(text)
    return text


def _parse_list(text: str) -> object:
    """Parses a YAML list. If that fails, as for an IPv6 address that begins with a bracket, it splits the text at commas."""
    lacks_brackets = not text.lstrip().startswith(("[", "-"))
    try:
        return _require_type(yaml_text.load(f"[{text}]" if lacks_brackets else text), list, text)
    except ValueError:
        return [item.strip() for item in text.split(",") if item.strip()]


def _require_type(value: object, expected_type: type, text: str) -> object:
    if not isinstance(value, expected_type):
        raise ValueError(text)
    return value


def _set_value(section_values: dict[str, Any], key_path: str, value: object) -> None:
    *sections, key = key_path.split(".")
    for section in sections:
        section_values = section_values.setdefault(section, {})
    section_values[key] = value
