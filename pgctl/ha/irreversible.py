"""The gate for everything that cannot be undone: replacing data, rewinding them, removing them, and dropping a slot. Pure.

`objection` answers from positive evidence. What is not known is an objection, however long that lasts: no timeout counts
as consent. Only an operator who accepts the loss can override it, for a reinitialization. `decide` passes every effect of
every rule through the gate, so a rule cannot bypass it. A decision that it holds back is reported as rule job.45.

Invariant. A member gives up its data only if every acknowledged commit in them is also on a member that may be promoted
instead of it.

* `/sync` must not list it. A listed member is promoted on the promise that it has every commit, and only the leader can
  withdraw that promise, which also proves that the leader was alive to do so.
* In strict mode a leader that has no other standby never withdraws it, and commits wait for this member. Then the new data
  must come from the leader itself, so that they hold all WAL that this member has confirmed.
* The leader must answer. A job that copies from the leader asks it before it touches anything. With another source, the
  leader must have answered in this cycle.
* Data that a clone has replaced are kept until the clone has as much WAL as they had.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.replication import divergence, own_data
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.slots import droppable
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import Answer, RemoveReplacedData, Request, SetSlots, StartJob
from pgctl.ha.types.jobs import Rebuild, Rewind
from pgctl.ha.types.view import ReadView, ReinitRequest, View, was_read
from pgctl.model import timeline as timelines
from pgctl.model.server import ReplacedData, WalEnd
from pgctl.model.server_config import SlotPlan
from pgctl.primitives.units import Instant

_BASE_BACKUP = ("basebackup",)
REPORTED_AFTER = 3.0
"""Seconds after which a wait for evidence is reported. A leader that is alive releases a standby sooner."""


class Withheld(NamedTuple):
    """Says since when the gate has held back a job that gives up the data here, and why it did in the last cycle."""

    since: Instant | None = None
    objection: str = ""


def objection(view: View, effect: Request[Answer]) -> str | None:
    """Returns why the effect must not be carried out now, or None if it may, or if it destroys nothing."""
    match effect:
        case StartJob(Rebuild(loss_accepted=True)):
            return None
        case StartJob(Rebuild() | Rewind() as job):
            return _against_giving_up_data(view, job) if was_read(view) else "the DCS cannot be read"
        case RemoveReplacedData():
            return _against_removing_replaced_data(view)
        case SetSlots(SlotPlan(drop=names)) if names:
            if not was_read(view):
                return "the DCS cannot be read"
            reasons = (droppable.objection(view, slot) for slot in view.server.slots if slot.name in names)
            return next(filter(None, reasons), None)
    return None


# --- the data of this member ------------------------------------------------------------------------------------------


def _against_giving_up_data(view: ReadView, job: Rebuild | Rewind) -> str | None:
    leader = view.cluster.leader_name
    if leader is None:
        return "there is no leader, so no other member is known to have its commits"
    if view.leads:
        return None if job.source is None or job.source.remote else "it is the leader"  # without a source the job fails
    from_leader = job.source is not None and (job.source.name == leader or job.source.remote)
    if _listed(view):
        has_all_confirmed_wal = from_leader and (isinstance(job, Rewind) or job.conf.create_replica_methods == _BASE_BACKUP)
        if not (sync_release.irreplaceable(view.cluster, view.me) and has_all_confirmed_wal):
            return f"{leader} has not released it from synchronous replication, so it may be the only other copy"
    if not from_leader and view.upstream_history is None:
        return f"{leader} does not answer, so no other member is known to have its commits"
    return None


def _listed(view: ReadView) -> bool:
    return view.settings.synchronous and view.cluster.sync.lists(view.me)


def with_safe_source(view: ReadView, job: Rebuild) -> Rebuild:
    """Returns the job with a base backup of the leader as its source, if `/sync` will list this member throughout."""
    leader = view.cluster.leader_member
    if leader is None or not (_listed(view) and sync_release.irreplaceable(view.cluster, view.me)):
        return job
    source = upstreams.upstream_of(view, leader, slot=False)
    return replace(job, source=source, conf=replace(job.conf, create_replica_methods=_BASE_BACKUP))


def wal_to_replace(view: View) -> WalEnd | None:
    """Returns how far a clone must get to hold all that the data here have, or None if they are of another history."""
    return own_data.wal_end(view) if divergence.diverged(view) is not True and not view.server.restored_to else None


def observe(view: View) -> Withheld:
    """The wait is over when a job begins, or when the standby follows its leader and no reinitialization is requested."""
    unwanted = not isinstance(view.member_request, ReinitRequest) and (view.follows or view.leads)
    return Withheld() if view.job is not None or unwanted else view.recall(Withheld)


def problem(view: View) -> str | None:
    """Says what the gate waits for, once that takes longer than usual."""
    withheld = view.recall(Withheld)
    if withheld.since is None or view.since(withheld.since) < REPORTED_AFTER:
        return None
    scope = "CLUSTER" if view.last_read is None else view.last_read.scope
    override = f"pgctl reinit {scope} {view.me} --accept-data-loss"
    return f"it keeps its data for now, because {withheld.objection}; to give them up all the same, run `{override}`"


# --- data that a clone has replaced -----------------------------------------------------------------------------------


def _against_removing_replaced_data(view: View) -> str | None:
    server = view.server
    replaced = server.replaced_data
    if replaced is None or not server.queried or server.restored_to:
        return "the clone is not known to be consistent"
    if replaced.wal_end is None:
        return None
    same_history = server.history is not None and timelines.can_follow(server.history, *replaced.wal_end)
    return None if same_history and not lacks_replaced_wal(view) else "the clone has not caught up with them"


def lacks_replaced_wal(view: View) -> bool:
    """Returns whether the clone here has less WAL than the data that it has replaced."""
    replaced = view.server.replaced_data
    return replaced is not None and replaced.wal_end is not None and (view.server.lsn or 0) < replaced.wal_end.lsn


def abandoned_data(view: View) -> ReplacedData | None:
    """Returns the replaced data if the cluster has failed over to a member with less WAL. No clone will catch up then."""
    replaced = view.server.replaced_data
    if replaced is None or replaced.wal_end is None or view.server.history is None:
        return None
    fork = timelines.fork_point(view.server.history, replaced.wal_end.timeline)
    return replaced if fork is not None and fork < replaced.wal_end.lsn else None
