"""Limits the size of the log in the data directory, which the server writes unless its logging collector runs.

The server appends to the file, so it can be truncated while the server runs. Only lines written at that moment are lost.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

LARGEST = 16 * 1024**2


def bound(log: Path) -> int:
    """If the log is too large, saves its end as `<name>.old` and truncates it. Returns its size afterwards."""
    try:
        size = os.stat(log).st_size
        if size < LARGEST:
            return size
        with suppress(OSError):  # a full disk gets its space back all the same
            _copy_end(log, size, log.with_name(f"{log.name}.old"))
        os.truncate(log, 0)
    except OSError:
        pass
    return 0


def _copy_end(log: Path, size: int, old: Path) -> None:
    old.unlink(missing_ok=True)
    with log.open("rb") as source, old.open("xb") as target:
        os.fchmod(target.fileno(), 0o600)
        source.seek(max(0, size - LARGEST))
        shutil.copyfileobj(source, target)
