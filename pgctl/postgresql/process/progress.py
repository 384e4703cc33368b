"""Provides a deadline for server work that grows with the data. It limits the time without progress, not the total.

No view shows the progress of a checkpoint, and a stopping server opens no session. So the kernel is asked what the process
has done. Source: proc(5).
"""

import re
from contextlib import suppress
from pathlib import Path

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import os_processes, postmasters
from pgctl.primitives.units import Instant

CHECKPOINTER = "checkpointer"
STARTUP = "startup"
_MEASURE_EVERY = 1.0


class ProgressDeadline:
    """A deadline that starts over whenever one process of the server has done some work.

    `process` is a word in that process's title, such as `CHECKPOINTER`. Each time, `step` is reported as the job's progress.
    """

    def __init__(self, instance: Instance, process: str, deadline: Instant, step: str) -> None:
        self._instance = instance
        self._process = process
        self._step = step
        self._deadline = deadline
        self._allowed_stall_s = deadline - instance.clock.now()
        # Progress shows only between two measurements, so several must fit into the time that is allowed.
        self._interval = min(_MEASURE_EVERY, self._allowed_stall_s / 4)
        self._measure_at = instance.after(self._interval)
        self._last_counters: list[str] | None = None

    def has_passed(self) -> bool:
        """Measures the process's work if that is due, moves the deadline on progress, and returns whether it has passed."""
        instance = self._instance
        if instance.clock.now() >= self._measure_at:
            self._measure_at = instance.after(self._interval)
            counters = _work_counters(instance, self._process)
            if self._last_counters is not None and counters != self._last_counters:
                self._deadline = instance.after(self._allowed_stall_s)
                instance.progress(self._step)
            self._last_counters = counters
        return instance.clock.now() >= self._deadline


def _work_counters(instance: Instance, process: str) -> list[str]:
    """Returns values that change while the process works: its title, the bytes it has written, and its waits for the disk.

    They change while it writes pages, waits for one disk request after another, or replays one segment after another. They
    stay the same while it hangs, and while it only polls for something.
    """
    if (pid := postmasters.first_child(postmasters.find(instance), process)) is None:
        return []
    status = _read_proc_file(pid, "status")
    waits_for_disk = "State:\tD" in status  # uninterruptible sleep
    waits = re.findall(r"voluntary_ctxt_switches:.*", status) if waits_for_disk else []
    return [os_processes.title(pid), *re.findall(r"wchar:.*", _read_proc_file(pid, "io")), *waits]


def _read_proc_file(pid: int, name: str) -> str:
    with suppress(OSError):
        return Path(f"/proc/{pid}/{name}").read_text("utf-8", "replace")
    return ""
