"""Finds manual edits in the configuration files that the agent writes. Its next write would undo them.

To *keep* an edit, the operator puts it into the setting from which the agent writes that file: `parameters`, `pg_hba`,
`pg_ident` or `pg_hosts`. Each `Edit` has the values for that, so that pgctl can show the command.

The texts are remembered in memory only, because a new agent writes all files in its first cycle.
"""

import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pgctl.model.server.observations import Edit
from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.postgresql.config import own_file, paths, rejections
from pgctl.postgresql.instance import Instance
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_MAX_SHOWN_LINES = 3
_MAX_LINES_TO_KEEP = 50
"""The command that keeps an edit of pg_hba.conf repeats the whole file, so none is offered for a longer file."""

_written_texts: dict[Path, deque[str]] = {}
"""This has the text that the agent last wrote to each file.

During a `write` it has the previous text too, because a concurrent `find` may still read that.
"""


def write(path: Path, text: str) -> bool:
    """Does what `files.write_if_changed` does, and remembers the text as the agent's own. Raises ServerError."""
    texts = _written_texts.setdefault(path, deque(maxlen=2))
    if not texts or texts[-1] != text:
        texts.append(text)
    changed = files.write_if_changed(path, text)
    if len(texts) > 1:  # the file has the new text now, so the previous one is no longer needed
        texts.popleft()
    return changed


def forget(path: Path) -> None:
    """Notes that the agent does not write this file any more."""
    _written_texts.pop(path, None)


def stamp() -> tuple[tuple[int, int], ...]:
    """Returns a value that changes with any of the files, and is cheap enough for every poll."""
    stamps = []
    for path in tuple(_written_texts):
        with suppress(OSError):
            status = path.stat()
            stamps.append((status.st_mtime_ns, status.st_size))
    return tuple(stamps)


def find(instance: Instance, role: str) -> Iterator[Edit]:
    """Yields an edit for each file whose settings are not those that the agent has written. Comments do not count.

    `role` is the server's role, such as `primary`. If `pg_hba_<role>` is set, the edit is kept there and not in `pg_hba`.
    """
    path_by_key = {
        "pg_hba": paths.auth_file(instance, "hba"),
        "pg_ident": paths.auth_file(instance, "ident"),
        "pg_hosts": paths.auth_file(instance, "hosts"),
        "parameters": paths.main(instance),
    }
    for key, path in path_by_key.items():
        with suppress(ServerError):
            # Another thread may write the file meanwhile, so the agent's texts are taken before and after the read.
            texts_before = tuple(_written_texts.get(path, ()))
            lines = _significant_lines(files.read_text(path) or "")
            texts_after = tuple(_written_texts.get(path, ()))
            written_versions = [_significant_lines(text) for text in (*texts_before, *texts_after)]
            if written_versions and lines not in written_versions:
                role_has_own_key = key != "parameters" and instance.options.section.get(f"{key}_{role}")
                effective_key = f"{key}_{role}" if role_has_own_key else key
                yield _describe_edit(instance, path, effective_key, lines, written_versions[-1])


def _significant_lines(text: str) -> list[str]:
    return [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]


def _describe_edit(instance: Instance, path: Path, key: str, lines: list[str], written_lines: list[str]) -> Edit:
    """Returns how the file's `lines` differ from the agent's, and the values of `key` that would keep the edit.

    There are no such values if they would show a secret, or if an added line of postgresql.conf is no plain setting.
    """
    added = [line for line in lines if line not in written_lines]
    removed = [line for line in written_lines if line not in lines]
    if quoting.is_secret_name(key):
        hidden = (quoting.HIDDEN,)
        return Edit(str(path), hidden if added else (), hidden if removed else (), key, (), key in instance.section.local)
    if key == "parameters":
        settings = [own_file.read_line(line, path, number=0) for line in added]
        values = [f"{setting.name}={setting.value}" for setting in settings]
        are_settings = all(setting.name and setting.name not in rejections.INCLUDES for setting in settings)
        can_keep = are_settings and all(_hide_secrets(value) == value for value in values)
        local_parameters = json_values.fields(instance.section.local.get("parameters"))
        is_local = any(setting.name in local_parameters for setting in settings)
    else:
        values = lines
        can_keep = len(lines) <= _MAX_LINES_TO_KEEP and all(quoting.without_secrets(line) == line for line in lines)
        is_local = key in instance.section.local
    shown_added = tuple(map(_hide_secrets, added[:_MAX_SHOWN_LINES]))
    shown_removed = tuple(map(_hide_secrets, removed[:_MAX_SHOWN_LINES]))
    values_to_keep = tuple(values) if can_keep else ()
    return Edit(str(path), shown_added, shown_removed, key, values_to_keep, is_local)


def _hide_secrets(line: str) -> str:
    name = re.split(r"[\s=]", line)[0]
    return f"{name} = {quoting.HIDDEN}" if quoting.may_hold_secret(name) else quoting.clean(line)
