"""The steps that jobs share: start the server, shut it down, and hold its clients meanwhile."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.config.sections import BootstrapSection
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import JobState
from pgctl.model.member import State
from pgctl.model.server_config import ServerConfig, StopMode, Upstream
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError, StillEnding, StillStarting
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

STANDBY_WITHIN = 30.0
"""Seconds that a job owns a starting standby. It may never become consistent without another upstream, or a rewind."""
_CLEAR_WITHIN = 10.0
"""Children of a killed postmaster hold its shared memory for a moment."""
_COUNT_WITHIN = 10.0
_AGAIN = Seconds(0.05)


@dataclass(frozen=True, slots=True)
class Steps:
    """What a job works with. `wake` makes the loop check its progress.

    Each job gets its own `cancelled`, and its own `change`, which updates the job's state.
    """

    server: Server
    poolers: PoolerWorker
    bootstrap: BootstrapSection | None
    clock: Clock
    may_write: Callable[[], bool]
    wake: Callable[[], None]
    cancelled: Callable[[], bool] = lambda: False
    change: Callable[[Callable[[JobState], JobState]], None] = lambda change: None

    def after(self, seconds: float) -> Instant:
        return Instant(self.clock.now() + seconds)

    def take(self, owns: Owns) -> None:
        """From now on the rules leave that alone, and nothing else. Raises ServerError if cancelled."""
        if self.cancelled():
            raise ServerError("the job was cancelled")
        self.change(lambda state: replace(state, taken=owns))

    # --- progress -----------------------------------------------------------------------------------------------------

    def tell(self, line: str) -> None:
        self.change(lambda state: replace(state, message=line))

    def tell_state(self, of_member: State) -> None:
        self.change(lambda job: replace(job, state=of_member))
        self.wake()

    def cut_off(self) -> None:
        """Notes when the server stopped accepting writes."""
        self.change(lambda state: replace(state, cut_off=self.clock.now()))
        self.wake()

    def note_own_wal(self, source: Upstream) -> None:
        """Counts the WAL that only this server has, before it is given up. A failure does not stop the job."""
        try:
            lost = self.server.own_wal(source, Seconds(_COUNT_WITHIN))
        except ServerError as error:
            log.warning("could not count the WAL that only this server has and gives up: %s", error)
            return
        if lost is not None:
            self.change(lambda state: replace(state, lost=lost))
            log.log(logging.WARNING if lost.commits else logging.INFO, "gives up what only this server has: %s", lost)

    def end_replay_blockers(self) -> None:
        """Ends the sessions that hold up a promotion. A failure does not stop the job, which asks again."""
        with suppress(ServerError):
            self._note_disconnected(self.server.end_replay_blockers(), "the promotion")

    def ending_slow_receivers(self, spared: str = "") -> Callable[[], None]:
        """What to call during a shutdown, so that no receiver of WAL holds it up. `spared` is to get all WAL."""
        try:
            watch = self.server.watch_shutdown(spared)
        except ServerError as error:
            log.info("could not list the walsenders before the stop: %s", error)
            return lambda: None
        return lambda: self._note_disconnected(watch(), "the shutdown")

    def ending_restart_holdups(self) -> Callable[[], None]:
        """As `ending_slow_receivers`, and ends the archiver too: it goes on after the start."""
        receivers, archiver = self.ending_slow_receivers(), self.server.watch_archiver()

        def end() -> None:
            receivers()
            self._note_disconnected(archiver(), "the shutdown")

        return end

    def _note_disconnected(self, clients: tuple[str, ...], held_up: str) -> None:
        def noted(state: JobState) -> JobState:
            new = tuple(client for client in clients if client not in state.disconnected)
            for client in new:
                log.warning("disconnected %s: it held up %s", client, held_up)
            return replace(state, disconnected=(*state.disconnected, *new))

        if clients:
            self.change(noted)

    # --- starting -----------------------------------------------------------------------------------------------------

    def start_standby(self, conf: ServerConfig, *, archive_first: bool = False) -> str:
        deadline = self.after(STANDBY_WITHIN)
        try:
            self.start(conf, deadline, archive_first=archive_first)
        except ServerError:
            if self.cancelled() or not self.server.is_running():
                raise
            return "it is still starting"
        return ""

    def start_standby_and_wait(self, conf: ServerConfig, deadline: Instant) -> None:
        """For a job that must report whether the server came up: it waits on, while the rules look after the server."""
        try:
            self.start(conf, min(deadline, self.after(STANDBY_WITHIN)))
        except StillStarting:
            if self.cancelled() or self.clock.now() >= deadline:
                raise
            self.take(Owns.NOTHING)
            self.server.await_start(deadline=deadline)

    def start_primary(self, conf: ServerConfig, deadline: Instant) -> None:
        if not self.may_write():
            raise ServerError("the server was not started as a primary", detail="the lease has nearly expired")
        self.start(conf, deadline)

    def start(self, conf: ServerConfig, deadline: Instant, *, archive_first: bool = False) -> None:
        """Starts the server, once the shared memory of a killed postmaster is free."""
        patience = self.after(_CLEAR_WITHIN)
        while True:
            try:
                return self.server.start(conf, deadline=deadline, archive_first=archive_first)
            except StillEnding:
                if self.clock.now() > min(deadline, patience) or self.cancelled():
                    raise
                self.clock.sleep(_AGAIN)

    # --- stopping -----------------------------------------------------------------------------------------------------

    def shut_down(self, within: float, meanwhile: Callable[[], None] = lambda: None, *, drain: bool = False) -> None:
        """Does a fast shutdown; the server refuses writes from now on. A checkpoint beforehand makes it short."""
        self.server.stop(
            StopMode.FAST, deadline=self.after(within), on_closed=self.cut_off, meanwhile=meanwhile, drain=drain
        )

    def stop_at_once(self, *, drain: bool = False) -> None:
        """Stops the server immediately, as its data is no longer needed."""
        self.server.stop(StopMode.IMMEDIATE, deadline=self.after(10.0), drain=drain)

    @contextmanager
    def clients_waiting(self, wanted: bool = True) -> Iterator[None]:
        """Pauses the poolers while a primary stops, so that their clients wait for the next one."""
        told = self.poolers.pause(self.may_write) if wanted else ""
        self.change(lambda state: replace(state, poolers=told))
        try:
            yield
        finally:
            if told and self.server.is_running():
                self.poolers.resume()
