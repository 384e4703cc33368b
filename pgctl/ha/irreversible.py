"""This is the gate for every effect that cannot be undone: giving up data, dropping a slot, and accepting writes.

`decide` passes every effect of every rule through `objection`, so no rule can bypass the gate. A decision that the gate
holds back is reported as rule job.45. The functions that remove data take a `Permission`, which only `permit` issues, so no
job can bypass the gate either.

Each kind of job has its own *case*, which says when it may begin. The core's are in `CASES`, and a feature's in its
`Extension`. A job without one is held back, even if it is derived from a job that has one.

The gate opens only on evidence that nothing is lost. As long as something is unknown it stays closed, and no timeout opens
it. An operator can override it for a reinitialization, by accepting the loss.

Invariant: a member gives up its data only if every acknowledged commit in it is also on a member that may be promoted
instead. These conditions ensure that:

* `/sync` must not list the member. A listed member is promoted on the promise that it has every commit. Only the leader can
  end that promise, and by doing so it also proves that it is alive.
* There is one exception. In strict mode, a leader without another standby never ends the promise, and commits wait for
  this member. Then the new data must come from the leader itself, so that it has all WAL that this member has confirmed.
* The leader must not be about to list the member. The leader adds a standby to its synchronous_standby_names at least three
  cycles before it lists that standby in `/sync`. So a streaming standby checks both: first `/sync`, and then the leader's
  synchronous_standby_names. Its name must be in neither.
* The leader must answer. A job that copies from the leader asks it before it touches anything. If the job has another
  source, the leader must have answered in this cycle.
* The leader's WAL must continue this member's. A higher position does not show that if pg_resetwal has been run there. Only
  an operator can then choose between the two copies. If the operator requests a reinitialization, this member's old data
  directory is kept beside the new one.
* The data that a clone has replaced is kept until the clone has as much WAL as that data had.

The premises are these:

* The leader has every acknowledged commit. The election sees to that, with the exceptions in
  `docs/reference/data-safety.md`. The gate does not check it again, so a rewind discards what an election has given up.
* The reading of the DCS is current (`dcs.store`), and only the leader adds a standby to `/sync`.
* The leader runs pgctl. Patroni may list a streaming standby in the moment between this check and the stop of its server.
  That standby then has no commit that the leader lacks, but it cannot take over until its new data have caught up.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

from pgctl.ha.replication import divergence, own_data, upstreams
from pgctl.ha.slots import droppable
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types import jobs
from pgctl.ha.types.effects import Answer, RemoveReplacedData, Request, SetSlots, StartJob
from pgctl.ha.types.jobs import Job, Owns, Rebuild, Rewind
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server.permissions import Permission, Removal
from pgctl.model.server.server_config import SlotPlan
from pgctl.model.server.server_state import KeptData, Phase, ReplacedData, WalEnd
from pgctl.model.stored.sync import parse_sync_names, truncated_name
from pgctl.model.wal import timelines
from pgctl.primitives.units import Instant

_UNREAD = "the DCS cannot be read"
_BASE_BACKUP = ("basebackup",)
REPORTED_AFTER = 3.0
"""A wait for evidence is reported after this many seconds. A leader that is alive releases a standby sooner."""


J = TypeVar("J", bound=Job)
Case = Callable[[View, J], str | None]
"""Returns why a job must not begin now, or None if it may."""
Cases = Mapping[type[Job], Case[Any]]


class Withheld(NamedTuple):
    """The agent remembers since when the gate has held back a job, and the latest reason."""

    since: Instant | None = None
    """`actions.data.withhold` sets this when the gate first objects, and `observe_withheld` clears it."""
    objection: str = ""
    is_repair: bool = True
    """The job is a clone or a rewind, which waits for as long as it takes. A reinitialization can override the gate."""


def objection(view: View, effect: Request[Answer], cases: Cases) -> str | None:
    """Returns why the effect must not be carried out now. Returns None if it is safe, or if it destroys nothing."""
    match effect:
        case StartJob(job):
            case = cases.get(type(job))
            return case(view, job) if case is not None else f'nothing says when the job "{job.name}" is safe'
        case RemoveReplacedData():
            return why_keep_replaced_data(view)
        case SetSlots(SlotPlan(drop=names)) if names:
            return _why_keep_slots(view, names) if was_read(view) else _UNREAD
    return None


@dataclass(frozen=True)
class _Granted(Permission):
    """This is the only kind of permission that can be created, and only `permit` creates it."""

    removal: Removal

    def covers(self, removal: Removal) -> bool:
        return removal is self.removal


def permit(view: View, effect: Request[Answer], cases: Cases) -> Request[Answer]:
    """Returns the effect with the permission to remove data, if it needs one and the gate has no objection."""
    match effect:
        case StartJob(job) if job.may_delete_first and objection(view, effect, cases) is None:
            return StartJob(replace(job, permission=_Granted(Removal.PRESENT_DATA)))
        case RemoveReplacedData() if objection(view, effect, cases) is None:
            return RemoveReplacedData(_Granted(Removal.REPLACED_DATA))
    return effect


def _why_keep_slots(view: ReadView, names: Collection[str]) -> str | None:
    """Returns why one of these slots must not be dropped, or None if all of them may."""
    for slot in view.server.slots:
        if slot.name in names and (reason := droppable.reason_to_keep(view, slot)):
            return reason
    return None


# --- the cases of jobs ------------------------------------------------------------------------------------------------


def harmless(_view: View, _job: Job) -> None:
    """This is the case of a job that gives up no data, and opens no server for writes."""


def after_reading(case: Callable[[ReadView, J], str | None]) -> Case[J]:
    """Returns the case with the further condition that this cycle has read the DCS."""
    return lambda view, job: case(view, job) if was_read(view) else _UNREAD


def _why_not_bootstrap(view: ReadView, _job: jobs.Bootstrap) -> str | None:
    """An unfinished bootstrap is begun again, which is safe as long as the DCS knows no cluster."""
    if view.cluster.known_identifier or view.another_leads:
        return "the cluster exists already"
    return None if view.server.phase is Phase.EMPTY or view.server.unfinished else "the data directory is not empty"


def _why_not_clone(view: View, _job: jobs.Clone) -> str | None:
    return None if view.server.phase is Phase.EMPTY else "the data directory is not empty"


def _why_not_rebuild(view: View, job: Rebuild) -> str | None:
    return None if job.loss_accepted else after_reading(_why_keep_data)(view, job)


def _why_not_open_for_writes(view: View, _job: Job) -> str | None:
    """The lease is checked later, by the driver and by the job, because the same decision may first acquire the lock."""
    if view.server.yields_to:
        return "the data here yield to those of another major version"
    return f"{view.cluster.leader_name} is the leader" if was_read(view) and view.another_leads else None


def _why_not_restart(view: View, job: jobs.Restart) -> str | None:
    """A server that accepts writes already is not opened by its restart. In a pause it need not be the leader's."""
    opens_for_writes = job.primary and view.server.phase is not Phase.PRIMARY
    return _why_not_open_for_writes(view, job) if opens_for_writes else None


