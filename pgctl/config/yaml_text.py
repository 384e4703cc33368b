"""Reads YAML with PyYAML's C loader, and adds checks that PyYAML lacks. Pure.

- Nesting is limited, because some builds of libyaml have no limit and would overflow the stack.
- The number of values is limited, because each takes several hundred bytes of memory.
- Aliases are limited, because a few lines of nested aliases can expand to more than fits into memory.
- A repeated key is reported. PyYAML would silently drop the first value.
- YAML 1.1 reads 01234 as 668, 2:30 as 150, and 1.10 as 1.1. Such values can be found, or be loaded with their text.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from pgctl.config import text_files

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # PyYAML may be built without libyaml
_LARGEST = 1_000_000
"""The most characters and values that the aliases of a text may expand to."""
_DEEPEST = 500
_MOST_VALUES = 100_000


class Repeated(NamedTuple):
    """A key that occurs twice in one mapping."""

    key_path: str
    lines: tuple[int, int]
    dropped: Any
    """The earlier value, which has no effect."""

    def warning(self, source: str) -> str:
        """The sentence that follows `key_path`."""
        return f"occurs twice in {source}, in lines {self.lines[0]} and {self.lines[1]}: the last one wins"


class Retyped(NamedTuple):
    """An unquoted value that YAML reads as a number, boolean or date, which is not written as it was typed."""

    key_path: str
    line: int
    typed: str
    value: Any

    @property
    def surprising(self) -> bool:
        """Whether the digits stand for another number than they seem to: an octal one, or one to the base 60."""
        return isinstance(self.value, (int, float)) and bool(re.match(r"[-+]?0[\d_]|.*:", self.typed))

    def warning(self, source: str) -> str:
        """The sentence that follows `key_path`. It has no value, which may be a password."""
        return f"is not read as it is written in line {self.line} of {source}: YAML converts it, unless it is in quotes"


class Converted(NamedTuple):
    """An unquoted value that YAML reads as a number, a boolean or null, with the text that was typed."""

    typed: str
    value: object


def _with_text(loader: Any, node: Any) -> Converted:
    return Converted(node.value, yaml.SafeLoader.yaml_constructors[node.tag](loader, node))


_TEXT_LOADER: Any = type("TextLoader", (_LOADER,), {})
for _tag in ("bool", "int", "float", "null"):
    _TEXT_LOADER.add_constructor(f"tag:yaml.org,2002:{_tag}", _with_text)
for _tag in ("timestamp", "value", "merge"):  # a date, `=` and `<<`, which no setting has other than as text
    _TEXT_LOADER.add_constructor(f"tag:yaml.org,2002:{_tag}", yaml.SafeLoader.construct_yaml_str)


class _Refused(ValueError):
    """Has the attributes of PyYAML's errors: a problem, and the mark where it is."""

    def __init__(self, problem: str, mark: object = None) -> None:
        super().__init__(problem)
        self.problem = problem
        self.problem_mark = mark


def load(text: str, repeated: list[Repeated] | None = None, *, keep_text: bool = False) -> Any:
    """Parses the text. Raises ValueError with the line and the column.

    Of a repeated key the last value wins, as in Patroni. Each repetition is added to `repeated`. With `keep_text`, each key
    and value that YAML does not read as text is a `Converted`, so that the caller can decide what was meant.
    """
    loader = _TEXT_LOADER if keep_text else _LOADER
    try:
        _check_limits(text)
        node = yaml.compose(text, _LOADER)
        if node is None:
            return None
        if _size(node, {}) > len(text) + _LARGEST:
            raise _Refused(f"its aliases stand for more than {_LARGEST} letters")
        found = list(_repeated(node, "", set()))  # first, because constructing a node expands its `<<`
        if repeated is not None:
            repeated += [each._replace(dropped=loader("").construct_document(each.dropped)) for each in found]
        return loader("").construct_document(node)
    except (yaml.YAMLError, ValueError) as error:
        raise ValueError(text_files.explain_yaml(error, text)) from error
    except RecursionError as error:
        raise ValueError("it is nested too deeply") from error
    except (AttributeError, IndexError, KeyError) as error:  # PyYAML's, for a text such as `!!bool x`
        raise ValueError("a value is not of the type that its tag names") from error


def retyped(text: str) -> list[Retyped]:
    """Returns the values that YAML changes in a text that `load` has accepted."""
    found = []
    seen = set()
    todo: list[tuple[str, Any]] = [("", yaml.compose(text, _LOADER))]
    for key_path, node in todo:
        if node is None or node in seen:
            continue
        seen.add(node)
        if node.id == "mapping":
            todo += [(f"{key_path}.{key.value}".lstrip("."), value) for key, value in node.value]
        elif node.id == "sequence":
            todo += [(key_path, item) for item in node.value]
        elif not node.tag.endswith((":str", ":null")):
            value = _LOADER("").construct_document(node)
            if str(value) != node.value:
                found.append(Retyped(key_path, node.start_mark.line + 1, node.value, value))
    return found


def _check_limits(text: str) -> None:
    """Refuses a text that is too deep or too dense, before any of it is kept in memory."""
    depth = 0
    values = 0
    for event in yaml.parse(text, _LOADER):
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
        if depth > _DEEPEST:
            raise _Refused("it is nested too deeply")
        values += isinstance(event, yaml.NodeEvent)
        if values > _MOST_VALUES:
            raise _Refused(f"it has more than {_MOST_VALUES} names and values, which is the limit")


def _size(node: Any, sizes: dict[Any, int]) -> int:
    """Counts the characters and values of a node, with its aliases expanded."""
    if node not in sizes:
        sizes[node] = -1
        parts = [part for pair in node.value for part in pair] if node.id == "mapping" else node.value
        sizes[node] = 1 + (len(parts) if node.id == "scalar" else sum(_size(part, sizes) for part in parts))
    if sizes[node] < 0:
        raise _Refused("an alias is part of what it stands for", node.start_mark)
    return sizes[node]


def _repeated(node: Any, key_path: str, seen: set[Any]) -> Iterator[Repeated]:
    """Yields the repeated keys in this node and below it. `dropped` is still a node."""
    if node in seen or node.id == "scalar":
        return
    seen.add(node)
    if node.id == "sequence":
        for item in node.value:
            yield from _repeated(item, key_path, seen)
        return
    pairs: dict[Any, tuple[Any, Any]] = {}
    for key, value in node.value:
        name = (key.tag, key.value) if key.id == "scalar" and key.value != "<<" else key
        if name in pairs:
            before, dropped = pairs[name]
            yield Repeated(f"{key_path}{key.value}", (before.start_mark.line + 1, key.start_mark.line + 1), dropped)
        pairs[name] = key, value
    for key, value in pairs.values():
        yield from _repeated(value, f"{key_path}{key.value}.", seen)
