"""How long something took, without what a busy machine cost it: a bound on time then means the same beside other work."""

import time
from pathlib import Path

_PRESSURE = Path("/proc/pressure")
_SHARE = 5
"""What a machine that is always busy may make of a second."""


class Timer:
    """Begins when it is made. `real` is what a clock on the wall shows, `own` leaves out what others cost."""

    def __init__(self):
        self._started, self._stalled = time.monotonic(), _stalled()

    @property
    def real(self) -> float:
        return time.monotonic() - self._started

    @property
    def own(self) -> float:
        real = self.real
        return max(real - (_stalled() - self._stalled), real / _SHARE)


def _stalled() -> float:
    """Seconds since boot in which something waited for a processor or the disk (docs.kernel.org/accounting/psi.html)."""
    return max(_total("cpu"), _total("io"))


def _total(resource: str) -> float:
    """0 where the kernel does not say."""
    try:
        some = (_PRESSURE / resource).read_text(encoding="ascii").splitlines()[0]
    except OSError:
        return 0.0
    return int(some.rpartition("=")[2]) / 1e6
