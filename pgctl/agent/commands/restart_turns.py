"""Decides this member's next step in a restart that is scheduled for several members. Pure.

No member directs the others, so the schedule survives a change of leader and the loss of any host. Each publishes its
`Stage` in its key, and removes the schedule when it is done. A member *claims* its turn by publishing the stage CLAIMED.

Two members never restart at once. A member begins only after one reading of the DCS has shown its own claim and no other,
and it keeps the claim until its restart has ended. Of two members, the one that claimed later would have read the other's
claim. A claim can also vanish with its member's key. So each member remembers whose claims it has seen. It gives up if
the server of one of them stays down, or if it could not read the DCS for so long that it may have missed a claim.
"""

from typing import NamedTuple

from pgctl.agent.commands import scheduled_restart
from pgctl.agent.commands.scheduled_restart import Dropped
from pgctl.ha.failover import failover_requests
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import holdups
from pgctl.model.members.member import ScheduledRestart, Stage, State, state_phrase
from pgctl.model.overview import restarts
from pgctl.primitives.units import Instant, show_duration


class TurnHistory(NamedTuple):
    """This is what a member has observed of the others since the restart became due."""

    read_at: Instant
    """When this member last read the DCS."""
    progressed_at: Instant
    """When `stages` last changed, or another member was last seen restarting.

    A restart counts as progress however long it takes, because that member's own agent ends one that is stuck.
    """
    stages: tuple[tuple[str, Stage | None], ...] = ()
    """The name and the stage of each other member, at the last reading."""
    seen_restarting: frozenset[str] = frozenset()
    """The other members that have claimed a turn or have restarted."""
    longest_gap: float = 0.0
    """The most seconds that have passed without a reading of the DCS."""


def observe(restart: ScheduledRestart, view: View, previous: TurnHistory | None) -> TurnHistory:
    """Returns the history with this view added.

    An agent that started after the due time has not read the DCS since then, so that time counts towards `longest_gap`.
    """
    seconds_since_due = view.wall - restarts.due_at(restart)
    due_at = Instant(view.now - seconds_since_due)
    history = previous or TurnHistory(read_at=due_at, progressed_at=view.now)
    history = history._replace(longest_gap=max(history.longest_gap, view.now - history.read_at))
    if not was_read(view):
        return history
    others = [member for member in view.cluster.members if member.name != view.me]
    stages = tuple((member.name, restarts.stage(member)) for member in others)
    has_progress = stages != history.stages or any(stage is Stage.RESTARTING for _, stage in stages)
    return history._replace(
        read_at=view.now,
        progressed_at=view.now if has_progress else history.progressed_at,
        stages=stages,
        seen_restarting=history.seen_restarting | (restarts.restarting_members(view.cluster) - {view.me}),
    )


def next_stage(restart: ScheduledRestart, view: View, history: TurnHistory, *, busy: bool) -> Stage | Dropped | None:
    """Returns the next stage of a member that is waiting or has claimed its turn, or None if it keeps its stage for now.

    `Dropped` means that the member gives up its restart. A member that is `busy` with another job or request keeps waiting.
    """
    settings = view.settings
    # During a longer gap, another member's claim may have appeared and vanished unseen.
    tolerated_gap = max(settings.ttl / 2, scheduled_restart.MAX_LOOPS_LATE * settings.loop_wait)
    if history.longest_gap > tolerated_gap:
        return Dropped(f"its agent did not read the DCS for {show_duration(history.longest_gap)}")
    if not was_read(view):
        return None
    if (reason := _reason_to_give_up(restart, view, history)) is not None:
        return Dropped(reason)
    this_member = view.cluster.member(view.me)
    if this_member is None or this_member.scheduled_restart != restart:
        return None  # this member's key does not show its present stage yet, so the others cannot see it
    is_occupied = busy or this_member.state in restarts.IN_TRANSITION
    if is_occupied or not _is_own_turn(view, history):
        return Stage.WAITING  # this also gives up a claim
    if restarts.unfinished_restarts(view.cluster, history.seen_restarting):
        return None  # another member has claimed a turn or is still restarting
    if this_member.state != State.RUNNING:
        return Dropped(f"{view.me} {state_phrase(this_member.state)}")
    if (reason := scheduled_restart.reason_to_drop(restart, view)) is not None:
        return Dropped(reason)
    # It is this member's turn. It claims the turn first, and begins once a later reading shows that claim.
    return Stage.RESTARTING if restart.stage is Stage.CLAIMED else Stage.CLAIMED


def _reason_to_give_up(restart: ScheduledRestart, view: ReadView, history: TurnHistory) -> str | None:
    """Returns why no further member is to restart, or None."""
    settings = view.settings
    for member in restarts.participants(view.cluster, restart):
        if restarts.stage(member) is Stage.FAILED:
            return f"the restart of {member.name} failed"
    if (down := restarts.member_left_down(view.cluster, history.seen_restarting)) is not None:
        return f"{down} did not come up again"
    if settings.pause:
        return "maintenance mode is on"
    waited = view.since(history.progressed_at)
    if waited > holdups.longest_restart(settings, restart.timeout or settings.primary_start_timeout):
        return f"its turn did not come for {show_duration(waited)}"
    return None


def _is_own_turn(view: ReadView, history: TurnHistory) -> bool:
    """Returns whether this member is the first in the order of restarts, and need not wait for its replay to catch up.

    No member is next while the leader is changing.
    """
    cluster = view.cluster
    is_leader_changing = cluster.leader is None or failover_requests.is_due(view)
    if is_leader_changing:
        return False
    turns = restarts.scheduled_turns(cluster)
    if not turns or turns[0] != view.me:
        return False
    # A standby that has not yet replayed the leader's lowered limits, such as max_connections, would start with the old
    # ones. So it waits for its replay, but only for a while.
    may_wait_for_replay = view.since(history.progressed_at) < restarts.REPLAY_WITHIN + view.settings.loop_wait
    waits_for_replay = may_wait_for_replay and restarts.has_to_replay(cluster, view.me)
    return not waits_for_replay


def have_all_given_up(restart: ScheduledRestart, view: View) -> bool:
    """Returns whether every other member has given up, so that this one need no longer publish its failure."""
    if not was_read(view):
        return False
    return all(restarts.stage(member) is Stage.FAILED for member in restarts.participants(view.cluster, restart))
