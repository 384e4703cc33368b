"""Writes and checks the format version of files that outlive an agent, so that no release misreads a later one's. Pure.

A text file names its version at its beginning, and has version 1 if it names none:

- A JSON object begins with `{"pgctl format 2": {}`. The version is in the key, and the value is empty, because the last
  release skips such an entry in every object, even in one whose keys are the names of databases.
- Any other text file begins with the line `pgctl format 2`. The last release would not skip that line, so it is left out for
  as long as the file has version 1.

A binary record begins with fixed bytes, its *magic*, such as `pgfence1`. Their last digit is the version. An SQLite database
has its version in `user_version`.
"""

import json
import re
from collections.abc import Mapping

from pgctl.primitives.errors import PgctlError, ServerError

_PREFIX = "pgctl format"
_VERSION_MARK = rf'(?:\{{\s*")?{_PREFIX} ([0-9]{{1,9}})'
"""Matches `pgctl format 2` and `{"pgctl format 2`."""


def dumps(document: Mapping[str, object], version: int = 1) -> str:
    """Returns the document as a JSON object whose first key names its version."""
    return json.dumps({key(version): {}, **document})


def key(version: int) -> str:
    """Returns the key by which a JSON object names its version."""
    return f"{_PREFIX} {version}"


def check_text(path: object, text: str, newest: int = 1) -> None:
    """Raises ServerError if the text has a version after `newest`."""
    if version_mark := re.match(_VERSION_MARK, text):
        check(path, int(version_mark[1]), newest)


def check_record(path: object, head: bytes, magic: bytes) -> None:
    """Raises ServerError if a binary record that begins with `head` has a later version than `magic`, such as `pgfence1`."""
    name_length = len(magic) - 1
    digit = head[name_length : name_length + 1]
    if head[:name_length] == magic[:name_length] and digit.isdigit():
        check(path, int(digit), newest=int(magic[-1:]))


def check(path: object, version: int, newest: int, kind: type[PgctlError] = ServerError) -> None:
    """Raises an error of that kind if `version` is after `newest`."""
    if version > newest:
        raise kind(
            f'"{path}" was written by a later release of pgctl',
            detail=f"it has format {version}, and this release reads formats up to {newest}",
            hint="Update pgctl on this host to the release that wrote the file.",
        )
