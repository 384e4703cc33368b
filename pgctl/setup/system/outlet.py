"""Defines `Outlet`, through which code that the agent shares with the command line changes a host or its etcd."""

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

from pgctl.primitives.errors import TimeIsUp
from pgctl.primitives.units import Seconds

THIS_HOST = "this host"
"""The recipient of a change of this host's files or services."""
_SHORTEST_ATTEMPT_S = 0.05


class Outlet(NamedTuple):
    """A command's outbox and its --timeout. The defaults are for an agent: they record nothing, and set no limit."""

    sending: Callable[[str], AbstractContextManager[object]] = nullcontext
    """Encloses one request to that recipient. It raises TimeIsUp once --timeout has expired."""
    time_left: Callable[[], float] = lambda: math.inf
    discount: Callable[[], None] = lambda: None
    """Records that the last request has changed nothing."""

    def limit(self, seconds: float) -> Seconds:
        """Returns `seconds`, or less if --timeout ends sooner."""
        return Seconds(max(_SHORTEST_ATTEMPT_S, min(seconds, self.time_left())))

    def require_time(self, missing: str) -> None:
        """Raises TimeIsUp if --timeout has expired. `missing` is a clause on what has not happened yet."""
        if self.time_left() <= 0:
            raise TimeIsUp("--timeout has expired", detail=missing)


UNRECORDED = Outlet()
