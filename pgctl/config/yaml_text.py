"""Reads YAML with PyYAML's C loader, and adds checks that PyYAML lacks. Pure.

- Nesting is limited, because some builds of libyaml have no limit and would overflow the stack.
- The number of values is limited, because each takes several hundred bytes of memory.
- Aliases are limited, because a few lines of nested aliases can expand to more than fits into memory.
- A repeated key is reported. PyYAML would silently drop the first value.
- JSON is YAML too, except that it escapes an emoji as two halves, which libyaml refuses. Those are joined.
- YAML 1.1 reads 01234 as 668, 2:30 as 150, and 1.10 as 1.1. Such values can be found, or be loaded with their text.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from pgctl.config import text_files

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # PyYAML may be built without libyaml
_MAX_ALIAS_EXPANSION = 1_000_000
"""The most characters and values that the aliases of a text may expand to."""
_MAX_DEPTH = 500
_MAX_VALUES = 100_000
_BEING_COUNTED = -1
"""The size of a node while its children are counted. If a child leads back to such a node, an alias contains itself."""
_OCTAL_OR_BASE_60 = r"[-+]?0[\d_]|.*:"
"""The beginning of a number such as `0644` or `2:30`."""
_MISFITS = {
    "timestamp": "there is no such date or time: correct it, or put quotes around a text",
    "int": "this is no valid number: correct it, or put quotes around a text",
}
"""The explanations for a value that YAML cannot convert, by its type."""
_OTHER_MISFIT = "a value is not of the type that its tag names"
_SURROGATE_PAIR_OR_ESCAPE = r"(\\u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w)|\\."
"""Any other escape is matched too, so that an escaped backslash does not seem to begin a pair."""


class Repeated(NamedTuple):
    """A key that occurs twice in one mapping."""

    key_path: str
    lines: tuple[int, int]
    """The line numbers of the earlier and of the later occurrence."""
    dropped: Any
    """The earlier value, which has no effect."""

    def warning(self, source: str) -> str:
        """Returns the warning, as the rest of a sentence that begins with the key path."""
        return f"occurs twice in {source}, in lines {self.lines[0]} and {self.lines[1]}: the last one wins"


class Retyped(NamedTuple):
    """An unquoted value that YAML has changed, with its place in the text. The function `retyped` finds them."""

    key_path: str
    line: int
    typed: str
    """The text that the user has typed, such as `1.10`."""
    value: Any
    """The value that YAML has made of that text, such as 1.1."""

    @property
    def is_octal_or_base_60(self) -> bool:
        """Whether the digits stand for another number than they seem to, because YAML reads them to the base 8 or 60."""
        return isinstance(self.value, (int, float)) and bool(re.match(_OCTAL_OR_BASE_60, self.typed))

    def warning(self, source: str) -> str:
        """Returns the rest of a sentence that begins with the key path. It omits the value, which may be a password."""
        return f"is not read as it is written in line {self.line} of {source}: YAML converts it, unless it is in quotes"


class Converted(NamedTuple):
    """A number, a boolean or null, with the text that was typed. `load` with `keep_text` returns it in the value's place."""

    typed: str
    value: object


def _construct_with_text(loader: Any, node: Any) -> Converted:
    return Converted(node.value, yaml.SafeLoader.yaml_constructors[node.tag](loader, node))


def _construct_with_position(loader: Any, node: Any, deep: bool = False) -> Any:
    """Makes a node's value. PyYAML's own error for a value that does not fit its type has no position, and quotes it."""
    try:
        value = yaml.SafeLoader.construct_object(loader, node, deep)
        if node.tag.endswith(":int"):
            str(value)  # Python reads a hexadecimal number of any length, and raises ValueError only when it is printed
    except _Refused:
        raise
    except (ValueError, AttributeError, IndexError, KeyError, OverflowError) as error:
        raise _Refused(_MISFITS.get(node.tag.rpartition(":")[2], _OTHER_MISFIT), node.start_mark) from error
    return value


# These loaders are subclasses, so that their constructors do not change those of PyYAML's own loader.
_VALUE_LOADER: Any = type("ValueLoader", (_LOADER,), {"construct_object": _construct_with_position})
_TEXT_LOADER: Any = type("TextLoader", (_VALUE_LOADER,), {})  # for `keep_text`
for _tag in ("bool", "int", "float", "null"):
    _TEXT_LOADER.add_constructor(f"tag:yaml.org,2002:{_tag}", _construct_with_text)
for _tag in ("timestamp", "value", "merge"):  # a date, `=` and `<<`, which no setting has other than as text
    _TEXT_LOADER.add_constructor(f"tag:yaml.org,2002:{_tag}", yaml.SafeLoader.construct_yaml_str)


class _Refused(ValueError):
    """The text fails one of our own checks. It has the attributes of PyYAML's errors, and is explained like them."""

    def __init__(self, problem: str, mark: object = None) -> None:
        super().__init__(problem)
        self.problem = problem
        self.problem_mark = mark


