"""Reads the secrets that a configuration document gives as files, such as `password_file` in place of `password`.

No message has any part of a file's content.
"""

import os
import stat
from collections.abc import Mapping
from typing import Any

from pgctl.config import privileges, table, text_files
from pgctl.config.reader import Problem, Reader
from pgctl.primitives.errors import ConfigError

_MAX_BYTES = 64 * 1024


def named(document: Mapping[str, Any], prefixes: tuple[str, ...] = ("",)) -> dict[str, str]:
    """Returns the paths of the secrets' files by their key paths, for the keys that begin with one of the `prefixes`."""
    reader = Reader(document)
    key_paths = (key_path for key_path in table.SECRET_FILE_KEYS if key_path.startswith(prefixes))
    return {key_path: path for key_path in key_paths if (path := reader.text(key_path))}


def read(document: Mapping[str, Any], prefixes: tuple[str, ...] = ("",)) -> tuple[dict[str, Any], list[Problem]]:
    """Returns the document with each secret in place of its file's key, and a problem for each file that cannot be used.

    The key of such a file stays in the document. Only keys that begin with one of the `prefixes` are looked at.
    Root first becomes the user who controls the files, and raises ConfigError if there are several.
    """
    privileges.act_for(*map(privileges.nearest_existing, named(document, prefixes).values()))
    reader = Reader(document)
    with_secrets = dict(document)
    for file_key in table.SECRET_FILE_KEYS:
        if not file_key.startswith(prefixes) or not (path := reader.text(file_key)):
            continue
        secret_key = file_key.removesuffix(table.FILE_SUFFIX)
        if reader.raw(secret_key) not in (None, ""):
            reader.report(file_key, f"names {path}, and {secret_key} is set too", "Remove one of the two, or its variable.")
            continue
        try:
            with_secrets = _with_secret(with_secrets, secret_key, _read_secret(path))
        except OSError as error:
            reader.report(file_key, f"cannot read {path}: {error.strerror}")
        except ValueError as error:
            reader.report(file_key, f"cannot use {path}: {error}")
    return with_secrets, reader.problems


def read_section(key_path: str, section: Mapping[str, object]) -> Mapping[str, Any]:
    """Returns one section of a document, which stands at `key_path`, with its secrets read. Raises ConfigError."""
    document = section
    for name in reversed(key_path.split(".")):
        document = {name: document}
    with_secrets, problems = read(document)
    if problems:
        raise ConfigError(f"{problems[0].key_path}: {problems[0].message}", hint=problems[0].hint)
    return Reader(with_secrets).section(key_path)


def _read_secret(path: str) -> str:
    """Returns the file's text without one line end. Raises OSError, or ValueError with the reason."""
    descriptor = os.open(os.path.expanduser(path), os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)  # a pipe must not block
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise ValueError("it is not a regular file")
        with open(descriptor, "rb", closefd=False) as file:
            data = file.read(_MAX_BYTES + 1)
    finally:
        os.close(descriptor)
    if len(data) > _MAX_BYTES:
        raise ValueError("it is too large for a secret")
    try:
        text = text_files.decode(data)
    except ValueError:  # its message quotes a byte of the file
        text = None
    if text is None or "\0" in text:
        raise ValueError("it is not UTF-8 text")
    if not text.strip():
        raise ValueError("it is empty")
    secret = text.removesuffix("\n").removesuffix("\r")
    if "\n" in secret:  # no login would work with it
        raise ValueError("it has more than one line")
    return secret


def _with_secret(section: Mapping[str, Any], key_path: str, secret: str) -> dict[str, Any]:
    """Returns a copy of the section with the secret at `key_path`, and without the key of its file."""
    name, _, rest = key_path.partition(".")
    if rest:
        return {**section, name: _with_secret(section[name], rest, secret)}
    return {key: value for key, value in section.items() if key != name + table.FILE_SUFFIX} | {name: secret}