def _why_not_run_standby(_view: View, job: jobs.StartStandby | jobs.CopySlots | jobs.ReplayRepositories) -> str | None:
    return None if job.conf.standby else "its configuration is that of a primary"


# --- the data of this member ------------------------------------------------------------------------------------------


def _why_keep_data(view: ReadView, job: Rebuild | Rewind) -> str | None:
    """Returns why the job must not replace or rewind the data here, or None if it may."""
    leader = view.cluster.leader_name
    # After pg_resetwal on the leader this data may be the only copy of some commits. A job that is marked `only_copy` keeps
    # the old data directory instead of deleting it. Such a job may proceed, if an operator has requested it.
    keeps_old_data_on_request = isinstance(job, Rebuild) and job.requested and job.only_copy
    if divergence.upstream_was_reset(view) and not keeps_old_data_on_request:
        return divergence.AFTER_RESET
    if view.leads:
        # The leader of a standby cluster may copy from the remote primary. A job without a source fails, and does no harm.
        return None if job.source is None or job.source.remote else "it is the leader"

    copies_from_leader = job.source is not None and (job.source.name == leader or job.source.remote)
    # Another replica method may restore an old backup, which lacks WAL that this member has confirmed.
    copies_live_data = isinstance(job, Rewind) or job.conf.create_replica_methods == _BASE_BACKUP
    if (reason := why_needed_as_copy(view, may_stay_listed=copies_from_leader and copies_live_data)) is not None:
        return reason
    leader_has_answered = view.upstream_history is not None
    return None if copies_from_leader or leader_has_answered else why_leader_is_no_evidence(view)


def why_needed_as_copy(view: ReadView, *, may_stay_listed: bool) -> str | None:
    """Returns why the cluster relies on the commits that this member has, by the DCS and the leader's settings, or None.

    In strict mode, a leader without another standby never releases this one. With `may_stay_listed` that is no objection.
    """
    leader = view.cluster.leader_name
    if leader is None:
        return "there is no leader, so no other member is known to have its commits"
    if view.leads:
        return "it is the leader"
    is_never_released = sync_release.irreplaceable(view.cluster, view.me)
    if _is_listed_in_sync(view) and not (may_stay_listed and is_never_released):
        return f"{leader} has not released it from synchronous replication, so it may be the only other copy"
    return f"{leader} may be making it a synchronous standby" if view.may_join_sync else None


def why_leader_is_no_evidence(view: ReadView) -> str:
    return f"{view.cluster.leader_name} does not answer, so no other member is known to have its commits"


