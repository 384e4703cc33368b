"""Converts between JSON and typed values, by their annotations. Reading never raises: a value of a wrong type is unknown.

It serves what members report, because they may run Patroni or another release. `rest.bodies` refuses a wrong type instead,
because an agent must not act on half of a request.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, get_args, get_origin

from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn


class Form(NamedTuple):
    """Converts the values of one type. `read` returns None for what is no such value."""

    read: Callable[[Any], Any]
    write: Callable[[Any], Any] = lambda value: value


class Codec(NamedTuple):
    """Derives the form of a type from its parts. The fields are the exceptions that one document makes."""

    special_forms: Mapping[object, Form]
    sparse_records: tuple[type, ...] = ()
    """These named tuples leave out their unknown fields and empty texts."""

    def form(self, kind: Any) -> Form:
        """Returns the form of a plain value, a named tuple, or an optional value, a tuple or a mapping of those."""
        if known := self.special_forms.get(kind) or _PLAIN_FORMS.get(kind):
            return known
        arguments = get_args(kind)
        if type(None) in arguments:
            return self.form(arguments[0])
        if get_origin(kind) is tuple:
            return _list_of(self.form(arguments[0]))
        if get_origin(kind) is Mapping:
            return _object_of(self.form(arguments[1]))
        return self._record(kind)

    def _record(self, kind: Any) -> Form:
        """Returns the form of a named tuple. A missing field gets its default, or else the whole value is unknown."""
        forms = {name: self.form(field) for name, field in kind.__annotations__.items()}
        required = forms.keys() - kind._field_defaults.keys()
        left_out = (None, "") if kind in self.sparse_records else ()

        def read_record(raw: object) -> object:
            if not isinstance(raw, dict):
                return None
            values = {name: value for name, form in forms.items() if (value := form.read(raw.get(name))) is not None}
            return kind(**values) if required <= values.keys() else None

        def write_record(record: tuple[object, ...]) -> object:
            pairs = zip(forms, record, strict=True)
            return {
                name: None if value is None else forms[name].write(value) for name, value in pairs if value not in left_out
            }

        return Form(read_record, write_record)


def _list_of(item: Form) -> Form:
    def read_list(raw: object) -> object:
        return tuple(each for each in map(item.read, raw) if each is not None) if isinstance(raw, (list, tuple)) else None

    return Form(read_list, lambda values: list(map(item.write, values)))


def _object_of(item: Form) -> Form:
    def read_object(raw: object) -> object:
        if not isinstance(raw, dict):
            return None
        return {key: value for key, each in raw.items() if (value := item.read(each)) is not None}

    return Form(read_object, lambda values: {key: item.write(each) for key, each in values.items()})


def read_flag(raw: object) -> bool | None:
    """Returns a boolean, also for a number or a word that means one. None means that the value is missing or no flag."""
    return json_values.flag(raw) if isinstance(raw, (int, str)) else None


_PLAIN_FORMS: Mapping[object, Form] = {
    str: Form(lambda raw: raw if isinstance(raw, str) else None),
    bool: Form(read_flag),
    int: Form(json_values.integer),
    float: Form(json_values.seconds),
    Lsn: Form(json_values.position),
    Mapping[str, object]: Form(json_values.mapping, dict),
}
