"""Takes over from fences that guard this data directory from another run directory.

The default location of the run directory depends on how the agent is started. A fence left in another one would stop the
server, because no agent moves its deadline. So the new agent copies that fence's records, starts its own fence, and only
then kills the other. The server is guarded throughout.

The other fence is recognized by its command line, which names both directories and is the same in all versions.
"""

import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.agent.fencing import signals
from pgctl.agent.fencing.record import LOCK_FILE, RECORD_FILE, WATCHDOG_FILE
from pgctl.agent.shared.disk_record import SECOND
from pgctl.agent.shared.failsafe_promise import FILE as PROMISE_FILE
from pgctl.primitives.errors import explained

log = logging.getLogger(__name__)

_LOG_FILE = "fence.log"


class OtherFence(NamedTuple):
    """This is a fence process that guards the agent's data directory from another run directory."""

    pid: int
    start_ticks: int
    run_dir: str


@contextmanager
def taken_over(run_dir: str, data_dir: str) -> Iterator[None]:
    """Copies other fences' records to `run_dir` on entry, and kills those fences on exit. Raises ServerError."""
    fences = find_other_fences(run_dir, data_dir)
    for fence in fences:
        _copy_records(fence.run_dir, run_dir)
    yield
    for fence in fences:
        signals.send(fence.pid, signals.SIGKILL, fence.start_ticks)
        signals.wait_for_exit(fence.pid, 2 * SECOND)
        with suppress(OSError):
            for name in (RECORD_FILE, PROMISE_FILE, WATCHDOG_FILE, LOCK_FILE, _LOG_FILE):
                Path(fence.run_dir, name).unlink(missing_ok=True)
            os.rmdir(fence.run_dir)
        log.info("took over from the fence of another run directory  process=%d directory=%s", fence.pid, fence.run_dir)


def _copy_records(source: str, target: str) -> None:
    message = f"could not copy the fence's records from {source} to {target}"
    hint = "The run directory must be writable and have disk space for a few blocks."
    for name in (RECORD_FILE, PROMISE_FILE, WATCHDOG_FILE):
        with explained(message, hint=hint), suppress(FileNotFoundError):
            shutil.copyfile(f"{source}/{name}", f"{target}/{name}")


def find_other_fences(run_dir: str, data_dir: str) -> list[OtherFence]:
    """Returns this user's fence processes that guard `data_dir` from a run directory other than `run_dir`."""
    fences = []
    for name in os.listdir("/proc"):
        if not name.isdigit() or not (start_ticks := signals.start_ticks(int(name))):
            continue
        with suppress(OSError):
            words = Path(f"/proc/{name}/cmdline").read_bytes().decode(errors="surrogateescape").split("\0")
            if os.stat(f"/proc/{name}").st_uid != os.getuid() or len(words) < 4:
                continue
            program, its_run_dir, its_data_dir, _ = words[-4:]  # the last word is empty, because each ends with a NUL
            if not program.endswith("/pgctl/agent/fencing/process.py"):
                continue
            if os.path.realpath(its_data_dir) == os.path.realpath(data_dir) and its_run_dir != run_dir:
                fences.append(OtherFence(int(name), start_ticks, its_run_dir))
    return fences
