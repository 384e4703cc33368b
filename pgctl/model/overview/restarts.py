"""Decides which pending restarts may be done, and in which order, for the command line and the agents alike. Pure.

A *limit* is a parameter such as max_connections, which must not be lower on a standby than on its primary. So a limit is
raised on the standbys first, and lowered on the leader first. On a standby a lowered limit is *blocked* (`waits`) until
the standby has replayed the same change of its primary. Any other change is *testable*: a standby restarts with it first,
which shows whether a server starts with it.

Members that are scheduled to restart at the same time take *turns*, one after the other.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from pgctl.model.members.member import FailedStart, Member, PendingParameter, ScheduledRestart, Stage, State, is_failed_start
from pgctl.model.server.observations import Replication
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.primitives.units import Wall, parse_int

if TYPE_CHECKING:  # `pgctl list` in a pipe asks no member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus

IN_TRANSITION = frozenset({State.RESTARTING, State.STOPPING, State.STARTING})
REPLAY_WITHIN = 30.0
"""Seconds for a standby to replay the leader's lowered limits. It reports that within another `loop_wait`."""
LOWER_THERE_FIRST = "set the remote primary's value here with `pgctl edit-config`, or lower it there first"
UNNAMED_CHANGE = ("", "")
"""The name and value of a pending change that a member does not name. Patroni 3.0 only says that a restart is pending."""
IN_THE_PAST = "Cannot schedule restart in the past"
_VERSION = r"\d{1,9}\.\d+(\.\d+)?"
"""A version such as `16.4` or `9.6.24`."""
_SHELL_SAFE_WORD = r"[\w=,./-]+"


def version_error(text: str) -> str | None:
    """Returns why a restart's condition is no version: `X.Y` from 10 on, `X.Y.Z` before."""
    if not re.fullmatch(_VERSION, text):
        return f"Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: {text}"
    parts = text.split(".")
    expected_parts = 2 if int(parts[0]) >= 10 else 3
    return None if len(parts) == expected_parts else f"Invalid PostgreSQL version: {text}"


# --- a change that a server does not start with ---------------------------------------------------------------------


def has_failed_start(member: Member) -> bool:
    """Returns whether its server has fallen back to its former settings, or does not start at all."""
    is_retrying_start = member.state == State.STARTING and bool(member.problems)
    return member.failed_start is not None or is_failed_start(member.state) or is_retrying_start


def blocker(cluster: Cluster, except_member: str | None = None) -> str | None:
    """Returns why no server may be restarted for pending settings, and what to do; or None."""
    failed = [member for member in cluster.members if has_failed_start(member) and member.name != except_member]
    for member in failed:
        if member.failed_start is not None:
            advice = revert_advice(cluster, member.failed_start)
            return f"{member.name} did not start with {member.failed_start.change}: {advice}"
    if not failed:
        return None
    names = ", ".join(sorted({change.name for member in cluster.members for change in member.pending_restart_reason}))
    suspects = f"; if that is since the change of {names}, take it back" if names else ""
    return f"the server of {failed[0].name} does not start{suspects}"


def revert_advice(cluster: Cluster, failure: FailedStart) -> str:
    """Returns the advice on how to revert the settings with which a server failed to start."""
    stored_names = _stored_parameters(cluster)
    # An empty new value means that the parameter was removed, so it cannot be among the stored ones any more.
    in_dcs = [change for change in failure.parameters if change.name in stored_names or not change.new]
    set_locally = [change.name for change in failure.parameters if change not in in_dcs]
    instructions = []
    if in_dcs:
        command = ["pgctl", "edit-config", cluster.scope]
        for change in in_dcs:
            command += ["-p", f"{change.name}={_former_value(change)}"]
        instructions.append(f"with `{' '.join(map(shell_word, command))}`")
    if set_locally:
        instructions.append(f"where {', '.join(set_locally)} was set: with ALTER SYSTEM, or in a file of that host")
    advice = f"take it back {', and '.join(instructions)}"
    if cluster.config is None:  # the member uses its own copy of them, and `pgctl edit-config` cannot change that
        advice += ". If it was among the settings that the DCS has lost, override it in the member's own file"
    return advice


def _stored_parameters(cluster: Cluster) -> set[str]:
    return {name.lower() for name in json_values.fields(cluster.settings.postgresql.get("parameters"))}


