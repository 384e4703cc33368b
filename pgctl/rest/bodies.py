"""Converts between the JSON of a request or an answer and a named tuple with the same fields. Pure.

A missing field gets its default and an unknown one is ignored, so releases understand each other. A wrong type is an error.
"""

from collections.abc import Callable, Mapping
from enum import StrEnum
from types import UnionType
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, Union, get_args, get_origin

from pgctl.primitives.units import parse_bool

T = TypeVar("T")

_SCALARS = {
    bool: ((bool,), "true or false"),
    int: ((int,), "a whole number"),
    float: ((int, float), "a number"),
    str: ((str,), "a text"),
}


def write(value: Any, *, sparse: bool = False) -> Any:
    """Returns the JSON value. If `sparse`, it lacks the fields that have their default."""
    if hasattr(value, "_asdict"):
        defaults = value._field_defaults.items() if sparse else ()
        return {name: _write_field(value, name) for name, each in value._asdict().items() if (name, each) not in defaults}
    if isinstance(value, tuple):
        return [write(each) for each in value]
    return dict(value) if isinstance(value, Mapping) else value


class Format(NamedTuple, Generic[T]):
    """Converts a body or an `Annotated` field whose type alone does not say how. `problem` applies if `read` gives None."""

    read: Callable[[Any], T | None]
    write: Callable[[T], object] = write
    problem: str = "is not valid"


def read(kind: Any, value: object) -> Any:
    """Returns the JSON value as that type or `Format`. Raises ValueError, whose text names the field."""
    origin = get_origin(kind)
    arguments = get_args(kind)
    if isinstance(kind, Format):
        converted = kind.read(value)
        return _required(converted, converted is not None, kind.problem)
    if origin is Annotated:
        return read(arguments[1], value)
    if origin in (Union, UnionType):
        return None if value is None else read(arguments[0], value)
    if origin is tuple:
        return tuple(read(arguments[0], each) for each in _required(value, isinstance(value, list), "should be a list"))
    if origin is Literal or (isinstance(kind, type) and issubclass(kind, StrEnum)):
        choices = arguments or tuple(kind)
        return choices[choices.index(_required(value, value in choices, f"should be one of {', '.join(choices)}"))]
    if hasattr(kind, "_fields"):
        body = _required(value, isinstance(value, Mapping), "should be an object")
        given = (name for name in kind._fields if body.get(name) is not None or name not in kind._field_defaults)
        return kind(**{name: read_field(kind.__annotations__[name], body, name) for name in given})
    if kind is object:
        return value
    types, expected = _SCALARS[getattr(kind, "__supertype__", kind)]
    value = parse_bool(value) if kind is bool else value
    return _required(value, type(value) in types, f"should be {expected}")


def read_field(kind: object, body: Mapping[str, object], name: str) -> Any:
    try:
        return read(kind, body.get(name))
    except ValueError as error:
        raise ValueError(f"{name} {error}") from error


def _write_field(record: object, name: str) -> object:
    (note,) = getattr(type(record).__annotations__[name], "__metadata__", [None])
    value = getattr(record, name)
    return note.write(value) if isinstance(note, Format) else write(value)


def having(field: str, kind: type[T]) -> Format[T]:
    """Returns the format of an answer that only this field tells from another, such as that of an earlier release."""
    return Format(lambda body: read(kind, body) if field in body else None)


def _required(value: object, is_valid: bool, problem: str) -> Any:
    if not is_valid:
        raise ValueError(problem)
    return value
