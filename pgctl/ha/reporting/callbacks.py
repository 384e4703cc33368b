"""This module decides which callback script to call after a change of the server. It does no I/O.

The server's present role and postmaster are compared with those of the last callback. So no rule has to ask for a
callback, and none is called twice.

A callback is the first effect of its cycle, as addresses, poolers and clients wait for it. So it also runs before the leader
lock is released, and `ReleaseLease` gives the script a moment to end: two members never hold one address.
"""

from typing import NamedTuple

from pgctl.ha.facts import server as server_facts
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.effects import Answer, ReleaseLease, Request, RunCallback
from pgctl.ha.types.jobs import CopySlots, Owns, Restart, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase

Callbacks = tuple[RunCallback, ...]

PRIMARY = "primary"
REPLICA = "replica"
STANDBY_LEADER = "standby_leader"
DEMOTED = "demoted"


class Notified(NamedTuple):
    """Remembers the state of the server that the callbacks were last given."""

    role: str = ""
    """The role that the last callback was given. It is empty until this agent's first callback."""
    server_run: tuple[int, float] | None = None
    """The postmaster's process ID and start time, or None once the server has stopped."""
    role_change_due: bool = False
    """The next callback is on_role_change, even if the role stays the same. A standby leader gets it after on_start."""


def on_agent_start(view: View, role: str) -> Callbacks:
    """Returns on_start if a new agent has found the server running. The agent does not wait for the script."""
    return () if view.recall(Notified).role else (RunCallback("on_start", role),)


def changes(view: View, memory: Memory, effects: tuple[Request[Answer], ...]) -> tuple[Callbacks, Memory]:
    """Returns the callback to call before `effects`, if one is due, and the memory updated with it."""
    notified = memory.of(Notified)
    start_callback = next((effect for effect in effects if isinstance(effect, RunCallback)), None)
    if start_callback is not None:  # it comes from `on_agent_start`
        # For a standby leader the next cycle calls on_role_change too.
        role_change_due = start_callback.role == STANDBY_LEADER
        return (), memory.put(Notified(start_callback.role, _postmaster_identity(view), role_change_due=role_change_due))
    releases_lock = any(isinstance(effect, ReleaseLease) for effect in effects)
    role = _settled_role(view, releases_lock=releases_lock)
    # `on_agent_start` makes the first call, and needs the DCS for that. Only a replica without the DCS gets it from here.
    is_replica_without_dcs = view.cluster is None and role == REPLICA
    if not notified.role and not is_replica_without_dcs:
        return (), memory
    if not role:
        return _changes_after_stop(view, memory, releases_lock=releases_lock)
    current = Notified(role, _postmaster_identity(view))
    if current == notified:
        return (), memory
    return (RunCallback(_callback_name(view, notified, role), role),), memory.put(current)


def _changes_after_stop(view: View, memory: Memory, *, releases_lock: bool) -> tuple[Callbacks, Memory]:
    """Returns the callback for a server that has stopped since the last one, if one is due, and the updated memory.

    That is on_stop after a job that stops the server or replaces its data. A leader that is down for another reason gets
    on_role_change when it is about to lose the leader lock.
    """
    notified = memory.of(Notified)
    is_stopped = not view.server.running or releases_lock  # a server that hangs is killed before the release
    stop_was_notified = notified.server_run is None
    if not is_stopped or stop_was_notified:
        return (), memory
    job = view.job.job if view.job is not None else None
    job_owns_data = view.job is not None and view.job.owns is Owns.DATA
    if isinstance(job, Stop) or job_owns_data:
        role = DEMOTED if isinstance(job, Stop) and job.handover else notified.role
        return (RunCallback("on_stop", role),), memory.put(Notified(role))
    if notified.role in (PRIMARY, STANDBY_LEADER) and (releases_lock or server_facts.lease_nearly_out(view)):
        return (RunCallback("on_role_change", DEMOTED),), memory.put(Notified(DEMOTED))
    return (), memory


def at_exit(memory: Memory) -> Callbacks:
    """Returns the callback to call when the agent has stopped the server in order to exit."""
    notified = memory.of(Notified)
    return (RunCallback("on_stop", notified.role),) if notified.server_run is not None else ()


def _settled_role(view: View, *, releases_lock: bool) -> str:
    """Returns the role to give to a callback, or an empty string if the server has no settled role.

    It has none while it is down, before a promotion or a stop, and with data at a recovery target.
    """
    holds_lock = view.lease.seconds_left(view.now) > 0 and (view.cluster is None or view.cluster.leader_name == view.me)
    if view.server.phase is Phase.PRIMARY:
        if releases_lock:
            return DEMOTED
        return PRIMARY if holds_lock else ""
    if view.server.phase is not Phase.STANDBY or view.server.restored_to:
        return ""
    if releases_lock or not holds_lock:
        return REPLICA
    # Outside a standby cluster, a standby that holds the leader lock is about to be promoted.
    return STANDBY_LEADER if remote_primary.standby_cluster(view) is not None else ""


def _callback_name(view: View, notified: Notified, role: str) -> str:
    """Returns the callback for a server that is up. A new role is on_role_change, whatever has caused it."""
    if role != notified.role or notified.role_change_due:
        return "on_role_change" if notified.role else "on_start"
    return "on_restart" if view.job is not None and isinstance(view.job.job, Restart | CopySlots) else "on_start"


def _postmaster_identity(view: View) -> tuple[int, float]:
    """Returns what tells one run of the server from the next: the postmaster's process ID and start time."""
    postmaster = view.server.postmaster
    return (postmaster.pid, postmaster.started) if postmaster is not None else (0, 0.0)
