"""Keeps this member's scheduled restart from its request to its end.

A *single* restart concerns only this member, and `scheduled_restart` decides when it is due. In a *rolling* restart several
members take turns, and `restart_turns` decides on each step. Only a rolling restart has a `stage`: a member is
WAITING, has CLAIMED its turn, and is then RESTARTING. After a success its schedule is removed. After a failure it stays
FAILED until the other members have seen that and given up.
"""

import logging

from pgctl.agent.commands import restart_turns, scheduled_restart
from pgctl.agent.commands.ended_requests import EndedRequests
from pgctl.agent.commands.scheduled_restart import Dropped, Timing
from pgctl.ha.types.view import View
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import ScheduledRestart, Stage
from pgctl.model.overview import restarts
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

_TURN_POLL_INTERVAL = 0.5
"""During a rolling restart, a cycle reads the other members' stages after this many seconds.

Waking for each change of their keys would never settle: each cycle publishes a WAL position, which would wake the others.
"""


class RestartSchedule:
    """Holds the scheduled `restart`, which the cycles publish in this member's key."""

    def __init__(self, ended: EndedRequests) -> None:
        self.restart: ScheduledRestart | None = None
        self._ended = ended
        self._is_restored = False
        self._turn_history: restart_turns.TurnHistory | None = None
        """What this member has observed since a rolling restart became due, or None outside of one."""
        self._has_second_turn = False
        """This standby must restart again after the leader, to apply lowered limits such as max_connections."""

    @property
    def is_restarting(self) -> bool:
        """Returns whether this member is having its turn in a rolling restart."""
        return self.restart is not None and self.restart.stage is Stage.RESTARTING

    def put(self, restart: ScheduledRestart) -> None:
        self.restart = restart
        self._turn_history = None

    def cancel(self, by: str) -> None:
        if self.restart is not None and self.restart.stage is not Stage.FAILED:
            self._ended.add(EventKind.CANCELLED, self.restart, ended_by=by)
        self.restart = None

    def wake_in(self, wall: Wall) -> float | None:
        """Returns the seconds until the schedule needs a cycle, or None."""
        if self._turn_history is not None:
            return _TURN_POLL_INTERVAL
        if self.restart is None:
            return None
        return max(0.05, restarts.due_at(self.restart) - wall)  # the minimum keeps an overdue restart from a busy loop

    def restore(self, view: View) -> None:
        """Adopts the schedule in this member's key, once after the agent's start, so that a schedule outlives an agent."""
        if self._is_restored or view.cluster is None:
            return
        self._is_restored = True
        member = view.cluster.member(view.me)
        if member is None or member.scheduled_restart is None or self.restart is not None:
            return
        self.put(member.scheduled_restart)
        log.info("took over a scheduled restart from the previous agent: %s", member.scheduled_restart.schedule)
        if self.is_restarting:  # the previous agent ended during its turn
            self._ended.add(EventKind.DROPPED, member.scheduled_restart, why="its agent ended before the result was known")
            self.end_turn(succeeded=False)

    def take_due_single_restart(self, view: View, wall: Wall, busy_reason: str | None) -> ScheduledRestart | None:
        """Returns and removes a restart of this member alone, if it is to begin now."""
        restart = self.restart
        if restart is None or restart.stage is not None:
            return None
        decision = scheduled_restart.decide_single_restart(restart, view, wall, busy_reason)
        if isinstance(decision, Dropped):
            self._drop(restart, decision)
        if decision is not Timing.DUE:
            return None
        self.restart = None
        return restart

    def advance_rolling_restart(self, view: View, *, busy: bool) -> ScheduledRestart | None:
        """Takes one step in a restart of several members, and returns the restart if it is to begin now."""
        restart = self.restart
        # The history keeps the cycles frequent (`wake_in`). It is dropped only after a cycle has run without the schedule,
        # because the next member waits for that cycle to publish the end of this member's turn.
        if restart is None and view.host.scheduled_restart is None:
            self._turn_history = None
        if restart is None or restart.stage is None:
            return None  # there is no rolling restart
        has_begun = self._turn_history is not None
        if not has_begun and view.wall < restarts.due_at(restart):
            return None

        self._turn_history = restart_turns.observe(restart, view, self._turn_history)
        if restart.stage is Stage.FAILED and restart_turns.have_all_given_up(restart, view):
            self.restart = None
        if restart.stage in (Stage.FAILED, Stage.RESTARTING):
            return None  # FAILED is final, and `end_turn` ends RESTARTING
        return self._move_to_next_stage(restart, view, self._turn_history, busy=busy)

    def _move_to_next_stage(
        self, restart: ScheduledRestart, view: View, history: restart_turns.TurnHistory, *, busy: bool
    ) -> ScheduledRestart | None:
        """Advances or drops the restart of a member that awaits its turn. Returns the restart if that turn begins now."""
        stage = restart_turns.next_stage(restart, view, history, busy=busy)
        if isinstance(stage, Dropped):
            self._drop(restart, stage)
        elif stage is not None:
            self.restart = restart._replace(stage=stage)
        if stage is not Stage.RESTARTING or view.cluster is None:
            return None
        # This member's turn begins. The order of the turns names it twice if it must restart again after the leader.
        self._has_second_turn = restarts.scheduled_turns(view.cluster).count(view.me) > 1
        return restart

    def end_turn(self, *, succeeded: bool) -> None:
        """Ends this member's turn. After a success the next member continues, and after a failure all others give up."""
        restart = self.restart
        assert restart is not None
        if not succeeded:
            self.restart = restart._replace(stage=Stage.FAILED)
        elif self._has_second_turn:
            # The second turn depends only on a pending restart. The old start time would make it count as obsolete.
            second_restart = restart._replace(restart_pending=True, postgres_version=None, postmaster_start_time=None)
            self.restart = second_restart._replace(stage=Stage.WAITING, second_turn=True)
        else:
            self.restart = None

    def _drop(self, restart: ScheduledRestart, dropped: Dropped) -> None:
        log.warning("the scheduled restart is dropped: %s", dropped.why)
        self._ended.add(EventKind.DROPPED, restart, why=dropped.why)
        self.restart = None
