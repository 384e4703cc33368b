"""Invariants of `pgctl status`: it is not healthy while no client commits, and a failover goes as it has predicted."""

import json
import subprocess
import time
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from tests.chaos.invariants import Violation
from tests.writing import Acknowledged

NOTICED_WITHIN = 15.0
"""Seconds without a commit, after which the cluster is not healthy."""
PROMOTED_WITHIN = 20.0
"""Seconds from the end of a lost leader's lease, and of the promises to it, to a promotion."""


@dataclass(frozen=True)
class Status:
    """What the command said, and when it was started and had ended, by time.monotonic()."""

    begin: float
    end: float
    level: str = "unknown"
    failover: str = ""
    candidates: tuple[str, ...] = ()
    lossless: bool = False


def take(cluster) -> Status:
    """A command that prints no verdict has said nothing good."""
    begin = time.monotonic()
    with suppress(subprocess.TimeoutExpired, json.JSONDecodeError):
        said = json.loads(cluster.pgctl("status", "-f", "json").stdout)
        text, candidates, lossless = (said["failover"][key] for key in ("text", "candidates", "lossless"))
        return Status(begin, time.monotonic(), said["level"], text, tuple(candidates), lossless)
    return Status(begin, time.monotonic())


def healthy_means_commits(
    taken: Iterable[Status], rows: Sequence[Acknowledged], stalls: Collection[tuple[float, float]], names: Collection[str]
) -> Iterable[Violation]:
    """A commit within `NOTICED_WITHIN` before a healthy verdict, or on its heels: the outage may just have ended."""
    for status in taken:
        last = next((row.at for row in reversed(rows) if row.sent < status.end + _RECONNECT), None)
        if status.level == "healthy" and last is not None and status.begin - last > NOTICED_WITHIN:
            void = any(since < status.end and last < until for since, until in stalls)
            yield Violation(f"status says healthy after {status.begin - last:.0f} s without a commit", names, void)


_RECONNECT = 6.0
"""Seconds for which the writer may still wait for the two other hosts."""


def as_predicted(status: Status, leader: str, promoted: str, lost: int) -> Iterable[Violation]:
    """The leader's host was lost right after `status`. `promoted` is empty if nobody was; `lost` counts rows."""
    said = f'status says that failover is "{status.failover}"; {leader} is lost'
    if promoted not in (status.candidates or ("",)):
        yield Violation(f"{said}, and {promoted or 'nobody'} is promoted", (leader, *status.candidates))
    if status.lossless and lost:
        yield Violation(f"{said}, and so are {lost} acknowledged rows", (leader, promoted))
