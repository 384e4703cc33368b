"""The passwords in a member's file, and how they are replaced. Pure.

The role `pooler` is left out: it belongs to a PgBouncer whose file pgctl does not write.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from pgctl.model.values import json_values
from pgctl.setup import ca, yaml_edit
from pgctl.setup.rotation.progress import Progress

Passwords = Mapping[str, str]
"""By `Account.key`."""

SUPERUSER = ("postgresql", "authentication", "superuser")
_REPLICATION = ("postgresql", "authentication", "replication")
_ADMINISTRATOR = ("restapi", "authentication")
_ACCOUNT_PATHS = (
    SUPERUSER,
    _REPLICATION,
    ("postgresql", "authentication", "rewind"),
    _ADMINISTRATOR,
    ("restapi", "operator"),
    ("restapi", "reader"),
    ("ctl", "authentication"),
)


class Account(NamedTuple):
    """A role, or an account of the REST API, at one place of the file."""

    place: tuple[str, ...]
    username: str
    password: str
    previous: str

    @property
    def is_role(self) -> bool:
        return self.place[0] == "postgresql"

    @property
    def key(self) -> str:
        """The same for all places that name one account."""
        return f"{'role' if self.is_role else 'api'} {self.username}"


def accounts(text: str) -> Iterator[Account]:
    """Those that have a name and a password. Raises ConfigError."""
    document = yaml_edit.read(text)
    for place in _ACCOUNT_PATHS:
        found: Mapping[str, object] = document
        for name in place:
            found = json_values.fields(found.get(name))
        username, password, previous = (str(found.get(key) or "") for key in ("username", "password", "previous_password"))
        if username and password:
            yield Account(place, username, password, previous)


def current(text: str) -> Passwords:
    return {each.key: each.password for each in accounts(text)}


def generate(text: str, new_password: Callable[[], str]) -> Passwords:
    return {key: new_password() for key in current(text)}


def progress(text: str) -> Progress:
    """The mark covers the passwords that must be the same on all members."""
    found = tuple(accounts(text))
    shared = [each.password for each in found if each.place in (SUPERUSER, _REPLICATION, _ADMINISTRATOR)]
    return Progress(ca.digest(repr(shared)), any(each.previous for each in found))


def with_new(text: str, passwords: Passwords) -> str:
    """The file with these passwords, and with those that they replace as `previous_password`."""
    for each in accounts(text):
        if (new := passwords.get(each.key, each.password)) != each.password:
            text = yaml_edit.put(text, (*each.place, "previous_password"), each.password)
            text = yaml_edit.put(text, (*each.place, "password"), new)
    return text


def without_previous(text: str) -> str:
    for each in accounts(text):
        text = yaml_edit.put(text, (*each.place, "previous_password"), None)
    return text
