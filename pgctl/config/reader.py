"""Reads typed values from a configuration document, and collects problems instead of raising them. Pure.

A *document* is the parsed YAML, a nested mapping. A *key path* names a value in it, such as `postgresql.listen`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgctl.model.values import addresses, json_values
from pgctl.primitives.units import parse_bool, parse_bytes, parse_int


class Problem(NamedTuple):
    """An error or a warning about the configuration."""

    key_path: str
    """The key that is wrong, such as `postgresql.listen`. For a problem of a whole file, it is the file's path."""
    message: str
    """The rest of a sentence that begins with the key path, such as "is missing"."""
    hint: str = ""
    error: bool = True
    """An error keeps the agent from starting. Otherwise the problem is a warning."""


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads values from `document`. For an unusable value a method adds a Problem, and returns the default."""

    document: Mapping[str, Any]
    problems: list[Problem] = field(default_factory=list)

    def report(self, key_path: str, message: str, hint: str = "", *, error: bool = True) -> None:
        self.problems.append(Problem(key_path, message, hint, error))

    def has_problem_at(self, key_path: str) -> bool:
        return any(problem.key_path == key_path for problem in self.problems)

    def raw(self, key_path: str) -> Any:
        """Returns the value unconverted, or None if it is absent or a section above it is not a mapping."""
        value: Any = self.document
        for name in key_path.split("."):
            value = value.get(name) if isinstance(value, Mapping) else None
        return value

    def by_shape(self, key_path: str, shape: str) -> Any:
        """Reads a value with the method for its shape, which is its type in `table.TABLE`."""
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

    def number(self, key_path: str, default: int = 0, minimum: int = 0, parse: Callable[[str], float] = parse_bytes) -> int:
        """Reads a whole number. `parse` converts a text, which may have a unit."""
        value = self.raw(key_path)
        if value is None or value == "":
            return default
        try:
            number = round(parse(value)) if isinstance(value, str) else parse_int(value)
        except (ValueError, OverflowError):
            self.report(key_path, f'must be a number, not "{value}"')
            return default
        if number < minimum:
            self.report(key_path, f"must be at least {minimum}, not {number}")
            return default
        return number

    def flag(self, key_path: str) -> bool:
        value = self.raw(key_path)
        parsed = parse_bool(value)
        if parsed is None and value not in (None, ""):
            self.report(key_path, f'must be true or false, not "{value}"')
        return parsed is True

    def texts(self, key_path: str) -> tuple[str, ...]:
        """Reads a list of strings, which may also be written as one text with commas."""
        value = self.raw(key_path)
        if isinstance(value, Mapping):
            self.report(key_path, "must be a list")
            return ()
        return json_values.listed(value)

    def items(self, key_path: str) -> tuple[Any, ...]:
        """Reads a list, and leaves its items unconverted."""
        value = self.raw(key_path)
        if value and not isinstance(value, list):
            self.report(key_path, "must be a list")
            return ()
        return tuple(value or ())

    def text_mapping(self, key_path: str) -> dict[str, str]:
        """Reads a section, and converts each of its values to text."""
        return {key: "" if value is None else str(value) for key, value in self.section(key_path).items()}

    def address(self, key_path: str, default_port: int) -> tuple[str, int] | None:
        """Reads `host:port`, or returns None if it is absent or invalid. Both `*:8008` and `:8008` give an empty host."""
        text = self.text(key_path)
        is_port_only = text.startswith(":") and text.count(":") == 1
        host_and_port = addresses.split(f"*{text}" if is_port_only else text, default_port)
        if host_and_port is None:
            if text:
                self.report(key_path, f'must be host:port, not "{text}"')
            return None
        host, port = host_and_port
        return ("" if host == "*" else host), port

    def username_and_password(self, key_path: str) -> tuple[str, str]:
        """Reads an account, such as `restapi.authentication`. It is a problem if only one of the two is set."""
        self.section(key_path)  # reports a value that is not a mapping
        username = self.text(f"{key_path}.username")
        password = self.text(f"{key_path}.password")
        # The file's key is still there only if the file was not read, which is no missing password.
        if bool(username) != bool(password or self.raw(f"{key_path}.password_file")):
            present, missing = ("username", "password") if username else ("password", "username")
            self.report(f"{key_path}.{missing}", f"is missing, and {present} is given", "Give both or none.")
        return username, password
