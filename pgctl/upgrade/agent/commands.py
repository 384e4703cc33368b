"""These handlers answer the REST requests about a major upgrade: to begin, cancel, roll back or finish one.

Most of them only check the request and write the plan of the upgrade into the DCS. The members' cycles then carry the plan
out. `plan.keeper` is the member that keeps the former version, so that the cluster can roll back. `plan.fault` is the
error that has ended the upgrade or its rollback, and a plan is `revocable` until the other version takes over.
"""

from pgctl.agent.api.validation.request import cluster_of
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Refused, Reply
from pgctl.agent.shared.handlers import ChangeRequest
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Rejected
from pgctl.ha.replication import upstreams
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.view import View, was_read, with_reading
from pgctl.model.features.upgrade import FORCED, FORMAT, LIVE, Step, UpgradePlan
from pgctl.model.members.member import MemberName
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Seconds
from pgctl.rest.operation import DryRun
from pgctl.upgrade.agent import on_server
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.operations import CheckHost, RollBack, Upgrade
from pgctl.upgrade.rules import assignment, fallback

_POSSIBLE = Reply(200, "it is possible")
_UNDONE_NOTICED_WITHIN = 10.0
_NO_STANDBY = "no standby both streams and may become the leader"


def check_host(services: SharedServices, command: Command[CheckHost]) -> HostReport:
    budget = Seconds(command.deadline - services.clock.now())
    return on_server.report(services.server, command.body.to, budget, services.tasks.stopped)


def upgrade(executor: CommandExecutor, command: Command[Upgrade], view: View) -> Reply:
    """Writes the plan of an upgrade into the DCS. The leader's cycles then carry it out, or give it up."""
    request = command.body
    cluster = executor.read_cluster()
    if (why := _upgrade_blocker(cluster, view, request.to)) is not None:
        return Reply(409, why)
    system_identifier = view.server.system_identifier or ""
    plan = UpgradePlan(
        to=request.to,
        method=request.method,
        leader=view.me,
        old=system_identifier,
        by=command.requested_by,
        former=_running_major(view),
    )
    if plan.method == LIVE:
        requested_primary = request.new_primary
        candidates = [requested_primary] if requested_primary else None
        new_primary, copies = assignment.assign(cluster, view.me, members_with_space=request.copies, candidates=candidates)
        if new_primary is None and requested_primary:
            return Reply(409, f"{requested_primary} does not stream, or may not be the leader afterwards")
        if new_primary is None:
            return Reply(409, _NO_STANDBY)
        rollback_member = view.me if request.keeps_rollback else ""
        plan = plan._replace(new_primary=new_primary, copies=copies, rollback_member=rollback_member, format=FORMAT)
    if request.dry_run:
        return _POSSIBLE
    return _write_plan(executor, cluster, plan, f"upgrade to PostgreSQL {plan.to} requested")


def cancel(executor: CommandExecutor, command: Command[DryRun], view: View) -> Reply:
    """Gives up the upgrade, unless the leader has begun to switch to the other version."""
    view = with_reading(view, executor.read_cluster())
    plan = view.cluster.upgrade
    if not plan.open:
        return Reply(409, "no upgrade is under way")
    if not view.leads:
        return Reply(409, "only the leader can cancel an upgrade")
    job_owns_server = view.busy
    is_handing_over = (job_owns_server or view.server.yields_to != "") and not plan.fault
    waits_in_pause = view.settings.pause and view.server.phase is Phase.PRIMARY
    if not plan.revocable or (plan.stops_for_pg_upgrade(view.me) and not waits_in_pause) or is_handing_over:
        return Reply(409, f"it is too late: {plan.leader} is switching to PostgreSQL {plan.to}")
    abandoned_plan = plan.abandoned(f"it was cancelled by {command.requested_by or 'an operator'}")
    if abandoned_plan is not None:  # otherwise the upgrade is being given up already
        plan = abandoned_plan
    if command.body.dry_run:
        return _POSSIBLE
    return _write_plan(executor, view.cluster, plan, message=plan.fault)


def fall_back(executor: CommandExecutor, command: Command[DryRun], view: View) -> Reply:
    """Writes the plan by which this member, with the former version, takes over from a lost primary of the new version."""
    view = with_reading(view, executor.read_cluster())
    if blocker := fallback.blocker(view):
        return Reply(409, blocker)
    requester = command.requested_by or "an operator"
    upgrade_plan = view.cluster.upgrade
    reason = f"{upgrade_plan.new_primary} was lost with PostgreSQL {upgrade_plan.to}, and {requester} gave it up"
    fallback_plan = upgrade_plan.fallen_back(FORCED, reason)._replace(by=requester)
    if command.body.dry_run:
        return _POSSIBLE
    return _write_plan(executor, view.cluster, fallback_plan, message=fallback_plan.fault)


def check_rollback(services: SharedServices, _command: Command[DryRun]) -> str:
    """Says whether a rollback is possible. The keeper gets some seconds to notice that a change has been undone."""
    give_up_at = services.clock.now() + _UNDONE_NOTICED_WITHIN
    while (cluster := services.store.read(budget=Seconds(10.0))).upgrade.missing and services.clock.now() < give_up_at:
        services.clock.sleep(Seconds(0.5))
    view = services.published_state.last_view
    _require_rollback(cluster, view)
    if any(not slot.active for slot in view.server.slots if cluster.upgrade.keeps_slot(slot.name)):
        raise Refused(409, f"{cluster.upgrade.keeper} does not follow at the moment: its server log says why")
    return "the cluster could roll back"


