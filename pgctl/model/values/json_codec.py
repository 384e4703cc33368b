"""Converts between JSON and typed values, by their annotations. Pure.

A `Form` converts the values of one type. A `Codec` derives the form of a named tuple or a collection from the forms of its
parts. For example, the form of `tuple[Page, ...]` reads a JSON list, and gives each item to the form of the named tuple
`Page`, which reads an object and gives its fields to the forms of `str` and `int`.

A value that is missing or has a wrong type is treated in one of three ways. The first two are *lenient*, the third *strict*.

- In a member's report it is unknown, because the member may run Patroni or another release (`REPORTED_FORMS`).
- In a stored document it is the field's default, because the rest of the document must still be read (`read_stored`).
- In a request it is an error, because an agent must not act on half of a request (`rest.bodies`).
"""

from collections.abc import Callable, Collection, Mapping
from enum import StrEnum
from functools import cache
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, get_args, get_origin

from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Wall

T = TypeVar("T")


def write_plain(value: Any) -> Any:
    """Returns the JSON value of something that needs no special form. A named tuple becomes an object."""
    if hasattr(value, "_asdict"):
        return {name: write_plain(field) for name, field in value._asdict().items()}
    if isinstance(value, tuple):
        return [write_plain(item) for item in value]
    return dict(value) if isinstance(value, Mapping) else value


class Form(NamedTuple, Generic[T]):
    """Converts the values of one type. A field can name its own form: `Annotated[float, Form(...)]`."""

    read: Callable[[Any], T | None]
    """Returns None if the JSON value is no value of this type."""
    write: Callable[[T], Any] = write_plain
    problem: str = "is not valid"
    """A strict codec says this after the field's name if `read` returns None."""


class Key(NamedTuple):
    """Gives a field a JSON key that differs from its name: `method: Annotated[str, Key("way")]`."""

    name: str


class _Field(NamedTuple):
    key: str
    form: Form[Any]


class Codec(NamedTuple):
    """Derives the form of a type from the forms of its parts. A *record* is a named tuple, written as a JSON object."""

    forms: Mapping[object, Form[Any]]
    """The forms of the plain types, and of the types that this document writes in a special way."""
    sparse_records: tuple[type, ...] = ()
    """These named tuples are written without their unknown fields and empty texts."""
    is_strict: bool = False
    """Reading raises ValueError for a value of a wrong type, instead of returning None."""

    def form(self, kind: Any) -> Form[Any]:
        """Returns the form for the annotation `kind`.

        `kind` may also be a ready-made `Form`. Like any other form, a strict codec makes it raise for a wrong value.
        """
        arguments = get_args(kind)
        if get_origin(kind) is Annotated:
            annotated_type, *notes = arguments
            own_forms = [note for note in notes if not isinstance(note, Key)]
            return self.form(own_forms[-1] if own_forms else annotated_type)
        is_optional = type(None) in arguments  # `X | None`
        if is_optional and kind not in self.forms:
            required_form = self.form(arguments[0])
            # A lenient form returns None for null anyway, but a strict one would raise.
            return _allowing_null(required_form) if self.is_strict else required_form
        form = kind if isinstance(kind, Form) else self._derive_form(kind)
        return _refusing_wrong_values(form) if self.is_strict else form

    def fields(self, kind: Any, without: Collection[str] = ()) -> Mapping[str, _Field]:
        """Returns the JSON key and the form of each field of a named tuple or a dataclass, by the field's name."""
        return {
            name: _Field(key_of_field(kind, name), self.form(annotation))
            for name, annotation in kind.__annotations__.items()
            if name not in without
        }

    def _derive_form(self, kind: Any) -> Form[Any]:
        """Returns the form that `forms` has for the type, or else builds one from the forms of the type's parts."""
        if kind in self.forms:
            return self.forms[kind]
        origin = get_origin(kind)
        arguments = get_args(kind)
        if origin is tuple:  # `tuple[X, ...]`
            return _list_form(self.form(arguments[0]))
        if origin is Mapping:  # `Mapping[str, X]`
            return _object_form(self.form(arguments[1]))
        if origin is Literal:
            return _choice_form(arguments)
        if issubclass(kind, StrEnum):
            return _choice_form(tuple(kind))
        return self._record_form(kind)

    def _record_form(self, kind: Any) -> Form[Any]:
        """Returns the form of a named tuple. A missing field gets its default, or makes the record wrong if it has none."""
        fields = self.fields(kind)
        required = fields.keys() - kind._field_defaults.keys()
        omitted_values = (None, "") if kind in self.sparse_records else ()

        def read_record(raw: object) -> object:
            if not isinstance(raw, (dict, Mapping)):
                return None
            if self.is_strict:
                return kind(**_read_fields_strictly(fields, required, raw))
            values = _read_known_fields(fields, raw)
            return kind(**values) if required <= values.keys() else None

        def write_record(record: tuple[object, ...]) -> object:
            document = {}
            for field, value in zip(fields.values(), record, strict=True):
                if value not in omitted_values:
                    document[field.key] = None if value is None else field.form.write(value)
            return document

        return Form(read_record, write_record, "should be an object")


