"""Compares two spellings of a parameter's value as PostgreSQL would read them. Pure.

Source: PostgreSQL 15, 20.1.1 Parameter Names and Values.
"""

from typing import NamedTuple

from pgctl.primitives.units import parse_bool, parse_bytes, parse_seconds

_LIST_PARAMETERS = ("shared_preload_libraries", "unix_socket_directories")


class Definition(NamedTuple):
    """This describes a parameter as pg_settings does. A parameter that the server does not know counts as a string."""

    name: str
    kind: str = "string"
    unit: str = ""


def is_same(parameter: Definition, text: str, other_text: str) -> bool:
    """Returns whether both texts mean the same value, as `128MB` and 16384 do in the unit `8kB`."""
    if parameter.kind in ("bool", "enum"):
        is_same_boolean = parse_bool(text) is not None and parse_bool(text) == parse_bool(other_text)
        return is_same_boolean or text.lower() == other_text.lower()
    if parameter.name in _LIST_PARAMETERS:
        return _list_items(text) == _list_items(other_text)
    number = _parse_number(parameter, text)
    other_number = _parse_number(parameter, other_text)
    if number is None or other_number is None:
        return text == other_text
    return round(number) == round(other_number) if parameter.kind == "integer" else number == other_number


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
