"""Keeps this member's scheduled restart from its request to its end. `scheduled_restart` and `restart_turns` decide."""

import logging

from pgctl.agent.commands import restart_turns, scheduled_restart
from pgctl.agent.commands.ended_requests import EndedRequests
from pgctl.agent.commands.scheduled_restart import Dropped, Turn
from pgctl.ha.types.view import View
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import ScheduledRestart, Stage
from pgctl.model.overview import restarts
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

_TURN_POLL_INTERVAL = 0.5
"""Seconds. If members woke for each other's keys instead, each published WAL position would cause the next one."""


class RestartSchedule:
    """The member key shows `restart`."""

    def __init__(self, ended: EndedRequests) -> None:
        self.restart: ScheduledRestart | None = None
        self._ended = ended
        self._is_restored = False
        self._seen: restart_turns.TurnHistory | None = None
        self._has_second_turn = False

    @property
    def is_restarting(self) -> bool:
        """Whether this member is having its turn."""
        return self.restart is not None and self.restart.stage is Stage.RESTARTING

    def put(self, restart: ScheduledRestart) -> None:
        self.restart = restart
        self._seen = None

    def cancel(self, by: str) -> None:
        if self.restart is not None and self.restart.stage is not Stage.FAILED:
            self._ended.add(EventKind.CANCELLED, self.restart, ended_by=by)
        self.restart = None

    def wake_in(self, wall: Wall) -> float | None:
        """Returns the seconds until the schedule needs a cycle, or None."""
        if self._seen is not None:
            return _TURN_POLL_INTERVAL
        if self.restart is None:
            return None
        return max(0.05, restarts.due_at(self.restart) - wall)

    def restore(self, view: View) -> None:
        """A new agent reads its schedule from its member key, so that a scheduled restart outlives an agent."""
        if self._is_restored or view.cluster is None:
            return
        self._is_restored = True
        own = view.cluster.member(view.me)
        if own is None or own.scheduled_restart is None or self.restart is not None:
            return
        self.put(own.scheduled_restart)
        log.info("took over a scheduled restart from the previous agent: %s", own.scheduled_restart.schedule)
        if self.is_restarting:
            self._ended.add(EventKind.DROPPED, own.scheduled_restart, why="its agent ended before the result was known")
            self.end_turn(succeeded=False)

    def due_alone(self, view: View, wall: Wall) -> ScheduledRestart | None:
        """Returns and removes a restart of this member alone, if it is to begin now."""
        restart = self.restart
        if restart is None or restart.stage is not None:
            return None
        turn = scheduled_restart.decide_single_restart(restart, view, wall)
        if isinstance(turn, Dropped):
            self._drop(restart, turn)
        if turn is not Turn.DUE:
            return None
        self.restart = None
        return restart

    def due_in_turn(self, view: View, *, busy: bool) -> ScheduledRestart | None:
        """Takes one step in a restart of several members, and returns the restart if it is to begin now."""
        restart = self.restart
        if restart is None and view.host.scheduled_restart is None:
            self._seen = None  # only now, because the next member waits for the cycle that publishes the end
        if restart is None or restart.stage is None or (self._seen is None and view.wall < restarts.due_at(restart)):
            return None
        self._seen = restart_turns.observe(restart, view, self._seen)
        if restart.stage is Stage.FAILED and restart_turns.have_all_given_up(restart, view):
            self.restart = None
        if restart.stage in (Stage.FAILED, Stage.RESTARTING):
            return None
        stage = restart_turns.next_stage(restart, view, self._seen, busy=busy)
        if isinstance(stage, Dropped):
            self._drop(restart, stage)
        elif stage is not None:
            self.restart = restart._replace(stage=stage)
        if stage is not Stage.RESTARTING or view.cluster is None:
            return None
        self._has_second_turn = restarts.scheduled_turns(view.cluster).count(view.me) > 1
        return restart

    def end_turn(self, *, succeeded: bool) -> None:
        """Lets the next member go on, or tells the others to give up."""
        restart = self.restart
        assert restart is not None
        if not succeeded:
            self.restart = restart._replace(stage=Stage.FAILED)
        elif self._has_second_turn:
            for_limits = restart._replace(restart_pending=True, postgres_version=None, postmaster_start_time=None)
            self.restart = for_limits._replace(stage=Stage.WAITING, second_turn=True)
        else:
            self.restart = None

    def _drop(self, restart: ScheduledRestart, dropped: Dropped) -> None:
        log.warning("the scheduled restart is dropped: %s", dropped.why)
        self._ended.add(EventKind.DROPPED, restart, why=dropped.why)
        self.restart = None
