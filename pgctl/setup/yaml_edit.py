"""Changes values in a YAML text, and keeps the rest as its author wrote it, comments included. Pure.

The parser says where a value is, and the emitter how to write one. Each result is parsed again, to check it.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import yaml

from pgctl.config import yaml_text
from pgctl.primitives.errors import ConfigError


def read(text: str) -> dict[str, Any]:
    """The text's mapping; empty if it has something else. Raises ConfigError."""
    try:
        document = yaml_text.load(text)
    except ValueError as error:
        raise ConfigError("the configuration is not valid YAML", detail=str(error)) from error
    return document if isinstance(document, dict) else {}


def inline(value: object) -> str:
    """The value on one line, quoted only where YAML needs that. It may stand inside brackets too."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{inline(key)}: {inline(inner)}" for key, inner in value.items()) + "}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(inline, value))}]"
    if isinstance(value, str) and value.isprintable() and "?" not in value:  # only some parsers take "?" inside brackets
        with suppress(ValueError):
            if yaml_text.load(f"[{value}]") == [value] == yaml_text.load(f"- {value}"):
                return value
    style = '"' if isinstance(value, str) else None
    return yaml.safe_dump(value, default_style=style, width=math.inf).partition("\n")[0]


def put(text: str, path: Sequence[str], value: object) -> str:
    """Sets the value at `path`, such as ("etcd3", "hosts"); None removes its key. Raises ConfigError.

    A text that cannot be changed in place, as with an alias on the path, is written again without its comments.
    """
    before = read(text)
    meant = _with_value(before, path, value if value is None else yaml_text.load(inline(value)))
    if meant == before:
        return text
    with suppress(ValueError):
        changed = _edit_in_place(text, yaml.compose(text, yaml.SafeLoader), path, value)
        if yaml_text.load(changed) == meant:
            return changed
    return yaml.safe_dump(meant, sort_keys=False)


def _with_value(document: object, path: Sequence[str], value: object) -> dict[str, Any]:
    mapping = dict(document) if isinstance(document, Mapping) else {}
    if value is None and path[0] not in mapping:
        return mapping
    mapping[path[0]] = _with_value(mapping.get(path[0]), path[1:], value) if path[1:] else value
    return {key: inner for key, inner in mapping.items() if key != path[0] or inner is not None}


def _edit_in_place(text: str, mapping: yaml.Node | None, path: Sequence[str], value: object) -> str:
    if not isinstance(mapping, yaml.MappingNode):
        return text
    key, node = next((pair for pair in reversed(mapping.value) if pair[0].value == path[0]), (None, None))
    if key is None or node is None:
        at = _line_end(text, _end_index(mapping))
        indent = " " * mapping.start_mark.column
        head = text[:at].removesuffix("\n")
        return f"{head}\n{indent}{inline(path[0])}: {inline(_with_value({}, path, value)[path[0]])}\n{text[at:]}"
    if path[1:] and isinstance(node, yaml.MappingNode) and not node.flow_style:
        return _edit_in_place(text, node, path[1:], value)
    if path[1:]:
        value = _with_value(yaml.SafeLoader("").construct_document(node), path[1:], value)
    if value is None:
        return text[: key.start_mark.index - key.start_mark.column] + text[_line_end(text, _end_index(node)) :]
    return f"{text[: key.end_mark.index]}: {inline(value)}{text[_end_index(node) :]}"


def _end_index(node: yaml.Node) -> int:
    """Where a node's last value ends. The node's own mark may lie after the comments that follow it."""
    if isinstance(node, yaml.CollectionNode) and not node.flow_style:
        return _end_index(node.value[-1][1] if isinstance(node, yaml.MappingNode) else node.value[-1])
    return int(node.end_mark.index)


def _line_end(text: str, index: int) -> int:
    return text.find("\n", index - 1) + 1 or len(text)
