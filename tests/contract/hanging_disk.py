"""A disk that hangs under some processes, which run on: strace lets no write to it come to its end."""

import glob
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

LONGEST = 120
"""Seconds that one write may hang."""
_STRACE = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]


@contextmanager
def hanging_disk(*pids: int) -> Iterator[None]:
    """What these processes write reaches the disk when the block ends. Skips the test where nobody may trace."""
    if shutil.which("strace") is None:
        pytest.skip("needs strace: apt-get install strace")
    delay = f"inject=fsync,fdatasync:delay_enter={LONGEST * 10**6}"
    tracer = subprocess.Popen(
        [*_STRACE, "-e", delay, *(f"--attach={pid}" for pid in pids)], stderr=subprocess.PIPE, text=True
    )
    try:
        while not all(map(_traced, pids)):
            if tracer.poll() is not None:
                pytest.skip(f"strace may not be used here: {tracer.communicate()[1].strip()}")
            time.sleep(0.01)
        yield
    finally:
        tracer.terminate()
        try:
            tracer.communicate(timeout=10)
        except subprocess.TimeoutExpired:  # some of them are frozen
            tracer.kill()
            tracer.communicate()


def _traced(pid: int) -> bool:
    """Whether all its threads are, which strace attaches one by one. Also when it has ended meanwhile."""
    return all(_is_thread_traced(Path(each)) for each in glob.glob(f"/proc/{pid}/task/*/status"))


def _is_thread_traced(status: Path) -> bool:
    try:
        known = dict(line.split(":", 1) for line in status.read_text().splitlines())
    except OSError:
        return True
    return known["TracerPid"].strip() != "0" or known["State"].split()[0] in "ZX"