def load(text: str, repeated: list[Repeated] | None = None, *, keep_text: bool = False) -> Any:
    """Parses the text. Raises ValueError with the line and the column.

    Of a repeated key the last value wins, as in Patroni. Each repetition is added to `repeated`. With `keep_text`, each key
    and value that YAML does not read as text is a `Converted`, so that the caller can decide what was meant.
    """
    loader = _TEXT_LOADER if keep_text else _VALUE_LOADER
    text = _with_joined_surrogates(text)
    try:
        _check_limits(text)
        node = yaml.compose(text, _LOADER)
        if node is None:
            return None
        if _expanded_size(node, {}) > len(text) + _MAX_ALIAS_EXPANSION:
            raise _Refused(f"its aliases stand for more than {_MAX_ALIAS_EXPANSION} letters")
        repetitions = list(_find_repeated_keys(node, "", set()))  # first, because constructing a node expands its `<<`
        if repeated is not None:
            # The dropped values are still nodes, and are converted to Python values here.
            repeated += [key._replace(dropped=loader("").construct_document(key.dropped)) for key in repetitions]
        return loader("").construct_document(node)
    except (yaml.YAMLError, ValueError) as error:
        raise ValueError(text_files.explain_yaml(error, text)) from error
    except RecursionError as error:
        raise ValueError("it is nested too deeply") from error


def _with_joined_surrogates(text: str) -> str:
    """Returns a text of JSON with one escape of YAML for each surrogate pair. Any other text is returned as it is.

    Only in JSON is every backslash an escape. YAML has texts in which it stands for itself.
    """

    def join(escape: re.Match[str]) -> str:
        character = json.loads(f'"{escape[1]}"') if escape[1] else ""
        return f"\\U{ord(character):08x}" if character else escape[0]

    if "\\ud" not in text.lower():
        return text
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return text
    return re.sub(_SURROGATE_PAIR_OR_ESCAPE, join, text)


def retyped(text: str) -> list[Retyped]:
    """Returns the values that YAML changes in a text that `load` has accepted."""
    changed_values = []
    seen = set()
    queue: list[tuple[str, Any]] = [("", yaml.compose(_with_joined_surrogates(text), _LOADER))]
    for key_path, node in queue:  # the queue grows during the loop
        if node is None or node in seen:  # an alias leads to a node a second time
            continue
        seen.add(node)
        if node.id == "mapping":
            queue += [(f"{key_path}.{key.value}".lstrip("."), value) for key, value in node.value]
        elif node.id == "sequence":
            queue += [(key_path, item) for item in node.value]
        elif not node.tag.endswith((":str", ":null")):
            value = _LOADER("").construct_document(node)
            if str(value) != node.value:
                changed_values.append(Retyped(key_path, node.start_mark.line + 1, node.value, value))
    return changed_values


def _check_limits(text: str) -> None:
    """Refuses a text that is nested too deeply or has too many values, before any of it is kept in memory."""
    depth = 0
    values = 0
    for event in yaml.parse(text, _LOADER):
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        if depth > _MAX_DEPTH:
            raise _Refused("it is nested too deeply")
        if isinstance(event, yaml.NodeEvent):
            values += 1
        if values > _MAX_VALUES:
            raise _Refused(f"it has more than {_MAX_VALUES} names and values, which is the limit")


def _expanded_size(node: Any, sizes: dict[Any, int]) -> int:
    """Counts the characters and values of a node, with its aliases expanded. `sizes` has the nodes that were seen so far."""
    if node not in sizes:
        sizes[node] = _BEING_COUNTED
        if node.id == "scalar":
            content_size = len(node.value)
        else:
            children = [child for pair in node.value for child in pair] if node.id == "mapping" else node.value
            content_size = sum(_expanded_size(child, sizes) for child in children)
        sizes[node] = 1 + content_size
    if sizes[node] == _BEING_COUNTED:
        raise _Refused("an alias is part of what it stands for", node.start_mark)
    return sizes[node]


def _find_repeated_keys(node: Any, prefix: str, seen: set[Any]) -> Iterator[Repeated]:
    """Yields the repeated keys in this node and below it. Their `dropped` values are still YAML nodes."""
    if node in seen or node.id == "scalar":
        return
    seen.add(node)
    if node.id == "sequence":
        for item in node.value:
            yield from _find_repeated_keys(item, prefix, seen)
        return
    pairs: dict[Any, tuple[Any, Any]] = {}
    for key, value in node.value:
        can_repeat = key.id == "scalar" and key.value != "<<"  # several merge keys all take effect
        identity = (key.tag, key.value) if can_repeat else key  # a node equals no other node
        if identity in pairs:
            earlier_key, dropped = pairs[identity]
            yield Repeated(f"{prefix}{key.value}", (earlier_key.start_mark.line + 1, key.start_mark.line + 1), dropped)
        pairs[identity] = key, value
    for key, value in pairs.values():
        yield from _find_repeated_keys(value, f"{prefix}{key.value}.", seen)
