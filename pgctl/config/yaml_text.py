"""Reads YAML with PyYAML's C loader, and adds three checks that PyYAML lacks. Pure.

- Nesting is limited, because some builds of libyaml have no limit and would overflow the stack.
- Aliases are limited, because a few lines of nested aliases can expand to more than fits into memory.
- A repeated key is reported. PyYAML would silently drop the first value.
"""

from typing import Any, NamedTuple

import yaml

from pgctl.config import text_files

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # PyYAML may be built without libyaml
_LARGEST = 1_000_000
"""The most characters and values that the aliases of a text may expand to."""
_DEEPEST = 500


class Repeated(NamedTuple):
    """A key that occurs twice in one mapping."""

    place: str
    lines: tuple[int, int]


class _Refused(ValueError):
    """Has the attributes of PyYAML's errors: a problem, and the mark where it is."""

    def __init__(self, problem: str, mark: object = None) -> None:
        super().__init__(problem)
        self.problem, self.problem_mark = problem, mark


def load(text: str, repeated: list[Repeated] | None = None) -> Any:
    """Parses the text. Raises ValueError with the line and the column.

    A repeated key is an error, unless `repeated` is given. Then it is added to that list: two mappings are merged, and of
    other values the last wins.
    """
    try:
        _check_depth(text)
        node = yaml.compose(text, _LOADER)
        if node is None:
            return None
        if _size(node, {}) > len(text) + _LARGEST:
            raise _Refused(f"its aliases stand for more than {_LARGEST} letters")
        _join_repeated(node, "", repeated, set())
        return _LOADER("").construct_document(node)
    except (yaml.YAMLError, ValueError) as error:
        raise ValueError(text_files.explain_yaml(error, text)) from error
    except RecursionError as error:
        raise ValueError("it is nested too deeply") from error
    except (AttributeError, IndexError, KeyError) as error:  # PyYAML's, for a text such as `!!bool x`
        raise ValueError("a value is not of the type that its tag names") from error


def _check_depth(text: str) -> None:
    depth = 0
    for event in yaml.parse(text, _LOADER):
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
        if depth > _DEEPEST:
            raise _Refused("it is nested too deeply")


def _size(node: Any, sizes: dict[Any, int]) -> int:
    """Counts the characters and values of a node, with its aliases expanded."""
    if node not in sizes:
        sizes[node] = -1
        parts = [part for pair in node.value for part in pair] if node.id == "mapping" else node.value
        sizes[node] = 1 + (len(parts) if node.id == "scalar" else sum(_size(part, sizes) for part in parts))
    if sizes[node] < 0:
        raise _Refused("an alias is part of what it stands for", node.start_mark)
    return sizes[node]


def _join_repeated(node: Any, place: str, repeated: list[Repeated] | None, seen: set[Any]) -> None:
    """Merges or refuses repeated keys, in this node and below it."""
    if node in seen or node.id == "scalar":
        return
    seen.add(node)
    if node.id == "sequence":
        for item in node.value:
            _join_repeated(item, place, repeated, seen)
        return
    pairs: dict[Any, tuple[Any, Any]] = {}
    for key, value in node.value:
        name = (key.tag, key.value) if key.id == "scalar" and key.value != "<<" else key
        if name in pairs:
            before, first = pairs[name]
            lines = before.start_mark.line + 1, key.start_mark.line + 1
            if repeated is None:
                raise _Refused(f'"{key.value}" occurs twice, first in line {lines[0]}', key.start_mark)
            repeated.append(Repeated(f"{place}{key.value}", lines))
            if first.id == value.id == "mapping":
                value = type(value)(value.tag, [*first.value, *value.value], value.start_mark)
        pairs[name] = key, value
    node.value = list(pairs.values())
    for key, value in node.value:
        _join_repeated(value, f"{place}{key.value}.", repeated, seen)