def roll_back(executor: CommandExecutor, command: Command[RollBack], view: View) -> Reply:
    """Requests the rollback to the former version, whose server has received all writes since the upgrade."""
    cluster = executor.read_cluster()
    _require_rollback(cluster, view)
    copies = assignment.standbys_able_to_clone(
        cluster, leaders=(view.me, cluster.upgrade.keeper), members_with_space=command.body.copies
    )
    plan = cluster.upgrade.reversed(Step.PUBLISHED)._replace(by=command.requested_by, copies=copies)
    return _write_plan(executor, cluster, plan, f"rollback to PostgreSQL {plan.to} requested")


def require_ended(change: ChangeRequest[None]) -> None:
    """Raises Refused while an upgrade is under way."""
    plan = cluster_of(change).upgrade
    if plan.open:
        raise Refused(409, f"the upgrade to PostgreSQL {plan.to} is not over: {plan.step}")


def end_rollback(executor: CommandExecutor, command: Command[None], view: View) -> Reply | None:
    """Gives up the possibility of a rollback, so that the member with the former version becomes a standby again.

    This is the first half of `pgctl upgrade --finish`. It returns the reply to the request, or None to pass the request on
    to the second half, `remove_former`.
    """
    if not was_read(view):
        return Reply(503, "the DCS cannot be read, and only it says whether the former version is still needed")
    plan = view.cluster.upgrade
    if view.cluster.leader_name != view.me or plan.step != Step.DONE:  # only the leader ends it, after a completed upgrade
        return None
    if plan.keeper and view.settings.pause:
        return Reply(409, f"the cluster is in maintenance mode, in which {plan.keeper} would not be cloned")
    if plan.keeper:
        return _write_end_of_rollback(executor, view.cluster, command.requested_by)
    has_rollback_error = bool(plan.rollback_step and plan.fault)
    if has_rollback_error:  # no member keeps the former version any more, so the write only clears the error
        _write_end_of_rollback(executor, view.cluster, command.requested_by)
    return None


def _write_end_of_rollback(executor: CommandExecutor, cluster: Cluster, requested_by: str) -> Reply:
    plan = cluster.upgrade
    ended_plan = plan._replace(rollback_step=Step.GIVEN_UP, fault="", by=requested_by)
    return _write_plan(executor, cluster, ended_plan, f"{plan.keeper} gets PostgreSQL {plan.to}")


def remove_former(services: SharedServices, _command: Command[None]) -> str:
    """Removes the data directories of former major versions on this host."""
    removed = on_server.data_upgrade(services.server).remove_former()
    return f"removed {', '.join(map(str, removed))}" if removed else ApiAnswer.NOTHING_KEPT


def _write_plan(executor: CommandExecutor, cluster: Cluster, plan: UpgradePlan, message: str) -> Reply:
    """Writes the plan unless another was written since `cluster` was read, and replies with `message` on success."""
    written = executor.store.write_upgrade(plan, expect=cluster.revision("upgrade"), budget=executor.budget())
    if isinstance(written, Rejected):
        return Reply(409, f"another upgrade was requested meanwhile: {written.reason}")
    return Reply(202, message)


def _require_rollback(cluster: Cluster, view: View) -> None:
    """Raises Refused unless the cluster can roll back now."""
    plan = cluster.upgrade
    if (why := _general_blocker(cluster, view)) is not None:
        raise Refused(409, why)
    if not plan.keeper:
        raise Refused(409, "no member keeps a former version that follows")
    member = cluster.member(MemberName(plan.keeper))
    server = upstreams.member_as_upstream(view, member, slot=False) if member is not None else None
    if plan.rollback_step != Step.FOLLOWING or server is None:
        raise Refused(409, f"{plan.keeper} does not follow" + (f": {plan.fault}" if plan.fault else ""))
    if plan.missing:
        raise Refused(409, f"{plan.keeper} does not have everything: {plan.missing}. Undo that, or stay with this version")


def _running_major(view: View) -> int:
    """Returns the major version of the local server, such as 17 for 170004; 0 if it is unknown."""
    return (view.server.version or 0) // 10000


def _upgrade_blocker(cluster: Cluster, view: View, to: int) -> str | None:
    """Returns what prevents an upgrade to the major version `to` at the moment, or None."""
    running_major = _running_major(view)
    if (why := _general_blocker(cluster, view)) is not None:
        return why
    if cluster.settings.pair is not None:
        return f"the standby cluster {cluster.settings.pair.partner} could not follow: `pgctl upgrade --check` says more"
    if cluster.upgrade.keeper:
        return f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}: `pgctl upgrade --finish` ends that"
    return f"the server runs PostgreSQL {running_major} already" if to <= running_major else None


def _general_blocker(cluster: Cluster, view: View) -> str | None:
    """Returns what prevents both an upgrade and a rollback at the moment, or None."""
    if cluster.leader_name != view.me or view.server.phase is not Phase.PRIMARY:
        return "only a leader whose server runs as a primary can upgrade the cluster"
    if cluster.upgrade.open:
        return f"an upgrade to PostgreSQL {cluster.upgrade.to} is under way: {cluster.upgrade.step}"
    if cluster.settings.pause:
        return "the cluster is in maintenance mode"
    # Only the rules of a primary cluster's leader take up a plan. It may wait for the end of a job, but for nothing else.
    present = situation(with_reading(view, cluster))
    return None if present in (Situation.LEAD, Situation.JOB) else f"{view.me} cannot begin that now: {present.meaning}"
