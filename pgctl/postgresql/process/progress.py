"""Deadlines for the server's work that grows with the data: they measure a lack of progress, not the total time.

No view shows the progress of a checkpoint, and a stopping server opens no session. So the kernel is asked what the process
has done. Source: proc(5).
"""

import re
from contextlib import suppress
from pathlib import Path

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import postmasters
from pgctl.primitives.units import Instant

CHECKPOINTER = "checkpointer"
STARTUP = "startup"
_MEASURE_EVERY = 1.0


class ProgressDeadline:
    """A deadline that starts over whenever that process of the server has done some work. Then it reports `step`."""

    def __init__(self, instance: Instance, process: str, deadline: Instant, step: str) -> None:
        self._instance = instance
        self._process = process
        self._step = step
        self._deadline = deadline
        self._patience = deadline - instance.clock.now()
        self._interval = min(_MEASURE_EVERY, self._patience / 4)
        self._measure_at = instance.after(self._interval)
        self._work: list[str] | None = None

    def has_passed(self) -> bool:
        instance = self._instance
        if instance.clock.now() >= self._measure_at:
            self._measure_at = instance.after(self._interval)
            work = _work_done(instance, self._process)
            if self._work not in (None, work):
                self._deadline = instance.after(self._patience)
                instance.progress(self._step)
            self._work = work
        return instance.clock.now() >= self._deadline


def _work_done(instance: Instance, process: str) -> list[str]:
    """Returns values that change while the process writes pages, waits for one request to the disk after another, or
    replays one segment after another. They stay the same while it hangs, and while it only polls for something.
    """
    work = []
    for pid, title in postmasters.titles(postmasters.find(instance)).items():
        if f": {process}" in title:
            status = _read(pid, "status")
            waits_for_disk = "State:\tD" in status
            work += [title, *re.findall(r"wchar:.*", _read(pid, "io"))]
            work += re.findall(r"voluntary_ctxt_switches:.*", status) if waits_for_disk else []
    return work


def _read(pid: int, name: str) -> str:
    with suppress(OSError):
        return Path(f"/proc/{pid}/{name}").read_text("utf-8", "replace")
    return ""
