"""The versions of the files that outlive an agent, so that no release misreads what a later one wrote. Pure.

A text file names its version in its first words: a JSON object begins with `{"pgctl format 2": {}`, any other file with the
line `pgctl format 2`. A file without them has version 1. The version is in the key, and the value is empty, because
earlier releases skip such an entry in every object, also in one whose keys are the names of databases. They would not skip
a line, so a file that is no object is written without one for as long as it has version 1.

Binary files have a version of their own: the digit that ends a record's magic, SQLite's `user_version`.
"""

import json
import re
from collections.abc import Mapping

from pgctl.primitives.errors import PgctlError, ServerError

_WORDS = "pgctl format"


def dumps(document: Mapping[str, object], version: int = 1) -> str:
    """A JSON object that begins with its version."""
    return json.dumps({key(version): {}, **document})


def key(version: int) -> str:
    """The key by which a JSON object names its version."""
    return f"{_WORDS} {version}"


def check_text(path: object, text: str, newest: int = 1) -> None:
    """Raises ServerError if the text has a version after `newest`."""
    if named := re.match(rf'(?:\{{\s*")?{_WORDS} ([0-9]{{1,9}})', text):
        check(path, int(named[1]), newest)


def check_record(path: object, head: bytes, magic: bytes) -> None:
    """Raises ServerError if the record that begins with `head` has a later version than `magic`, such as `pgfence1`."""
    name, digit = head[: len(magic) - 1], head[len(magic) - 1 : len(magic)]
    if name == magic[:-1] and digit.isdigit():
        check(path, int(digit), int(magic[-1:]))


def check(path: object, version: int, newest: int, kind: type[PgctlError] = ServerError) -> None:
    """Raises an error of that kind if `version` is after `newest`."""
    if version > newest:
        raise kind(
            f'"{path}" was written by a later release of pgctl',
            detail=f"it has format {version}, and this release reads formats up to {newest}",
            hint="Update pgctl on this host to the release that wrote the file.",
        )
