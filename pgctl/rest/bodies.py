"""Converts between the JSON of a request or an answer and a named tuple with the same fields, by a strict codec. Pure.

A missing field gets its default and an unknown one is ignored, so releases understand each other. A wrong type is an error.

A `Form` has the functions that read and write the values of one type. Its reading function returns None for a wrong value,
and `problem` is then the error message. The codec derives the form of a named tuple from the forms of its fields.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, TypeVar

from pgctl.model.values import json_codec
from pgctl.model.values.json_codec import Codec, Form
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import parse_bool

T = TypeVar("T")


def _exact_form(*json_types: type, problem: str) -> Form[Any]:
    """Returns a form that converts nothing: neither "5" nor true counts as a number."""
    return Form(lambda raw: raw if type(raw) in json_types else None, problem=problem)


_WHOLE_NUMBER = _exact_form(int, problem="should be a whole number")
_PLAIN_FORMS: Mapping[object, Form[Any]] = {
    bool: Form(parse_bool, problem="should be true or false"),
    int: _WHOLE_NUMBER,
    Lsn: _WHOLE_NUMBER,
    float: _exact_form(int, float, problem="should be a number"),
    str: _exact_form(str, problem="should be a text"),
    object: Form(lambda raw: raw),
}


@cache
def _strict_form(kind: object) -> Form[Any]:
    return Codec(_PLAIN_FORMS, is_strict=True).form(kind)


def read(kind: object, raw: object) -> Any:
    """Converts a JSON value to `kind`, which is a type or a `Form`. Raises ValueError, whose text names the wrong field."""
    return _strict_form(kind).read(raw)


def read_field(kind: object, body: Mapping[str, object], name: str) -> Any:
    """Returns one field of the body as that type. Raises ValueError, whose text names the field."""
    return json_codec.read_field(_strict_form(kind), body, name)


def write(value: Any) -> Any:
    """Returns the JSON value of a request or an answer."""
    kind: object = type(value)
    is_named_tuple = hasattr(kind, "_fields")
    if is_named_tuple:
        return _strict_form(kind).write(value)
    return json_codec.write_plain(value)


def write_without_defaults(record: Any) -> Mapping[str, object]:
    """Returns the JSON object of a named tuple, without the fields that have their default."""
    defaults = record._field_defaults.items()
    omitted_keys = {
        json_codec.key_of_field(type(record), name) for name, default in defaults if getattr(record, name) == default
    }
    return {key: value for key, value in write(record).items() if key not in omitted_keys}


def form_requiring(field: str, kind: type[T]) -> Form[T]:
    """Returns a form that reads an answer as `kind` only if it has this field."""
    return Form(lambda body: read(kind, body) if field in body else None)
