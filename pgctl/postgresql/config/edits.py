"""Finds changes by hand in the files that the agent writes, which its next write would undo.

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

_MOST_SHOWN = 3
_MOST_LINES = 50
"""For a longer file no command is made that repeats all of it."""

_written: dict[Path, deque[str]] = {}
"""The last two texts of each file. The one before is there for a reader that comes between `remember` and the write."""


def write(path: Path, text: str) -> bool:
    """Does what `files.write_if_changed` does, and remembers the text as the agent's own. Raises ServerError."""
    texts = _written.setdefault(path, deque(maxlen=2))
    if not texts or texts[-1] != text:
        texts.append(text)
    changed = files.write_if_changed(path, text)
    if len(texts) > 1:
        texts.popleft()
    return changed


def forget(path: Path) -> None:
    """Notes that the agent does not write this file any more."""
    _written.pop(path, None)


def stamp() -> tuple[tuple[int, int], ...]:
    """Returns a value that changes with any of the files, and is cheap enough for every poll."""
    stamps = []
    for path in tuple(_written):
        with suppress(OSError):
            status = path.stat()
            stamps.append((status.st_mtime_ns, status.st_size))
    return tuple(stamps)


def find(instance: Instance, role: str) -> Iterator[Edit]:
    """Yields an edit for each file whose settings are not those that the agent has written. Comments do not count."""
    by_key = {f"pg_{kind}": paths.lines(instance, kind) for kind in ("hba", "ident")} | {"parameters": paths.main(instance)}
    for key, path in by_key.items():
        with suppress(ServerError):
            before = tuple(_written.get(path, ()))
            lines = _lines(files.read_text(path) or "")
            ours = [_lines(text) for text in (*before, *tuple(_written.get(path, ())))]
            if ours and lines not in ours:
                is_own_list = key != "parameters" and instance.options.section.get(f"{key}_{role}")
                yield _edit(instance, path, f"{key}_{role}" if is_own_list else key, lines, ours[-1])


def _lines(text: str) -> list[str]:
    return [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]


def _edit(instance: Instance, path: Path, key: str, lines: list[str], written: list[str]) -> Edit:
    added = [line for line in lines if line not in written]
    removed = [line for line in written if line not in lines]
    if key == "parameters":
        settings = [own_file.read_line(line, path, 0) for line in added]
        values = [f"{each.name}={each.value}" for each in settings]
        are_settings = all(each.name and each.name not in rejections.INCLUDES for each in settings)
        can_keep = are_settings and all(_shown(value) == value for value in values)
        own_parameters = json_values.fields(instance.section.local.get("parameters"))
        is_local = any(each.name in own_parameters for each in settings)
    else:
        values = lines
        can_keep = len(lines) <= _MOST_LINES and all(quoting.without_secrets(line) == line for line in lines)
        is_local = key in instance.section.local
    shown_added, shown_removed = (tuple(map(_shown, each[:_MOST_SHOWN])) for each in (added, removed))
    return Edit(str(path), shown_added, shown_removed, key, tuple(values) if can_keep else (), is_local)


def _shown(line: str) -> str:
    name = re.split(r"[\s=]", line)[0]
    return f"{name} = {quoting.HIDDEN}" if quoting.may_hold_secret(name) else quoting.clean(line)
