"""Which callback to call after a change of the server. Pure.

The state that callbacks last heard of is compared with the present one, so no rule has to call them, and none is called
twice.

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

PRIMARY, REPLICA, STANDBY_LEADER, DEMOTED = "primary", "replica", "standby_leader", "demoted"


class Notified(NamedTuple):
    """What callbacks last heard: the server's role, and which run of it had that; None once it has stopped."""

    role: str = ""
    server_run: tuple[int, float] | None = None
    change_due: bool = False
    """on_role_change is to follow, even if the role stays."""


def on_agent_start(view: View, role: str) -> Callbacks:
    """on_start, when a new agent has found the server running. The agent does not wait for it."""
    return () if view.recall(Notified).role else (RunCallback("on_start", role),)


def changes(view: View, memory: Memory, effects: tuple[Request[Answer], ...]) -> tuple[Callbacks, Memory]:
    """The callback to call before `effects`, at most one, and the memory of it."""
    last = memory.of(Notified)
    if begun := next((effect for effect in effects if isinstance(effect, RunCallback)), None):  # of `first`
        # For a standby leader the next cycle calls on_role_change too.
        return (), memory.put(Notified(begun.role, _server_run(view), change_due=begun.role == STANDBY_LEADER))
    gives_up = any(isinstance(effect, ReleaseLease) for effect in effects)
    role = _role(view, gives_up=gives_up)
    if not last.role and (view.cluster is not None or role != REPLICA):
        return (), memory  # see `first`, which needs the DCS
    if role:
        now = Notified(role, _server_run(view))
        return ((), memory) if now == last else ((RunCallback(_callback_name(view, last, role), role),), memory.put(now))
    gone = not view.server.running or (gives_up and server_facts.nearly_stopped(view))
    if not gone or last.server_run is None:
        return (), memory
    job = view.job.job if view.job is not None else None
    if isinstance(job, Stop) or (view.job is not None and view.job.owns is Owns.DATA):
        role = DEMOTED if isinstance(job, Stop) and job.handover else last.role
        return (RunCallback("on_stop", role),), memory.put(Notified(role))
    if last.role in (PRIMARY, STANDBY_LEADER) and (gives_up or server_facts.lease_nearly_out(view)):
        return (RunCallback("on_role_change", DEMOTED),), memory.put(Notified(DEMOTED))
    return (), memory


def at_exit(memory: Memory) -> Callbacks:
    """The callback to call when the agent has stopped the server to end."""
    last = memory.of(Notified)
    return (RunCallback("on_stop", last.role),) if last.server_run is not None else ()


def _role(view: View, *, gives_up: bool) -> str:
    """The role of a server that is up; empty before a promotion or a stop, and for data at a recovery target."""
    leads = view.lease.left(view.now) > 0 and (view.cluster is None or view.cluster.leader_name == view.me)
    if view.server.phase is Phase.PRIMARY:
        return DEMOTED if gives_up else PRIMARY if leads else ""
    if view.server.phase is not Phase.STANDBY or view.server.restored_to:
        return ""
    if gives_up or not leads:
        return REPLICA
    return STANDBY_LEADER if remote_primary.standby_cluster(view) is not None else ""


def _callback_name(view: View, last: Notified, role: str) -> str:
    """A new role is a change of role, whatever caused it."""
    if role != last.role or last.change_due:
        return "on_role_change" if last.role else "on_start"
    return "on_restart" if view.job is not None and isinstance(view.job.job, Restart | CopySlots) else "on_start"


def _server_run(view: View) -> tuple[int, float]:
    postmaster = view.server.postmaster
    return (postmaster.pid, postmaster.started) if postmaster is not None else (0, 0.0)