def _former_value(parameter: PendingParameter) -> str:
    """Returns the value that reverts a change in `pgctl edit-config`, where `null` removes the parameter."""
    if quoting.has_placeholder(parameter.old):  # a secret was hidden, so the operator must fill it in
        return "FORMER_VALUE"
    return parameter.old or "null"


def shell_word(word: str) -> str:
    """Returns the word quoted for a shell, if it needs quotes."""
    if re.fullmatch(_SHELL_SAFE_WORD, word):
        return word
    return "'" + word.replace("'", "'\\''") + "'"


# --- limits that must not be lower on a standby than on its primary -------------------------------------------------


def limits_to_lower(member: Member | None) -> tuple[str, ...]:
    """Returns the limits, such as max_connections, that the member's next restart would lower."""
    return tuple(change.name for change in _pending_changes(member) if _lowers_limit(change))


def may_lower_limits(member: Member) -> bool:
    """Returns whether the member's next restart is to lower a limit, or it does not say what is pending."""
    return member.pending_restart and (not member.pending_restart_reason or bool(limits_to_lower(member)))


def limits_lowered_by_leader(leader: Member | None) -> tuple[str, ...]:
    """Returns the limits that the leader's restart lowers. There are none while a standby leader's limits are blocked."""
    return () if leader is None or blocked_limits(leader) else limits_to_lower(leader)


def blocked_limits(member: Member | None) -> tuple[str, ...]:
    """Returns the limits that a standby cannot lower until it has replayed the same change of its primary."""
    return tuple(change.name for change in _pending_changes(member) if change.waits)


def is_due(cluster: Cluster, member: Member) -> bool:
    """Returns whether a restart is pending that would apply a change, now or after the leader's restart.

    A blocked limit stays blocked if the leader's own is blocked too, as in a standby cluster, or if the member does not
    replay the leader's change: it has stopped at a recovery target, or is delayed.
    """
    leader_is_blocked = bool(blocked_limits(cluster.leader_member))
    replay_is_held = member.state == State.RESTORED or member.delayed_by > 0
    stays_blocked = (leader_is_blocked or replay_is_held) and are_all_blocked(member.pending_restart_reason)
    return member.pending_restart and not stays_blocked


def without_useless_restart(cluster: Cluster, member: Member) -> Member:
    """Returns the member for display, without a pending restart that `restart --pending` would skip as useless."""
    is_useless = member.pending_restart and not is_due(cluster, member)
    return member._replace(pending_restart=False, pending_restart_reason=()) if is_useless else member


def held_by_remote_primary(cluster: Cluster) -> str | None:
    """Returns which limits no restart in a standby cluster can lower, or None. `LOWER_THERE_FIRST` is what would help."""
    blocked = [f"{change.name} to {change.new}" for change in _pending_changes(cluster.leader_member) if change.waits]
    return f"a restart would not lower {', '.join(blocked)}, because the remote primary has more" if blocked else None


def _pending_changes(member: Member | None) -> tuple[PendingParameter, ...]:
    return member.pending_restart_reason if member else ()


def _lowers_limit(change: PendingParameter) -> bool:
    try:
        return change.name in NOT_BELOW_PRIMARY and parse_int(change.new) < parse_int(change.old)
    except ValueError:
        return False


def are_all_blocked(changes: Iterable[PendingParameter]) -> bool:
    """Returns whether there are changes, and a restart would apply none of them now."""
    is_blocked = [change.waits for change in changes]
    return bool(is_blocked) and all(is_blocked)


def has_to_replay(cluster: Cluster, name: str) -> bool:
    """Returns whether the leader has lowered limits, and the named standby has yet to replay that change.

    If the standby restarted now, it would keep the old limits.
    """
    leader = cluster.leader_member
    leader_has_yet_to_restart = leader is not None and may_lower_limits(leader)
    return bool(blocked_limits(cluster.member(name))) and not leader_has_yet_to_restart


# --- whether a member has had its turn ------------------------------------------------------------------------------
#
# Only a member's own fresh answer shows that. Patroni clears `pending_restart` before it starts the server, answers a second
# request with "conditions are not satisfied" from then on, and may leave its key at "running" for a `loop_wait`.


