"""Reads typed values from a document by their dotted place, and collects problems instead of raising them. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgctl.model.values import addresses, json_values
from pgctl.primitives.units import parse_bool, parse_bytes, parse_int


class Problem(NamedTuple):
    """What is wrong at a place such as `postgresql.listen`; an error keeps the agent from starting."""

    key_path: str
    message: str
    hint: str = ""
    error: bool = True


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads `document`. For an unusable value it adds a Problem and returns the default."""

    document: Mapping[str, Any]
    problems: list[Problem] = field(default_factory=list)

    def report(self, key_path: str, message: str, hint: str = "", *, error: bool = True) -> None:
        self.problems.append(Problem(key_path, message, hint, error))

    def has_problem_at(self, key_path: str) -> bool:
        return any(problem.key_path == key_path for problem in self.problems)

    def raw(self, key_path: str) -> Any:
        """The value at a dotted place; None if it is absent or a section above it is not a mapping."""
        value: Any = self.document
        for name in key_path.split("."):
            value = value.get(name) if isinstance(value, Mapping) else None
        return value

    def by_shape(self, key_path: str, shape: str) -> Any:
        """The value at a place, read by its shape in the table."""
        readers: Mapping[str, Callable[[str], Any]] = {
            "text": self.text,
            "secret": self.text,
            "boolean": self.flag,
            "number": self.number,
            "list": self.texts,
            "mapping": self.text_mapping,
        }
        return readers.get(shape, self.raw)(key_path)

    def section(self, key_path: str) -> Mapping[str, Any]:
        value = self.raw(key_path)
        if value and json_values.mapping(value) is None:
            self.report(key_path, "must be a mapping of names to values")
        return json_values.fields(value)

    def text(self, key_path: str, default: str = "") -> str:
        value = self.raw(key_path)
        if isinstance(value, (Mapping, list)):
            self.report(key_path, "must be a text")
            return default
        return default if value is None or value == "" else str(value)

    def required_text(self, key_path: str) -> str:
        value = self.text(key_path)
        if not value and not self.has_problem_at(key_path):
            self.report(key_path, "is missing")
        return value

    def number(self, key_path: str, default: int = 0, least: int = 0, parse: Callable[[str], float] = parse_bytes) -> int:
        """A whole number; `parse` reads a text, which may have a unit."""
        value = self.raw(key_path)
        if value is None or value == "":
            return default
        try:
            number = round(parse(value)) if isinstance(value, str) else parse_int(value)
        except (ValueError, OverflowError):
            self.report(key_path, f'must be a number, not "{value}"')
            return default
        if number < least:
            self.report(key_path, f"must be at least {least}, not {number}")
            return default
        return number

    def flag(self, key_path: str) -> bool:
        value = self.raw(key_path)
        parsed = parse_bool(value)
        if parsed is None and value not in (None, ""):
            self.report(key_path, f'must be true or false, not "{value}"')
        return parsed is True

    def texts(self, key_path: str) -> tuple[str, ...]:
        """A list of strings, which may also be written with commas."""
        value = self.raw(key_path)
        if isinstance(value, Mapping):
            self.report(key_path, "must be a list")
            return ()
        return json_values.listed(value)

    def items(self, key_path: str) -> tuple[Any, ...]:
        """The items of a list as they are."""
        value = self.raw(key_path)
        if value and not isinstance(value, list):
            self.report(key_path, "must be a list")
            return ()
        return tuple(value or ())

    def text_mapping(self, key_path: str) -> dict[str, str]:
        """A mapping of texts to texts."""
        return {key: "" if value is None else str(value) for key, value in self.section(key_path).items()}

    def address(self, key_path: str, port: int) -> tuple[str, int] | None:
        """Returns host and port; `*` and no host both give an empty host. A bad address is a problem, and gives None."""
        text = self.text(key_path)
        pair = addresses.split(f"*{text}" if text.startswith(":") and text.count(":") == 1 else text, port)
        if text and pair is None:
            self.report(key_path, f'must be host:port, not "{text}"')
        return pair and ("" if pair[0] == "*" else pair[0], pair[1])

    def username_and_password(self, key_path: str) -> tuple[str, str]:
        """Returns the username and password of an `authentication`. It is a problem if only one is set."""
        self.section(key_path)
        username = self.text(f"{key_path}.username")
        password = self.text(f"{key_path}.password")
        if bool(username) != bool(password):
            given, other = ("username", "password") if username else ("password", "username")
            self.report(f"{key_path}.{other}", f"is missing, and {given} is given", "Give both or none.")
        return username, password
