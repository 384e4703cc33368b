"""These actions repair or replace the data: they clone, rewind, recover, or restart the server to copy slots.

Each action is a function from a view to a plan. Before a plan is carried out, the module `irreversible` checks that it
destroys no last copy of a commit. If that module objects, `withhold` replaces the plan.

To *rebuild* a member is to replace its data by a new clone. Operators know that as a reinitialization.
"""

from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.actions import reconcile, server_jobs, waiting
from pgctl.ha.facts import server as server_facts
from pgctl.ha.irreversible import Withheld
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import divergence, upstreams
from pgctl.ha.slots import logical_slots
from pgctl.ha.types.jobs import Clone, CopySlots, Rebuild, Rewind, StartStandby
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, ReinitRequest, View, was_read
from pgctl.primitives.errors import Failure


def copy_slots(view: ReadView) -> Plan:
    """Restarts the server with copies of logical slots, which this version of PostgreSQL reads only when it starts."""
    job = CopySlots(conf=upstreams.standby_conf(view), timeout=view.settings.start_timeout)
    return server_jobs.start_job(view, job, ", ".join(logical_slots.names_to_copy(view)))


def clone(view: ReadView) -> Plan:
    """Fills the empty data directory with a clone."""
    source = upstreams.clone_source(view)
    job = Clone(source=source, conf=upstreams.standby_conf(view))
    return server_jobs.start_job(view, job, f"from {source.name}" if source else "")


def rewind(view: ReadView) -> Plan:
    """Rewinds data that has diverged from the upstream's."""
    source = upstreams.rewind_source(view)
    job = Rewind(source=source, conf=upstreams.standby_conf(view))
    return server_jobs.start_job(view, job, f"with {source.name}" if source else "")


def rebuild(view: ReadView) -> Plan:
    """Replaces the data by a new clone, and says why."""
    job = rebuild_job(view)
    return server_jobs.start_job(view, job, f"{job.why}; from {job.source.name}" if job.source else job.why)


def rebuild_job(view: ReadView) -> Rebuild:
    """Returns the job that would replace the data now."""
    request = view.member_request if isinstance(view.member_request, ReinitRequest) else None
    why = "requested by an operator" if request else _why_rebuild(view)
    conf = upstreams.conf_for_clone(view)
    # After pg_resetwal was run on the leader, the data here may be the only complete copy.
    leader_was_reset = divergence.is_held_back(view)
    repairs_wal_gap = view.missing_wal and not request
    if leader_was_reset or repairs_wal_gap:
        # Another replica method may restore a backup that ends at the same gap. pg_basebackup brings the WAL that it needs.
        conf = replace(conf, create_replica_methods=("basebackup",))
    # Data with `own_wal` is set aside instead of removed. Data at a recovery target need not be, because the same restore
    # would bring it back.
    is_from_backup = request is not None and bool(view.server.restored_to)
    job = Rebuild(
        source=upstreams.clone_source(view),
        conf=conf,
        why=why,
        own_wal=divergence.may_have_diverged_wal(view) and not is_from_backup,
        only_copy=leader_was_reset,
        wal_end=irreversible.wal_to_replace(view),
    )
    return irreversible.with_safe_source(view, with_request_options(view, job))


def with_request_options(view: View, job: Rebuild) -> Rebuild:
    """Returns the job with the options of the operator's request for a reinitialization, if there is one."""
    request = view.member_request
    if not isinstance(request, ReinitRequest):
        return job
    return replace(job, requested=True, keep_data=request.keep_data, loss_accepted=request.loss_accepted)


def withhold(view: View, withheld: Withheld) -> Plan:
    """Waits in place of a plan to which `irreversible` objects, and remembers since when.

    Meanwhile the member key asks the leader to remove this member from `/sync`.
    """
    view = replace(view, memory=view.memory.put(withheld))
    may_follow = view.follows and not server_facts.diverged(view)
    plan = reconcile.standby_routine(view) if was_read(view) and may_follow else reconcile.publish_only(view)
    alarm = irreversible.long_wait_message(view) is not None
    return replace(plan, wake_in=waiting.SOON, wake_on_members=True, reason=withheld.objection, alarm=alarm)


def recover_alone(view: View) -> Plan:
    """Starts the server with the WAL that it has and no other, to learn its last position.

    WAL from an upstream or an archive could be of another branch of history. If one of its records happened to begin where
    the WAL here ends, the server would replay it.
    """
    conf = replace(upstreams.standby_conf(view), upstream=None, restore_command="")
    return server_jobs.start_job(view, StartStandby(conf=conf))


def wait_for_operator(view: ReadView) -> Plan:
    """Leaves data that cannot follow the leader as it is, and tells the operator how to reinitialize this member.

    The data may hold commits that no other member has. A server that has diverged gets no WAL from elsewhere.
    """
    if server_facts.rebuild_allowed(view):
        why = "no base backup can be taken"
    else:
        why = server_facts.rebuild_allowed.why_not(view)
    message = _message_for_operator(view, why)
    view_with_message = replace(view, memory=view.memory._replace(needs_operator=message))
    # A standby that only lacks WAL, or is held back after pg_resetwal, still has its configuration kept up to date.
    needs_conf = view.missing_wal or divergence.upstream_was_reset(view)
    plan = reconcile.standby_routine(view_with_message) if needs_conf else reconcile.publish_only(view_with_message)
    return replace(plan, wake_in=waiting.SOON, wake_on_members=True, reason=why, alarm=True)


def _message_for_operator(view: ReadView, why_not_rebuilt: str) -> str:
    """Returns what is wrong with the data here, why the agent does not replace it, and what an operator can do."""
    if divergence.upstream_was_reset(view):
        return _message_after_resetwal(view)
    problem = "its data has diverged from the leader's"
    if view.missing_wal:
        problem = f"it waits for WAL that neither the leader nor an archive has, {view.missing_wal}"
    return f"{problem} ({why_not_rebuilt}); to reinitialize it, run `pgctl reinit {view.cluster.scope} {view.me}`"


def _message_after_resetwal(view: ReadView) -> str:
    """Returns the message that lets an operator choose between two copies after pg_resetwal was run on the leader."""
    scope = view.cluster.scope
    leader = view.cluster.leader_name
    resume = f"Run `pgctl resume {scope}` first. " if view.settings.pause else ""
    choice = (
        f"{resume}To continue with the data of {view.me}, without what {leader} has written since the reset, stop the agent "
        f"of {leader}, run `pgctl failover {scope} --candidate {view.me}`, and start that agent again. To continue with "
        f"those of {leader}, run `pgctl reinit {scope} {view.me}`, which sets the data of {view.me} aside."
    )
    return Failure(f"it keeps its data, because {divergence.AFTER_RESET}", hint=choice).line


def _why_rebuild(view: View) -> str:
    """Returns why the agent replaces the data without a request."""
    if view.missing_wal:
        return f"it waits for WAL that neither the leader nor an archive has, {view.missing_wal}"
    cause = "pg_rewind cannot be used"
    retries = view.recall(Retries)
    if divergence.is_half_rewound(view):
        cause = "a rewind with an earlier leader was interrupted"
    elif divergence.is_undetectable_by_rewind(view):
        cause = "pg_rewind does not see it, for both have timelines of the same number"
    elif retries.rewind_failures:
        cause = "pg_rewind failed"
    elif retries.rewinds:
        cause = "pg_rewind does not help"
    return f"its data lies on another branch of history and {cause}"
