"""Reads the DCS for requests that come with an access file.

An *access file* holds a token that the cluster has granted to somebody. The grants are stored in the DCS.

Each request is checked against a reading that began after it arrived. So no agent accepts a file once its revocation is
stored, not even an agent that is partitioned or whose loop hangs.
"""

from contextlib import suppress
from typing import NamedTuple

from pgctl.agent.shared.command_queue import Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs import keys
from pgctl.dcs.store import Snapshot
from pgctl.model.stored import access_grants
from pgctl.model.stored.access_grants import Grant
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_READ_TIMEOUT = Seconds(3.0)
_MIN_READ_INTERVAL_S = 0.05
"""Anybody can send a token, and must not be able to flood the DCS that way."""


class DcsReading(NamedTuple):
    snapshot: Snapshot
    grants: tuple[Grant, ...]


class DcsReader:
    """Reads the DCS, for one thread. A reading, or its failure, serves all requests that have waited for it."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._last_read_began_at = Instant(0)
        self._reading: DcsReading | None = None

    def read_after(self, moment: Instant) -> DcsReading:
        """Returns a reading that began after that moment. Raises Refused."""
        clock = self._services.clock
        if self._last_read_began_at <= moment:
            clock.sleep(Seconds(self._last_read_began_at + _MIN_READ_INTERVAL_S - clock.now()))
            self._last_read_began_at = clock.now()
            self._reading = None
            with suppress(StoreUnreachable):  # the loop logs the cause, which is not for a client that is still unknown
                snapshot = self._services.store.snapshot(budget=_READ_TIMEOUT)
                stored = snapshot.items.get(keys.ACCESS)
                self._reading = DcsReading(snapshot, access_grants.read(stored.value) if stored else ())
        if self._reading is None:
            raise Refused(503, "this member cannot read the DCS, so it cannot check the access file")
        return self._reading
