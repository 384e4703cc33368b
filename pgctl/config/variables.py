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

_FORMATS = {"json": "json", "text": "plain", "plain": "plain"}


def document(variables: Mapping[str, str]) -> tuple[dict[str, Any], tuple[str, ...]]:
    """The nested document, and a sentence for each variable whose value cannot be used."""
    result: dict[str, Any] = {}
    unusable: list[str] = []
    for prefix in PREFIXES:
        for name, key_path in table.OLDER_VARIABLES.items():
            if prefix + name != "PGCTL_LOGFORMAT":
                _take(variables, prefix + name, key_path, "any", result, unusable)
    for prefix in PREFIXES:
        layer: dict[str, Any] = {}
        for key in table.TABLE:
            if key.variable:
                _take(variables, prefix + key.variable, key.key_path, key.shape, layer, unusable)
        result = table.merge_documents(result, layer)
    word = variables.get("PGCTL_LOGFORMAT", "").strip()
    if kind := _FORMATS.get(word.lower()):
        _put(result, "log.type", kind)
    elif word.startswith("[") or "%(" in word:
        _take(variables, "PGCTL_LOGFORMAT", "log.format", "any", result, unusable)
    elif word:
        unusable.append(f'PGCTL_LOGFORMAT must be text, json or a format such as "%(levelname)s: %(message)s", not "{word}"')
    return result, tuple(unusable)


def is_recognised(name: str) -> bool:
    """Whether a variable configures pgctl: it may hold a secret, which child processes must not see."""
    return name in WHOLE_DOCUMENT or any(
        name.removeprefix(prefix) in _NAMES for prefix in PREFIXES if name.startswith(prefix)
    )


def _take(
    variables: Mapping[str, str], name: str, key_path: str, shape: str, result: dict[str, Any], unusable: list[str]
) -> None:
    text = variables.get(name, "")
    if not text:
        return
    try:
        _put(result, key_path, parse(text, shape))
    except ValueError:
        shown = "its value" if shape == "secret" else f'"{text}"'
        unusable.append(f"{name} must be a {shape}, and {shown} is not")


def parse(text: str, shape: str) -> object:
    """Parses `text` as `shape`. A list may omit its brackets, and a mapping its braces. Raises ValueError."""
    if shape == "number":
        return parse_bytes(text)
    if shape == "boolean":
        if (flag := parse_bool(text)) is None:
            raise ValueError(text)
        return flag
    if shape == "list":
        return _list(text)
    if shape == "mapping":
        value = yaml_text.load(text if text.lstrip().startswith("{") else f"{{{text}}}")
        return _checked(value, dict, text)
    if shape == "any" and text.lstrip().startswith(("[", "{")):
        return yaml_text.load(text)
    return text


def _list(text: str) -> object:
    """Parses a YAML list, or else items with commas: an IPv6 address may begin with a bracket."""
    bare = not text.lstrip().startswith(("[", "-"))
    try:
        return _checked(yaml_text.load(f"[{text}]" if bare else text), list, text)
    except ValueError:
        return [item.strip() for item in text.split(",") if item.strip()]


def _checked(value: object, shape: type, text: str) -> object:
    if not isinstance(value, shape):
        raise ValueError(text)
    return value


def _put(section_values: dict[str, Any], key_path: str, value: object) -> None:
    *sections, key = key_path.split(".")
    for section in sections:
        section_values = section_values.setdefault(section, {})
    section_values[key] = value


_NAMES = frozenset({*(key.variable for key in table.TABLE if key.variable), *table.OLDER_VARIABLES})