def with_answers(cluster: Cluster, answers: Mapping[str, PeerStatus]) -> Cluster:
    """Returns the cluster with the pending restarts that the running members have just reported."""

    def as_answered(member: Member) -> Member:
        answer = answers.get(member.name)
        if answer is None or not is_serving(answer):
            return member
        reasons = answer.report.pending_restart_reason or ()
        return member._replace(pending_restart=bool(answer.report.pending_restart), pending_restart_reason=reasons)

    return cluster._replace(members=tuple(map(as_answered, cluster.members)))


def why_agent_refuses(cluster: Cluster, answer: PeerStatus) -> str | None:
    """Returns why pgctl's agent would refuse a restart, by the situation of its last rule, or None."""
    situation, _, _ = (answer.report.rule or "").partition(".")
    if situation == "race" and not (cluster.leader and cluster.leader.has_lock):
        name = cluster.leader_name
        return f"the leader {name} cannot reach the DCS" if name else "there is no leader, and it may have to take over"
    is_down = situation in ("down", "lame", "empty") and answer.state not in (State.RUNNING, *IN_TRANSITION)
    return "its server is down, and its agent starts it as soon as it can" if is_down else None


def is_serving(answer: PeerStatus) -> bool:
    """Returns whether the member's server has just answered a query, and is not being restarted."""
    return answer.state == State.RUNNING and answer.reachable


def longest_start(cluster: Cluster) -> float:
    """Returns the seconds to wait for a server that somebody else starts.

    Patroni tries a server that does not start once in each cycle, and reports "starting" nearly all the time. So its
    state does not show that it has failed, and the wait ends after a few cycles.
    """
    cycles_to_wait = 6
    return cycles_to_wait * cluster.settings.loop_wait


def testable_changes(member: Member) -> frozenset[tuple[str, str]]:
    """Returns the name and new value of each pending change that a standby can try first. It cannot try a lowered limit."""
    if member.pending_restart and not member.pending_restart_reason:
        return frozenset({UNNAMED_CHANGE})
    return frozenset((change.name, change.new) for change in member.pending_restart_reason if not _lowers_limit(change))


def awaits_shared_change(cluster: Cluster, member: Member) -> bool:
    """Returns whether a testable change of the member may come from the cluster's settings, and so concern all."""
    stored_without_values = [(name, "") for name in _stored_parameters(cluster)]
    return share_a_parameter(testable_changes(member), stored_without_values)


def why_untried(
    cluster: Cluster, name: str, serving: Collection[str], tried: Mapping[str, Collection[tuple[str, str]]]
) -> str | None:
    """Returns why that member must not restart: it is the leader, and would be the first to try a change. Otherwise None.

    `serving` names the members whose servers run. `tried` has the changes with which a member was seen to restart. A standby
    whose key has expired still counts as one that could have tried them.
    """
    leader = cluster.leader_member
    if leader is None or leader.name != name or not testable_changes(leader):
        return None
    standbys = [member for member in membership.with_silent(cluster) if member.name != name]
    for standby in standbys:
        untried_changes = testable_changes(standby).difference(tried.get(standby.name, ()))
        if standby.name in serving and not share_a_parameter(untried_changes, testable_changes(leader)):
            return None
    return "no standby was seen to run with the pending settings" if standbys else None


def share_a_parameter(some: Collection[tuple[str, str]], others: Collection[tuple[str, str]]) -> bool:
    """Returns whether two sets of changes, each a name and a value, may concern the same parameter.

    The values are not compared, because members may give them in different units. An unnamed change may be any parameter.
    """
    if not some or not others:
        return False
    has_unnamed_change = UNNAMED_CHANGE in (*some, *others)
    shared_names = {name for name, _ in some} & {name for name, _ in others}
    return has_unnamed_change or bool(shared_names)


# --- a clone that a restart of its source would end -----------------------------------------------------------------


def clone_in_progress(cluster: Cluster, name: str, senders: Iterable[WalSender | Replication]) -> str | None:
    """Returns a phrase that names the clone which the server of that member feeds, or None. `senders` are that server's.

    pg_basebackup does not say which member runs it, so any base backup counts while a member is being cloned.
    """
    cloning = [member.name for member in cluster.members if member.state == State.CREATING_REPLICA and member.name != name]
    sends_backup = any(sender.state == "backup" for sender in senders)
    return f"the clone of {' and '.join(cloning)} from {name}" if cloning and sends_backup else None