def key_of_field(kind: Any, name: str) -> str:
    """Returns the JSON key of a field of `kind`. That is the field's name, unless its annotation has a `Key`."""
    notes = get_args(kind.__annotations__[name])
    return next((note.name for note in notes if isinstance(note, Key)), name)


def read_field(form: Form[T], document: Mapping[str, object], key: str) -> T | None:
    """Reads one field by a strict form. Raises ValueError, whose text begins with the field's key."""
    try:
        return form.read(document.get(key))
    except ValueError as error:
        raise ValueError(f"{key} {error}") from error


def _read_known_fields(fields: Mapping[str, _Field], document: Mapping[str, object]) -> dict[str, object]:
    """Returns the values of the fields that can be read. A field that is missing or has a wrong type is left out."""
    values = {}
    for name, field in fields.items():
        value = field.form.read(document.get(field.key))
        if value is not None:
            values[name] = value
    return values


def _read_fields_strictly(
    fields: Mapping[str, _Field], required: Collection[str], document: Mapping[str, object]
) -> dict[str, object]:
    """Returns the values of the fields that were sent. Raises ValueError for a wrong value, or a missing required one."""
    values = {}
    for name, field in fields.items():
        was_sent = document.get(field.key) is not None
        if was_sent or name in required:
            values[name] = read_field(field.form, document, field.key)
    return values


def _refusing_wrong_values(form: Form[T]) -> Form[T]:
    def read_or_raise(raw: object) -> T:
        value = form.read(raw)
        if value is None:
            raise ValueError(form.problem)
        return value

    return form._replace(read=read_or_raise)


def _allowing_null(form: Form[T]) -> Form[T]:
    return form._replace(read=lambda raw: None if raw is None else form.read(raw))


def _choice_form(choices: tuple[str, ...]) -> Form[str]:
    def read_choice(raw: object) -> str | None:
        return next((choice for choice in choices if choice == raw), None)

    return Form(read_choice, problem=f"should be one of {', '.join(choices)}")


def _list_form(item_form: Form[T]) -> Form[tuple[T, ...]]:
    def read_list(raw: object) -> tuple[T, ...] | None:
        if not isinstance(raw, (list, tuple)):
            return None
        return tuple(item for item in map(item_form.read, raw) if item is not None)

    return Form(read_list, lambda items: list(map(item_form.write, items)), "should be a list")


def _object_form(item_form: Form[T]) -> Form[Mapping[str, T]]:
    def read_object(raw: object) -> Mapping[str, T] | None:
        if not isinstance(raw, dict):
            return None
        return {key: item for key, raw_item in raw.items() if (item := item_form.read(raw_item)) is not None}

    return Form(
        read_object, lambda items: {key: item_form.write(item) for key, item in items.items()}, "should be an object"
    )


# --- reports ---


def read_flag(raw: object) -> bool | None:
    """Returns a boolean, also for a number or a word that means one. None means that the value is missing or no flag."""
    return json_values.flag(raw) if isinstance(raw, (int, str)) else None


def _read_text_even_if_empty(raw: object) -> str | None:
    return raw if isinstance(raw, str) else None


REPORTED_FORMS: Mapping[object, Form[Any]] = {
    str: Form(_read_text_even_if_empty),
    bool: Form(read_flag),
    int: Form(json_values.integer),
    float: Form(json_values.seconds),
    Lsn: Form(json_values.position),
    Mapping[str, object]: Form(json_values.mapping),
}
"""The forms of the plain types in a member's report. An empty text is a value there, and a missing flag is unknown."""


# --- stored documents ---

_STORED_FORMS: Mapping[object, Form[Any]] = {
    **REPORTED_FORMS,
    str: Form(json_values.text),
    str | None: Form(_read_text_even_if_empty),
    bool: Form(json_values.flag),
    Wall: Form(json_values.seconds),
    tuple[str, ...]: Form(json_values.texts),
}
"""The forms of the plain types in a stored document. An empty text counts as missing there, and a missing flag is false."""


def read_stored(kind: Callable[..., T], raw: object, **given: object) -> T:
    """Builds the named tuple or dataclass `kind` from the fields of the same names in a JSON object. Never raises.

    `given` has the fields that the caller has read itself. A field that is missing or has a wrong type gets its default.
    In a named tuple, a field without a default gets the empty value of its type.
    """
    fields, empty_values = _stored_fields(kind, tuple(given))
    stored_values = _read_known_fields(fields, json_values.fields(raw))
    return kind(**(empty_values | stored_values | given))


@cache
def _stored_fields(kind: Any, given: tuple[str, ...]) -> tuple[Mapping[str, _Field], dict[str, object]]:
    """Returns the fields that are not given, and the empty value of each one that has no default."""
    fields = Codec(_STORED_FORMS).fields(kind, without=given)
    is_named_tuple = hasattr(kind, "_field_defaults")
    if not is_named_tuple:
        return fields, {}
    required = fields.keys() - kind._field_defaults.keys()
    return fields, {name: _empty_value(kind.__annotations__[name]) for name in required}


def _empty_value(field_type: Any) -> object:
    """Returns "", 0 or (). A NewType such as `Lsn` cannot be called without an argument, so its base type is called."""
    return getattr(field_type, "__supertype__", field_type)()
