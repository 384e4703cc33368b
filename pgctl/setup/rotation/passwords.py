"""Reads and replaces the passwords in a member's pgctl.yaml, whose text the parameter `text` holds. Pure.

The role `pooler` is left out: it belongs to a PgBouncer whose file pgctl does not write.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from pgctl.config import secret_files
from pgctl.model.values import json_values
from pgctl.setup.certificates import ca
from pgctl.setup.files import yaml_edit
from pgctl.setup.rotation.progress import Progress

Passwords = Mapping[str, str]
"""Passwords by the `key` of their `Account`."""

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
    """A PostgreSQL role, or an account of the REST API, as one section of the file names it."""

    path: tuple[str, ...]
    """The keys that lead to the section."""
    username: str
    password: str
    previous: str
    """The password before a rotation that is not finished; else empty."""

    @property
    def is_role(self) -> bool:
        return self.path[0] == "postgresql"

    @property
    def key(self) -> str:
        """Returns a name that is the same in all sections that name this account."""
        return f"{'role' if self.is_role else 'api'} {self.username}"


def accounts(text: str) -> Iterator[Account]:
    """Yields the accounts that have a user name and a password. Raises ConfigError."""
    document = yaml_edit.read(text)
    for path in _ACCOUNT_PATHS:
        section: Mapping[str, object] = document
        for name in path:
            section = json_values.fields(section.get(name))
        username, password, previous = (str(section.get(key) or "") for key in ("username", "password", "previous_password"))
        if username and password:
            yield Account(path, username, password, previous)


def in_file(text: str, also: Mapping[str, str] | None = None) -> str | None:
    """Returns a sentence if an account has a password in a file of its own, which is not pgctl's to write or to hand on.

    `also` has further such files by their key paths: those that a running agent has read.
    """
    sections = {".".join(path) for path in _ACCOUNT_PATHS}
    for key_path, path in {**secret_files.named(yaml_edit.read(text)), **(also or {})}.items():
        section, _, name = key_path.rpartition(".")
        if section in sections and name in ("password_file", "previous_password_file"):
            return f"a password comes from the file {path} ({key_path})"
    return None


def current(text: str) -> Passwords:
    return {account.key: account.password for account in accounts(text)}


def generate(text: str, new_password: Callable[[], str]) -> Passwords:
    """Returns a new password for each account in the file."""
    return {key: new_password() for key in current(text)}


def progress(text: str) -> Progress:
    """Returns the file's progress in a rotation. Its hash covers the passwords that must be the same on all members."""
    all_accounts = tuple(accounts(text))
    shared_passwords = [
        account.password for account in all_accounts if account.path in (SUPERUSER, _REPLICATION, _ADMINISTRATOR)
    ]
    return Progress(mark=ca.digest(repr(shared_passwords)), pending=any(account.previous for account in all_accounts))


def with_new(text: str, passwords: Passwords) -> str:
    """Returns the file with these passwords. Each password that is replaced is kept as `previous_password`."""
    for account in accounts(text):
        new_password = passwords.get(account.key, account.password)
        if new_password != account.password:
            text = yaml_edit.put(text, (*account.path, "previous_password"), account.password)
            text = yaml_edit.put(text, (*account.path, "password"), new_password)
    return text


def without_previous(text: str) -> str:
    for account in accounts(text):
        text = yaml_edit.put(text, (*account.path, "previous_password"), None)
    return text