# --- taking turns ---------------------------------------------------------------------------------------------------


def restart_order(cluster: Cluster, members: Sequence[Member], *, only_if_pending: bool) -> tuple[Member, ...]:
    """Returns the order in which the members restart: the standbys by name, and then the leader.

    A limit must be lowered on the leader first, so in that case the standbys restart after it. A standby that has other
    changes too restarts twice, before and after the leader: it needs a raised limit before its primary has it, and its
    start shows whether a server works with the other changes.

    Unless the restart is `only_if_pending`, it may be meant for a change that is never reported as pending, such as new
    binaries or libraries. So each standby that can be asked then counts as having other changes.
    """
    standbys = sorted((member for member in members if member.name != cluster.leader_name), key=lambda member: member.name)
    leader = next((member for member in members if member.name == cluster.leader_name), None)
    if leader is None:
        return tuple(standbys)
    # If the leader does not name its changes, those of the standbys show whether a limit is lowered.
    standbys_show_lowering = UNNAMED_CHANGE in testable_changes(leader) and any(map(limits_to_lower, standbys))
    if not limits_lowered_by_leader(leader) and not standbys_show_lowering:
        return (*standbys, leader)
    may_have_unreported_change = [] if only_if_pending else [standby for standby in standbys if standby.api_url]
    restarted_twice = [standby for standby in standbys if testable_changes(standby) or standby in may_have_unreported_change]
    return (*restarted_twice, leader, *standbys)


def restarting_members(cluster: Cluster) -> frozenset[str]:
    """Returns the members whose servers restart, or are about to for a schedule."""
    stages_of_own_turn = (Stage.CLAIMED, Stage.RESTARTING)
    return frozenset(
        member.name for member in cluster.members if member.state == State.RESTARTING or stage(member) in stages_of_own_turn
    )


def unfinished_restarts(cluster: Cluster, restarted: Collection[str]) -> list[str]:
    """Returns those of the members that were seen restarting whose restart has not ended. The next one waits for them."""
    in_progress = restarting_members(cluster) | {member.name for member in cluster.members if member.state in IN_TRANSITION}
    return sorted(in_progress.intersection(restarted))


def member_left_down(cluster: Cluster, restarted: Collection[str]) -> str | None:
    """Returns a member that was seen restarting, and is now down or gone. Then no further server is restarted."""
    running = {member.name for member in cluster.members if member.state == State.RUNNING}
    still_restarting = unfinished_restarts(cluster, restarted)
    return min((name for name in restarted if name not in running and name not in still_restarting), default=None)


def stage(member: Member) -> Stage | None:
    """Returns how far the member is in a scheduled restart of several members, if it has one."""
    return member.scheduled_restart.stage if member.scheduled_restart else None


def due_at(restart: ScheduledRestart) -> Wall:
    """Returns when the restart is due. An invalid time counts as long ago."""
    at, _ = json_values.timestamp(restart.schedule)
    return Wall(at.timestamp() if at else 0.0)


def participants(cluster: Cluster, restart: ScheduledRestart) -> list[Member]:
    """Returns the members that take turns from the same time on as `restart`, and are not done yet."""
    in_turn = (member for member in cluster.members if stage(member) is not None)
    return [member for member in in_turn if member.scheduled_restart and due_at(member.scheduled_restart) == due_at(restart)]


def scheduled_turns(cluster: Cluster) -> tuple[str, ...]:
    """Returns the members that have yet to take their turn in the earliest scheduled restart, in `restart_order`."""
    schedules = {
        member.name: member.scheduled_restart for member in cluster.members if member.scheduled_restart and stage(member)
    }
    if not schedules:
        return ()
    earliest = min(schedules.values(), key=due_at)
    members = participants(cluster, earliest)
    only_if_pending = all(schedules[member.name].restart_pending for member in members)
    turns = [member.name for member in restart_order(cluster, members, only_if_pending=only_if_pending)]
    # A standby that restarts before and after the leader is in `turns` twice. `remove` drops the first occurrence.
    for name, restart in schedules.items():
        if restart.second_turn and turns.count(name) > 1:
            turns.remove(name)  # its first turn is over
    return tuple(turns)
