"""Provides the steps that jobs share: report progress, start the server, shut it down, and hold its clients meanwhile.

A job *owns* the server, the data directory or nothing (`Owns`), and the rules leave alone what it owns.
"""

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
from pgctl.model.failover.holdups import SlotPatience
from pgctl.model.members.member import State
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import ServerConfig, StopMode, Upstream
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NotBegun, PremisesChanged, ServerError, StillEnding, StillStarting
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

STANDBY_WITHIN = 30.0
"""A job owns a starting standby for at most so many seconds.

Then the rules take over, because the standby may never become consistent without another upstream, or a rewind.
"""
_SHARED_MEMORY_FREE_WITHIN = 10.0
"""Children of a killed postmaster hold its shared memory for a moment."""
_COUNT_WAL_WITHIN = 10.0
_IMMEDIATE_STOP_WITHIN = 10.0
_RETRY_INTERVAL = Seconds(0.05)


@dataclass(frozen=True, slots=True)
class Steps:
    """This is what a job works with. Each job gets a copy with its own `cancelled` and `change`."""

    server: Server
    poolers: PoolerWorker
    bootstrap: BootstrapSection | None
    clock: Clock
    may_write: Callable[[], bool]
    """Returns whether the server may be made writable: the lease lasts long enough, and the fence is running."""
    wake: Callable[[], None]
    """Makes the loop run a cycle, which sees the job's progress."""
    publish_promotion: Callable[[Instant], None] = lambda now: None
    """Tells the REST API that the server was promoted at that instant, so that health checks pass at once."""
    warm_candidates: Callable[[list[str], Callable[[], bool], Callable[[str], None]], None] = lambda *_: None
    """Has a switchover's candidates read this server's cached pages. It takes their names, `cancelled` and `tell_step`."""
    ask_member: Callable[[str], PeerStatus] = lambda name: PeerStatus(name, reachable=False)
    """Returns the present status of the member with this name."""
    call_standbys: Callable[[], None] = lambda: None
    """Asks the synchronous standbys to reconnect now."""
    contradiction: Callable[[], str | None] = lambda: None
    """Reads the DCS, and returns what contradicts the premises of the job's request, if anything does."""
    cancelled: Callable[[], bool] = lambda: False
    change: Callable[[Callable[[JobState], JobState]], None] = lambda change: None
    """Applies a function to the job's state, which the loop reads."""
    later_conf: Callable[[], ServerConfig | None] = lambda: None
    """Returns the configuration that a cycle has written since this job began, if one has."""
    end_withdrawal_period: Callable[[], bool] = lambda: True
    """Ends the time in which an operator may withdraw the job. Returns False if the job is withdrawn already."""

    def after(self, seconds: float) -> Instant:
        """Returns the deadline that is so many seconds from now."""
        return Instant(self.clock.now() + seconds)

    def set_ownership(self, owns: Owns) -> None:
        """Sets what the job owns from now on, which may be more or less. Raises ServerError if the job was cancelled."""
        if self.cancelled():
            raise ServerError("the job was cancelled")
        self.change(lambda state: replace(state, taken=owns))

    def leave_server_to_rules(self) -> None:
        """Lets the rules look after a primary for as long as it serves, while this job prepares its stop.

        The rules may then still replace a lost synchronous standby, or stop a primary that has lost the leader lock. So the
        job's configuration may be outdated by the time of `take_server_back`, and a start must use `later_conf`.
        """
        self.change(lambda state: replace(state, taken=Owns.NOTHING))
        self.wake()

    def take_server_back(self) -> None:
        """Ends `leave_server_to_rules`, right before the stop. Raises NotBegun if a rule needs the server meanwhile."""
        self.check_not_cancelled()
        self.change(lambda state: replace(state, taken=None))  # the job owns again what its kind declares

    def check_not_cancelled(self) -> None:
        """Raises NotBegun if the job was cancelled, so that clients are not disturbed for a stop that will not happen."""
        if self.cancelled():
            raise NotBegun("the server was not stopped for it, because the agent had something more urgent to do")

    def pass_point_of_no_return(self) -> None:
        """Makes the operator's request final. Raises NotBegun if it is withdrawn, or if its premises no longer hold.

        A job calls this before the pause of the poolers and the before_stop script, because clients may notice those.
        """
        if (contradiction := self.contradiction()) is not None:
            raise PremisesChanged(contradiction)
        if not self.end_withdrawal_period():
            raise NotBegun(ApiAnswer.WITHDRAWN)

    # --- progress -----------------------------------------------------------------------------------------------------

    def tell(self, line: str) -> None:
        """Sets the job's progress message, without waking the loop."""
        self.change(lambda state: replace(state, message=line))

    def tell_step(self, step: str) -> None:
        """Sets the progress message to what the job waits for now, and wakes the loop if that is new.

        The requesting command shows it.
        """
        previous_messages = []  # `change` returns nothing, so `with_step` leaves the message that it replaces here

        def with_step(state: JobState) -> JobState:
            previous_messages.append(state.message)
            return replace(state, message=step)

        self.change(with_step)
        is_step_new = step not in previous_messages
        if is_step_new:
            self.wake()

    def tell_state(self, member_state: State) -> None:
        """Sets the state that this member's key shows while the job runs."""
        self.change(lambda job: replace(job, state=member_state))
        self.wake()

    def note_writes_refused(self) -> None:
        """Notes when the server stopped accepting writes, unless the job has noted that already."""
        self.change(lambda state: replace(state, writes_refused_at=state.writes_refused_at or self.clock.now()))
        self.wake()

    def admit_clients(self) -> None:
        """Tells the proxies and poolers that the server has been promoted, without waiting for a cycle to see that."""
        self.publish_promotion(self.clock.now())
        self.poolers.resume_after_promotion()
        self.wake()

    def note_own_wal(self, source: Upstream) -> None:
        """Counts the WAL that only this server has, before it is given up. A failure does not stop the job."""
        try:
            lost = self.server.own_wal(source, Seconds(_COUNT_WAL_WITHIN))
        except ServerError as error:
            log.warning("could not count the WAL that only this server has and gives up: %s", error)
            lost = LostWal(0)  # which stands for an unknown amount
        if lost is not None:
            self.change(lambda state: replace(state, lost=lost))
            log.log(logging.WARNING if lost.commits else logging.INFO, "gives up what only this server has: %s", lost)

    def end_replay_blockers(self) -> None:
        """Ends the sessions that hold up a promotion. A failure does not stop the job, which asks again."""
        with suppress(ServerError):
            self.note_disconnected(self.server.end_replay_blockers(), "the promotion")

    def slow_receiver_watcher(
        self, candidate: str = "", *, wait_for_candidate: bool = False, slot_patience: SlotPatience = holdups.briefly
    ) -> Callable[[], None]:
        """Returns a function to call repeatedly during a shutdown, which disconnects WAL receivers that delay it.

        A slow receiver would hold up the shutdown checkpoint. The switchover's `candidate` gets more time than the other
        receivers, and with `wait_for_candidate` as much as it needs. Logical consumers get `slot_patience`.
        """
        try:
            end_slow_receivers = self.server.watch_shutdown(
                candidate, patient=wait_for_candidate, slot_patience=slot_patience
            )
        except ServerError as error:
            log.info("could not list the walsenders before the stop: %s", error)
            return lambda: None
        return lambda: self.note_disconnected(end_slow_receivers(), "the shutdown")

    def restart_watcher(self) -> Callable[[], None]:
        """Returns a function to call repeatedly during the shutdown for a restart, which ends whatever delays it.

        No standby needs the last WAL now, so the walsenders get no time to send it.
        """
        return self._holdup_watcher(self.slow_receiver_watcher(), walsender_timeout=0.0)

    def handover_watcher(
        self,
        candidate: str,
        *,
        wait_for_candidate: bool,
        slot_patience: SlotPatience = holdups.briefly,
        archiver_grace: float = 0.0,
    ) -> Callable[[], None]:
        """Returns a function to call repeatedly during the shutdown for a handover, which ends whatever delays it.

        `candidate` names the standby that takes over, or is empty if any may. That standby needs the last WAL, so the
        walsenders get some time to send it, and with `wait_for_candidate` as much as they need. The archiver gets
        `archiver_grace` seconds more than usual. For `slot_patience`, see `slow_receiver_watcher`.
        """
        end_slow_receivers = self.slow_receiver_watcher(
            candidate, wait_for_candidate=wait_for_candidate, slot_patience=slot_patience
        )
        walsender_timeout = math.inf if wait_for_candidate else holdups.CANDIDATE_WITHIN
        return self._holdup_watcher(end_slow_receivers, walsender_timeout, archiver_grace)

    def _holdup_watcher(
        self, end_slow_receivers: Callable[[], None], walsender_timeout: float, archiver_grace: float = 0.0
    ) -> Callable[[], None]:
        """Returns a function that calls `end_slow_receivers`, and also ends the processes that pass on the last WAL.

        It ends the archiver after the shutdown checkpoint, and the walsenders after `walsender_timeout` seconds.
        """
        end_last_wal_holdups = self.server.watch_last_wal(walsender_timeout, archiver_grace)

        def end_holdups() -> None:
            end_slow_receivers()
            self.note_disconnected(end_last_wal_holdups(), "the shutdown")

        return end_holdups

    def note_disconnected(self, clients: tuple[str, ...], delayed_step: str) -> None:
        """Logs each of the disconnected clients once, and adds it to the job's state."""

        def with_clients(state: JobState) -> JobState:
            new_clients = tuple(client for client in clients if client not in state.disconnected)
            for client in new_clients:
                log.warning("disconnected %s: it held up %s", client, delayed_step)
            return replace(state, disconnected=(*state.disconnected, *new_clients))

        if clients:
            self.change(with_clients)

    # --- starting -----------------------------------------------------------------------------------------------------

    def start_standby(self, conf: ServerConfig, *, archive_first: bool = False) -> str:
        """Starts the server as a standby. Returns a note for the log if it is still starting after `STANDBY_WITHIN`."""
        deadline = self.after(STANDBY_WITHIN)
        try:
            self.start(conf, deadline, archive_first=archive_first)
        except ServerError:
            if self.cancelled() or not self.server.is_running():
                raise
            return "it is still starting"
        return ""

    def start_standby_and_wait(self, conf: ServerConfig, deadline: Instant) -> None:
        """Starts the server as a standby, for a job that must report whether it came up by `deadline`.

        After `STANDBY_WITHIN` the job keeps waiting, but lets the rules look after the server.
        """
        try:
            self.start(conf, min(deadline, self.after(STANDBY_WITHIN)))
        except StillStarting:
            if self.cancelled() or self.clock.now() >= deadline:
                raise
            self.set_ownership(Owns.NOTHING)
            self.server.await_start(deadline=deadline)

    def start_primary(self, conf: ServerConfig, deadline: Instant) -> None:
        if not self.may_write():
            raise ServerError(
                "the server was not started as a primary",
                detail="the lease has nearly expired, or the partner has taken over",
            )
        self.start(conf, deadline)
        self.call_standbys()

    def start(self, conf: ServerConfig, deadline: Instant, *, archive_first: bool = False) -> None:
        """Starts the server, once the shared memory of a killed postmaster is free."""
        retry_until = self.after(_SHARED_MEMORY_FREE_WITHIN)
        while True:
            try:
                return self.server.start(conf, deadline=deadline, archive_first=archive_first)
            except StillEnding:
                if self.clock.now() > min(deadline, retry_until) or self.cancelled():
                    raise
                self.clock.sleep(_RETRY_INTERVAL)

    # --- stopping -----------------------------------------------------------------------------------------------------

    def shut_down(
        self,
        within: float,
        meanwhile: Callable[[], None] = lambda: None,
        *,
        drain: bool = False,
        extend_on_progress: bool = True,
        before_signal: Callable[[], None] = lambda: None,
    ) -> None:
        """Does a fast shutdown; the server refuses writes from now on. A checkpoint beforehand makes it short.

        An immediate stop follows after `within` seconds. With `extend_on_progress`, that time starts over whenever the
        shutdown checkpoint makes progress. `meanwhile` is called repeatedly. `before_signal` may raise to leave the server
        running. A standby always gives clients that are just logging in a second to leave; with `drain`, a primary does too.
        """
        self.server.stop(
            StopMode.FAST,
            deadline=self.after(within),
            before_signal=before_signal,
            on_closed=self.note_writes_refused,
            meanwhile=meanwhile,
            drain=drain,
            patient=extend_on_progress,
        )

    def stop_at_once(self, *, drain: bool = False) -> None:
        """Stops the server in immediate mode.

        That is for a server that serves no client, or whose data are to be replaced. With `drain`, clients that are just
        logging in get a second to leave.
        """
        self.server.stop(StopMode.IMMEDIATE, deadline=self.after(_IMMEDIATE_STOP_WITHIN), drain=drain)

    @contextmanager
    def poolers_paused(self, should_pause: bool = True) -> Iterator[None]:
        """Pauses the poolers while a primary stops, so that their clients wait for the next one."""
        if should_pause and self.server.poolers:
            self.tell_step("waiting for the poolers to pause")
        pause_outcomes = self.poolers.pause(self.may_write) if should_pause else ""
        self.change(lambda state: replace(state, poolers=pause_outcomes, message="waiting for the server to stop"))
        try:
            yield
        finally:
            if pause_outcomes and self.server.is_running():  # poolers were paused, but the stop did not happen
                self.poolers.resume()
