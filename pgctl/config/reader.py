"""Reads typed values from a document by their dotted place, and collects problems instead of raising them. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgctl.model.values import addresses, json_values
from pgctl.primitives.units import parse_bool, parse_bytes, parse_int


class Problem(NamedTuple):
    """What is wrong at a place such as `postgresql.listen`; an error keeps the agent from starting."""

    place: str
    message: str
    hint: str = ""
    error: bool = True


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads `document`. For an unusable value it adds a Problem and returns the default."""

    document: Mapping[str, Any]
    problems: list[Problem] = field(default_factory=list)

    def report(self, place: str, message: str, hint: str = "", *, error: bool = True) -> None:
        self.problems.append(Problem(place, message, hint, error))

    def faulty(self, place: str) -> bool:
        return any(problem.place == place for problem in self.problems)

    def raw(self, place: str) -> Any:
        """The value at a dotted place; None if it is absent or a section above it is not a mapping."""
        value: Any = self.document
        for name in place.split("."):
            value = value.get(name) if isinstance(value, Mapping) else None
        return value

    def shaped(self, place: str, shape: str) -> Any:
        """The value at a place, read by its shape in the table."""
        readers: Mapping[str, Callable[[str], Any]] = {
            "text": self.text,
            "secret": self.text,
            "boolean": self.flag,
            "number": self.number,
            "list": self.texts,
            "mapping": self.mapped,
        }
        return readers.get(shape, self.raw)(place)

    def section(self, place: str) -> Mapping[str, Any]:
        value = self.raw(place)
        if value and json_values.mapping(value) is None:
            self.report(place, "must be a mapping of names to values")
        return json_values.fields(value)

    def text(self, place: str, default: str = "") -> str:
        value = self.raw(place)
        if isinstance(value, (Mapping, list)):
            self.report(place, "must be a text")
            return default
        return default if value is None or value == "" else str(value)

    def needed(self, place: str) -> str:
        value = self.text(place)
        if not value and not self.faulty(place):
            self.report(place, "is missing")
        return value

    def number(self, place: str, default: int = 0, least: int = 0, parse: Callable[[str], float] = parse_bytes) -> int:
        """A whole number; `parse` reads a text, which may have a unit."""
        value = self.raw(place)
        if value is None or value == "":
            return default
        try:
            number = round(parse(value)) if isinstance(value, str) else parse_int(value)
        except (ValueError, OverflowError):
            self.report(place, f'must be a number, not "{value}"')
            return default
        if number < least:
            self.report(place, f"must be at least {least}, not {number}")
            return default
        return number

    def flag(self, place: str) -> bool:
        value = self.raw(place)
        parsed = parse_bool(value)
        if parsed is None and value not in (None, ""):
            self.report(place, f'must be true or false, not "{value}"')
        return parsed is True

    def texts(self, place: str) -> tuple[str, ...]:
        """A list of strings, which may also be written with commas."""
        value = self.raw(place)
        if isinstance(value, Mapping):
            self.report(place, "must be a list")
            return ()
        return json_values.listed(value)

    def items(self, place: str) -> tuple[Any, ...]:
        """The items of a list as they are."""
        value = self.raw(place)
        if value and not isinstance(value, list):
            self.report(place, "must be a list")
            return ()
        return tuple(value or ())

    def mapped(self, place: str) -> dict[str, str]:
        """A mapping of texts to texts."""
        return {key: "" if value is None else str(value) for key, value in self.section(place).items()}

    def address(self, place: str, port: int) -> tuple[str, int] | None:
        """Returns host and port; `*` and no host both give an empty host. A bad address is a problem, and gives None."""
        text = self.text(place)
        pair = addresses.split(f"*{text}" if text.startswith(":") and text.count(":") == 1 else text, port)
        if text and pair is None:
            self.report(place, f'must be host:port, not "{text}"')
        return pair and ("" if pair[0] == "*" else pair[0], pair[1])

    def pair(self, place: str) -> tuple[str, str]:
        """Returns the username and password of an `authentication`. It is a problem if only one is set."""
        self.section(place)
        username = self.text(f"{place}.username")
        password = self.text(f"{place}.password")
        if bool(username) != bool(password):
            given, other = ("username", "password") if username else ("password", "username")
            self.report(f"{place}.{other}", f"is missing, and {given} is given", "Give both or none.")
        return username, password