def may_be_in_sync_names(sync_names: str | None, member: str) -> bool:
    """Returns whether this value of synchronous_standby_names has that member, or is unknown."""
    if sync_names is None:
        return True
    lowercase_names = {name.lower() for name in parse_sync_names(sync_names).names}
    return truncated_name(member).lower() in lowercase_names


def _is_listed_in_sync(view: ReadView) -> bool:
    """Returns whether replication is synchronous, and `/sync` names this member."""
    return view.settings.synchronous and view.cluster.sync.lists(view.me)


def with_safe_source(view: ReadView, job: Rebuild) -> Rebuild:
    """Returns the job with a base backup of the leader as its source, if `/sync` will list this member throughout."""
    leader = view.cluster.leader_member
    stays_listed = _is_listed_in_sync(view) and sync_release.irreplaceable(view.cluster, view.me)
    if leader is None or not stays_listed:
        return job
    source = upstreams.member_as_upstream(view, leader, slot=False)
    return replace(job, source=source, conf=replace(job.conf, create_replica_methods=_BASE_BACKUP))


def wal_to_replace(view: View) -> WalEnd | None:
    """Returns the WAL position that a clone must reach before it has all that the data here has.

    Returns None if the data has diverged or is at a recovery target, because no clone continues that history.
    """
    if divergence.has_diverged(view) is True or view.server.restored_to:
        return None
    return own_data.wal_end(view)


def observe_withheld(view: View) -> Withheld:
    """Returns the memory of a job that the gate holds back. It is cleared when a job begins, or when none is needed."""
    withheld = view.recall(Withheld)
    is_requested = view.member_request is not None and view.member_request.replaces_data
    needs_repair = withheld.is_repair and not (view.follows or view.leads)
    return withheld if view.job is None and (is_requested or needs_repair) else Withheld()


def long_wait_message(view: View) -> str | None:
    """Returns a message for the operator if the gate has held back a clone or rewind for longer than usual, or else None."""
    withheld = view.recall(Withheld)
    if not withheld.is_repair or withheld.since is None or view.since(withheld.since) < REPORTED_AFTER:
        return None
    override = f"pgctl reinit {view.scope} {view.me} --accept-data-loss"
    return f"it keeps its data for now, because {withheld.objection}; to give them up all the same, run `{override}`"


# --- data that a clone has replaced -----------------------------------------------------------------------------------


def why_keep_replaced_data(view: View) -> str | None:
    """Returns why the data that a clone has replaced must not be removed yet, or None if it may."""
    server = view.server
    replaced = server.replaced_data
    if replaced is None or not server.queried or server.restored_to:
        return "the clone is not known to be consistent"
    if replaced.wal_end is None:  # no position was recorded that the clone must reach (`wal_to_replace`)
        return None
    same_history = server.history is not None and timelines.can_follow(server.history, *replaced.wal_end)
    has_caught_up = same_history and not lacks_replaced_wal(view)
    return None if has_caught_up else "the clone has not caught up with them"


def lacks_replaced_wal(view: View) -> bool:
    """Returns whether the clone here has less WAL than the data that it has replaced."""
    replaced = view.server.replaced_data
    if replaced is None or replaced.wal_end is None:
        return False
    return (view.server.lsn or 0) < replaced.wal_end.lsn


def abandoned_data(view: View) -> ReplacedData | None:
    """Returns the replaced data if the cluster has failed over to a member with less WAL. No clone will catch up then."""
    replaced = view.server.replaced_data
    if replaced is None or replaced.wal_end is None or view.server.history is None:
        return None
    fork_lsn = timelines.fork_point(view.server.history, replaced.wal_end.timeline)
    has_wal_past_fork = fork_lsn is not None and fork_lsn < replaced.wal_end.lsn
    return replaced if has_wal_past_fork else None


def copies_left_to_operator(view: View) -> list[KeptData]:
    """Returns the kept copies that the agent will never remove. A copy that a clone may still catch up with is not one."""
    replaced = view.server.replaced_data
    if view.running is not None and view.running.owns is Owns.DATA:  # the job may yet put a copy back
        return []
    if replaced is None or abandoned_data(view) is not None:
        return list(view.server.kept_data)
    return [copy for copy in view.server.kept_data if not replaced.matches(copy)]


CASES: Cases = {
    jobs.Bootstrap: after_reading(_why_not_bootstrap),
    jobs.Clone: _why_not_clone,
    jobs.Rebuild: _why_not_rebuild,
    jobs.Rewind: after_reading(_why_keep_data),
    jobs.RecoverBackup: after_reading(_why_not_open_for_writes),
    jobs.Promote: after_reading(_why_not_open_for_writes),
    jobs.StartPrimary: _why_not_open_for_writes,  # a leader in failsafe mode starts its server without the DCS
    jobs.Restart: _why_not_restart,
    jobs.StartStandby: _why_not_run_standby,
    jobs.CopySlots: _why_not_run_standby,
    jobs.ReplayRepositories: _why_not_run_standby,
    jobs.Stop: harmless,
}
"""The cases of the core's jobs."""
