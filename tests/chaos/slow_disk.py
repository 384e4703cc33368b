"""Slows down checkpoints, replay and the syncing of files on a host whose disk is memory. It needs a C compiler.

Hosts that shared one real disk would wait for each other, and throttling a device needs root.
"""

import struct
import subprocess
from pathlib import Path
from typing import NamedTuple


class Speed(NamedTuple):
    """Operations a second, for each process; 0 is no limit."""

    writes: int = 0
    """Pages that a checkpoint or a recovery writes."""
    reads: int = 0
    """Pages that a recovery reads, of WAL and of data."""
    syncs: int = 0
    """Calls of fsync."""


UNLIMITED = Speed()


class SlowDisk:
    """Limits the programs that are started behind `prefix`, and their children. Keeps its files in `directory`."""

    def __init__(self, directory: Path) -> None:
        library = directory / "slow_disk.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source], check=True, timeout=120)
        self._rates = directory / "slow_disk.rates"
        self._rates.touch()
        self.limit(UNLIMITED)
        self.prefix = ("env", f"LD_PRELOAD={library}", f"SLOW_DISK={self._rates}")

    def limit(self, speed: Speed) -> None:
        """Takes effect at once, also in running processes."""
        with self._rates.open("r+b") as file:  # in place, because they have mapped it
            file.write(struct.pack("3q", *speed))
