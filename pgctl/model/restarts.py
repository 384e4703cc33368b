"""Which pending restarts may be done, and in which order. The command line and the agents judge alike. Pure."""

import re
from collections.abc import Iterable, Sequence

from pgctl.model.cluster import Cluster
from pgctl.model.member import FailedStart, Member, PendingParameter, State
from pgctl.model.values import json_values
from pgctl.model.values.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.primitives.units import parse_int

_FAILED = (State.START_FAILED, State.RESTART_FAILED)

IN_THE_PAST = "Cannot schedule restart in the past"


def version_error(text: str) -> str | None:
    """Why a restart's condition is no version: `X.Y` from 10 on, `X.Y.Z` before."""
    if not re.fullmatch(r"\d{1,9}\.\d+(\.\d+)?", text):
        return f"Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: {text}"
    parts = text.split(".")
    return None if len(parts) == (2 if int(parts[0]) >= 10 else 3) else f"Invalid PostgreSQL version: {text}"


# --- a change that a server does not start with ---------------------------------------------------------------------


def has_failed(member: Member) -> bool:
    """Whether its server has fallen back to its former settings, or does not start at all."""
    tries_again = member.state == State.STARTING and bool(member.problems)
    return member.failed_start is not None or member.state in _FAILED or tries_again


def blocker(cluster: Cluster, apart_from: str | None = None) -> str | None:
    """Why no server is restarted for pending settings, and what to do; None if nothing speaks against it."""
    failed = [member for member in cluster.members if has_failed(member) and member.name != apart_from]
    for member in failed:
        if member.failed_start is not None:
            return f"{member.name} did not start with {member.failed_start.change}: {remedy(cluster, member.failed_start)}"
    if not failed:
        return None
    names = ", ".join(sorted({each.name for member in cluster.members for each in member.pending_restart_reason}))
    suspects = f"; if that is since the change of {names}, take it back" if names else ""
    return f"the server of {failed[0].name} does not start{suspects}"


def remedy(cluster: Cluster, failure: FailedStart) -> str:
    """How to take the change back."""
    stored = {name.lower() for name in json_values.fields(cluster.settings.postgresql.get("parameters"))}
    shared = [each for each in failure.parameters if each.name in stored or not each.new]
    own = [each.name for each in failure.parameters if each not in shared]
    words = [word for each in shared for word in ("-p", f"{each.name}={each.old or 'null'}")]
    ways = [f"with `{' '.join(map(_quoted, ('pgctl', 'edit-config', cluster.scope, *words)))}`"] if shared else []
    ways += [f"where {', '.join(own)} was set: with ALTER SYSTEM, or in a file of that host"] if own else []
    return f"take it back {', and '.join(ways)}"


def _quoted(word: str) -> str:
    """The word for a shell."""
    return word if re.fullmatch(r"[\w=,./-]+", word) else "'" + word.replace("'", "'\\''") + "'"


# --- limits that must not be lower on a standby than on its primary -------------------------------------------------


def shrinking(member: Member | None) -> tuple[str, ...]:
    """The limits that the member's next restart is to lower."""
    return tuple(each.name for each in (member.pending_restart_reason if member else ()) if _shrinks(each))


def lowers(leader: Member | None) -> tuple[str, ...]:
    """The limits that the leader's restart lowers for the cluster. A standby leader may wait for its own primary."""
    return () if leader is None or waiting(leader) else shrinking(leader)


def waiting(member: Member | None) -> tuple[str, ...]:
    """The lowered limits that the member cannot have yet."""
    return tuple(each.name for each in (member.pending_restart_reason if member else ()) if each.waits)


def is_due(cluster: Cluster, member: Member) -> bool:
    """Whether a restart is pending that brings something, now or after the leader's."""
    stuck = bool(waiting(cluster.leader_member)) or member.state == State.RESTORED
    return member.pending_restart and not (stuck and in_vain(member.pending_restart_reason))


def _shrinks(change: PendingParameter) -> bool:
    try:
        return change.name in NOT_BELOW_PRIMARY and parse_int(change.new) < parse_int(change.old)
    except ValueError:
        return False


def in_vain(changes: Iterable[PendingParameter]) -> bool:
    """Whether there are changes, and a restart would bring none of them now."""
    return {each.waits for each in changes} == {True}


def order(cluster: Cluster, members: Sequence[Member]) -> tuple[Member, ...]:
    """The turns of the members: standbys by name, then the leader.

    A limit shrinks on the leader first, so the standbys follow it then. One that has other changes too also goes before it:
    it needs a raised limit before its primary has it, and shows whether a server starts with the rest.
    """
    standbys = sorted((each for each in members if each.name != cluster.leader_name), key=lambda each: each.name)
    leader = [each for each in members if each.name == cluster.leader_name]
    if not leader or not lowers(leader[0]):
        return (*standbys, *leader)
    early = [each for each in standbys if len(each.pending_restart_reason) > len(shrinking(each))]
    return (*early, *leader, *standbys)
