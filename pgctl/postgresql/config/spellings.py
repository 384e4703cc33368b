"""Compares two spellings of a parameter's value as PostgreSQL would read them. Pure.

Source: PostgreSQL 15, 20.1.1 Parameter Names and Values.
"""

from typing import NamedTuple

from pgctl.primitives.units import parse_bool, parse_bytes, parse_seconds

_LIST_PARAMETERS = ("shared_preload_libraries", "unix_socket_directories")


class Definition(NamedTuple):
    """A parameter as pg_settings describes it. One that the server does not know is a text."""

    name: str
    kind: str = "string"
    unit: str = ""


def is_same(parameter: Definition, one: str, other: str) -> bool:
    """Returns whether both texts mean the same value, as `128MB` and 16384 do in the unit `8kB`."""
    if parameter.kind in ("bool", "enum"):
        is_same_boolean = parse_bool(one) is not None and parse_bool(one) == parse_bool(other)
        return is_same_boolean or one.lower() == other.lower()
    if parameter.name in _LIST_PARAMETERS:
        return _list_items(one) == _list_items(other)
    first = _parse_number(parameter, one)
    second = _parse_number(parameter, other)
    if first is None or second is None:
        return one == other
    return round(first) == round(second) if parameter.kind == "integer" else first == second


def rounded(parameter: Definition, text: str) -> str | None:
    """Returns the value that PostgreSQL makes of the text, if its rounding changes it by more than a tenth."""
    exact = _parse_number(parameter, text)
    if parameter.kind != "integer" or exact is None or abs(round(exact) - exact) <= abs(exact) / 10:
        return None
    return f"{round(exact)} (in units of {parameter.unit})" if parameter.unit else str(round(exact))


def _parse_number(parameter: Definition, text: str) -> float | None:
    """Returns the value in the parameter's own unit, or None if it is no number."""
    if parameter.kind not in ("integer", "real"):
        return None
    unit = parameter.unit
    try:
        if not unit or not text.strip()[-1:].isalpha():
            return parse_seconds(text)  # it reads a bare number, also an octal one, and does not round
        parse = parse_bytes if unit.endswith("B") else parse_seconds
        return parse(text) / parse(unit if unit[0].isdigit() else f"1{unit}")
    except ValueError:
        return None


def _list_items(text: str) -> list[str]:
    return [item.strip().strip('"') for item in text.split(",")]
