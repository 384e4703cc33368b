"""The steps that jobs share: start the server, shut it down, and hold its clients meanwhile."""

import logging
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.config.sections import BootstrapSection
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import JobState
from pgctl.model.event_history.events import LostWal
from pgctl.model.failover import holdups
from pgctl.model.members.member import State
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import ServerConfig, StopMode, Upstream
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NotBegun, ServerError, StillEnding, StillStarting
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
    publish_promotion: Callable[[Instant], None] = lambda now: None
    warm_candidates: Callable[[list[str], Callable[[], bool], Callable[[str], None]], None] = lambda *_: None
    ask_member: Callable[[str], PeerStatus] = lambda name: PeerStatus(name, False)
    call_standbys: Callable[[], None] = lambda: None
    cancelled: Callable[[], bool] = lambda: False
    change: Callable[[Callable[[JobState], JobState]], None] = lambda change: None
    later_conf: Callable[[], ServerConfig | None] = lambda: None
    """Returns the configuration that a cycle has written since this job began, if one has."""
    commit: Callable[[], bool] = lambda: True
    """Makes the job's request final. Returns False if that was withdrawn first."""

    def after(self, seconds: float) -> Instant:
        return Instant(self.clock.now() + seconds)

    def take(self, owns: Owns) -> None:
        """From now on the rules leave that alone, and nothing else. Raises ServerError if cancelled."""
        if self.cancelled():
            raise ServerError("the job was cancelled")
        self.change(lambda state: replace(state, taken=owns))

    def leave_server_to_rules(self) -> None:
        """Lets the rules look after a primary for as long as it serves, while this job prepares its stop.

        They go on to replace a lost synchronous standby, and to stop a primary that has lost the leader lock. So the
        job's configuration may be outdated by the time of `take_server_back`, and a start must use `later_conf`.
        """
        self.change(lambda state: replace(state, taken=Owns.NOTHING))
        self.wake()

    def take_server_back(self) -> None:
        """Ends `leave_server_to_rules`, right before the stop. Raises NotBegun if a rule needs the server meanwhile."""
        self.check_not_cancelled()
        self.change(lambda state: replace(state, taken=None))

    def check_not_cancelled(self) -> None:
        """Raises NotBegun, so that clients are not disturbed for a stop that will not happen."""
        if self.cancelled():
            raise NotBegun("the server was not stopped for it, because the agent had something more urgent to do")

    def pass_point_of_no_return(self) -> None:
        """From now on the request cannot be withdrawn. Raises NotBegun if it was.

        It comes before the pause of the poolers and the before_stop script, because clients may notice those.
        """
        if not self.commit():
            raise NotBegun(ApiAnswer.WITHDRAWN)

    # --- progress -----------------------------------------------------------------------------------------------------

    def tell(self, line: str) -> None:
        self.change(lambda state: replace(state, message=line))

    def tell_step(self, step: str) -> None:
        """Names what a planned operation waits for now. The command that requested it shows that."""
        earlier = []

        def told(state: JobState) -> JobState:
            earlier.append(state.message)
            return replace(state, message=step)

        self.change(told)
        if earlier != [step]:
            self.wake()

    def tell_state(self, of_member: State) -> None:
        self.change(lambda job: replace(job, state=of_member))
        self.wake()

    def cut_off(self) -> None:
        """Notes when the server stopped accepting writes."""
        self.change(lambda state: replace(state, cut_off=self.clock.now()))
        self.wake()

    def admit_clients(self) -> None:
        """Tells the proxies and poolers that the server has been promoted, without waiting for a cycle to see that."""
        self.publish_promotion(self.clock.now())
        self.poolers.resume_after_promotion()
        self.wake()

    def note_own_wal(self, source: Upstream) -> None:
        """Counts the WAL that only this server has, before it is given up. A failure does not stop the job."""
        try:
            lost = self.server.own_wal(source, Seconds(_COUNT_WITHIN))
        except ServerError as error:
            log.warning("could not count the WAL that only this server has and gives up: %s", error)
            lost = LostWal(0)
        if lost is not None:
            self.change(lambda state: replace(state, lost=lost))
            log.log(logging.WARNING if lost.commits else logging.INFO, "gives up what only this server has: %s", lost)

    def end_replay_blockers(self) -> None:
        """Ends the sessions that hold up a promotion. A failure does not stop the job, which asks again."""
        with suppress(ServerError):
            self.note_disconnected(self.server.end_replay_blockers(), "the promotion")

    def ending_slow_receivers(self, candidate: str = "", *, patient: bool = False) -> Callable[[], None]:
        """What to call during a shutdown, so that no receiver of WAL holds up its checkpoint.

        The `candidate` gets longer, and with `patient` as long as it takes.
        """
        try:
            watch = self.server.watch_shutdown(candidate, patient=patient)
        except ServerError as error:
            log.info("could not list the walsenders before the stop: %s", error)
            return lambda: None
        return lambda: self.note_disconnected(watch(), "the shutdown")

    def ending_holdups(self, candidate: str | None = None, *, patient: bool = False) -> Callable[[], None]:
        """For a server that starts again: as `ending_slow_receivers`, and ends what holds it up after that checkpoint.

        `candidate` is None for a restart, and empty if any standby may take over.
        """
        patience = 0.0 if candidate is None else math.inf if patient else holdups.CANDIDATE_WITHIN
        receivers, last = self.ending_slow_receivers(candidate or "", patient=patient), self.server.watch_last_wal(patience)

        def end() -> None:
            receivers()
            self.note_disconnected(last(), "the shutdown")

        return end

    def note_disconnected(self, clients: tuple[str, ...], held_up: str) -> None:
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
        self.call_standbys()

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

    def shut_down(
        self,
        within: float,
        meanwhile: Callable[[], None] = lambda: None,
        *,
        drain: bool = False,
        patient: bool = True,
        before_signal: Callable[[], None] = lambda: None,
    ) -> None:
        """Does a fast shutdown; the server refuses writes from now on. A checkpoint beforehand makes it short."""
        self.server.stop(
            StopMode.FAST,
            deadline=self.after(within),
            before_signal=before_signal,
            on_closed=self.cut_off,
            meanwhile=meanwhile,
            drain=drain,
            patient=patient,
        )

    def stop_at_once(self, *, drain: bool = False) -> None:
        """Stops the server immediately: it serves no client, or its data are to be replaced."""
        self.server.stop(StopMode.IMMEDIATE, deadline=self.after(10.0), drain=drain)

    @contextmanager
    def clients_waiting(self, wanted: bool = True) -> Iterator[None]:
        """Pauses the poolers while a primary stops, so that their clients wait for the next one."""
        if wanted and self.server.poolers:
            self.tell_step("waiting for the poolers to pause")
        told = self.poolers.pause(self.may_write) if wanted else ""
        self.change(lambda state: replace(state, poolers=told, message="waiting for the server to stop"))
        try:
            yield
        finally:
            if told and self.server.is_running():
                self.poolers.resume()
