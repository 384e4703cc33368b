"""Takes over from fences that guard this data directory from another run directory.

An earlier version named run directories differently, and their default location depends on how the agent is started. A fence
left in such a directory would stop the server, because no agent moves its deadline. So the new agent copies that fence's
records, starts its own fence, and only then kills the other. The server is guarded throughout.

The other fence is recognized by its command line, which names both directories and is the same in all versions.
"""

import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pgctl.agent.fencing import signals
from pgctl.agent.fencing.record import LOCK_FILE, RECORD_FILE, WATCHDOG_FILE
from pgctl.agent.shared.disk_record import SECOND
from pgctl.agent.shared.failsafe_promise import FILE as PROMISE
from pgctl.primitives.errors import explained

log = logging.getLogger(__name__)

_LOG = "fence.log"


@contextmanager
def taken_over(run_dir: str, data_dir: str) -> Iterator[None]:
    """Copies other fences' records to `run_dir` on entry, and kills those fences on exit. Raises ServerError."""
    others = find_other_fences(run_dir, data_dir)
    for _, _, other in others:
        _copy_records(other, run_dir)
    yield
    for pid, begun, other in others:
        signals.send(pid, signals.SIGKILL, begun)
        signals.wait_for_exit(pid, 2 * SECOND)
        with suppress(OSError):
            for name in (RECORD_FILE, PROMISE, WATCHDOG_FILE, LOCK_FILE, _LOG):
                Path(other, name).unlink(missing_ok=True)
            os.rmdir(other)
        log.info("took over from the fence of another run directory  process=%d directory=%s", pid, other)


def _copy_records(source: str, target: str) -> None:
    what = f"could not copy the fence's records from {source} to {target}"
    hint = "The run directory must be writable and have disk space for a few blocks."
    for name in (RECORD_FILE, PROMISE, WATCHDOG_FILE):
        with explained(what, hint=hint), suppress(FileNotFoundError):
            shutil.copyfile(f"{source}/{name}", f"{target}/{name}")


def find_other_fences(run_dir: str, data_dir: str) -> list[tuple[int, int, str]]:
    """(process, start time, run directory) of each fence of our user that guards `data_dir` from elsewhere."""
    found = []
    for name in os.listdir("/proc"):
        if not name.isdigit() or not (begun := signals.start_ticks(int(name))):
            continue
        with suppress(OSError):
            words = Path(f"/proc/{name}/cmdline").read_bytes().decode(errors="surrogateescape").split("\0")
            if os.stat(f"/proc/{name}").st_uid != os.getuid() or len(words) < 4 or not _is_fence_program(words[-4]):
                continue
            other, guarded = words[-3], words[-2]  # the last word is empty, because each word ends with a NUL
            if os.path.realpath(guarded) == os.path.realpath(data_dir) and other != run_dir:
                found.append((int(name), begun, other))
    return found


def _is_fence_program(path: str) -> bool:
    return "/pgctl/agent/" in path and path.endswith(("/fencing/process.py", "/fence_process.py"))
