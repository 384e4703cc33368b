"""Requests for an upgrade to another major version: checks them and writes them into the DCS."""

from collections.abc import Mapping
from dataclasses import replace

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.workers.long_commands import Document
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Rejected
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.view import ReadView, View, was_read, with_reading
from pgctl.model.cluster import Cluster
from pgctl.model.member import MemberName
from pgctl.model.server import Phase
from pgctl.model.server_config import Upstream
from pgctl.model.upgrade import BACK, FORCED, FORMAT, LIVE, Step, UpgradePlan
from pgctl.model.values import json_values
from pgctl.primitives.units import Seconds
from pgctl.upgrade.agent import on_server
from pgctl.upgrade.host_report import write_host_report
from pgctl.upgrade.rules import fallback, parts

_NO_STANDBY = "no standby both streams and may become the leader"


def upgrade(executor: CommandExecutor, command: Command, view: View) -> Reply | None:
    """Requests an upgrade or a rollback, or cancels one. A dry run asks the servers whether a rollback is possible."""
    cluster = executor.store.read(budget=executor.budget())
    if command.body.get("cancel") or command.body.get("force"):
        change = _cancelled if command.body.get("cancel") else _fallen_back
        plan = change(with_reading(view, cluster), command.requested_by or "an operator")
        if isinstance(plan, str):
            return Reply(409, plan)
        if command.body.get("dry_run"):
            return Reply(200, "it is possible")
        return _write(executor.store, cluster, plan, executor.budget(), plan.fault)
    if not command.body.get("dry_run"):
        return _request(executor.store, cluster, view, command.body, command.requested_by, executor.budget())
    found = _former_version(cluster, view)
    if isinstance(found, str):
        return Reply(409, found)
    return executor.begin_long(replace(command, body={"former": found}), view)


def finish(executor: CommandExecutor, command: Command, view: View) -> Reply | None:
    """Gives up the rollback, or else removes the data of former versions."""
    if not was_read(view):
        return Reply(503, "the DCS cannot be read, and only it says whether the former version is still needed")
    ended = _end_rollback(executor.store, view, command.requested_by, executor.budget())
    return ended or executor.begin_long(command, view)


def ask_host(services: SharedServices, command: Command) -> Document | str:
    """Reports whether this host can upgrade or roll back, or removes what an upgrade has kept. In a thread of its own."""
    server = services.server
    if command.method == "DELETE":
        removed = on_server.data_upgrade(server).remove_former()
        return f"removed {', '.join(map(str, removed))}" if removed else "nothing was kept"
    former = command.body.get("former")
    if isinstance(former, Upstream):
        on_server.live_upgrade(server).check_rollback(former, command.deadline)
        return "the cluster could roll back"
    budget = Seconds(command.deadline - services.clock.now())
    major = json_values.integer(command.body.get("to"))
    return write_host_report(on_server.report(server, major, budget, services.tasks.stopped))


def _cancelled(view: ReadView, by: str) -> UpgradePlan | str:
    """The plan of an upgrade that an operator gives up, or why that is not possible."""
    found = view.cluster.upgrade
    if not found.open:
        return "no upgrade is under way"
    if not view.leads:
        return "only the leader can cancel an upgrade"
    if not found.revocable or found.stops(view.me) or (view.busy and not found.fault):
        return f"it is too late: {found.leader} is switching to PostgreSQL {found.to}"
    return found.abandoned(f"it was cancelled by {by}") or found


def _fallen_back(view: ReadView, by: str) -> UpgradePlan | str:
    """The plan by which this member takes the cluster back from a primary that is lost, or why it cannot."""
    found = view.cluster.upgrade
    why = f"{found.first} was lost with PostgreSQL {found.to}, and {by} gave it up"
    return fallback.blocker(view) or found.fallen_back(FORCED, why)._replace(by=by)


def _request(
    where: ClusterStore, cluster: Cluster, view: View, body: Mapping[str, object], by: str, budget: Seconds
) -> Reply:
    """Writes the plan. The leader's cycles carry it out, or give it up, for example if a standby lags."""
    if body.get("way") == BACK:
        return _roll_back(where, cluster, view, json_values.texts(body.get("copies")), by, budget)
    to = json_values.integer(body.get("to")) or 0
    if (why := _blocker(cluster, view, to)) is not None:
        return Reply(409, why)
    former = (view.server.version or 0) // 10000
    plan = UpgradePlan(
        to, str(body.get("way")), leader=view.me, old=view.server.system_identifier or "", by=by, former=former
    )
    if plan.way == LIVE:
        wanted, with_space = json_values.text(body.get("first")), json_values.texts(body.get("copies"))
        first, copies = parts.assign(cluster, view.me, with_space, [wanted] if wanted else None)
        if first is None:
            return Reply(409, f"{wanted} does not stream, or may not be the leader afterwards" if wanted else _NO_STANDBY)
        back = view.me if body.get("way_back") is True else ""
        plan = plan._replace(first=first, copies=copies, back=back, format=FORMAT)
    return _write(where, cluster, plan, budget, f"upgrade to PostgreSQL {to} requested")


def _write(where: ClusterStore, cluster: Cluster, plan: UpgradePlan, budget: Seconds, done: str) -> Reply:
    written = where.write_upgrade(plan, expect=cluster.revision("upgrade"), budget=budget)
    if isinstance(written, Rejected):
        return Reply(409, f"another upgrade was requested meanwhile: {written.reason}")
    return Reply(202, done)


def _roll_back(
    where: ClusterStore, cluster: Cluster, view: View, with_space: tuple[str, ...], by: str, budget: Seconds
) -> Reply:
    """Requests the rollback to the former version, whose server has received all writes since the upgrade."""
    former = _former_version(cluster, view)
    if isinstance(former, str):
        return Reply(409, former)
    copies = parts.able_to_clone(cluster, (view.me, cluster.upgrade.keeper), with_space)
    plan = cluster.upgrade.turned(Step.FOLLOWING)._replace(by=by, copies=copies)
    return _write(where, cluster, plan, budget, f"rollback to PostgreSQL {plan.to} requested")


def _former_version(cluster: Cluster, view: View) -> Upstream | str:
    """The server that the cluster can roll back to now, or why it cannot."""
    found = cluster.upgrade
    if (why := _not_now(cluster, view)) is not None:
        return why
    if not found.keeper:
        return "no member keeps a former version that follows"
    member = cluster.member(MemberName(found.keeper))
    server = upstreams.upstream_of(view, member, slot=False) if member is not None else None
    if found.back_step != Step.FOLLOWING or server is None:
        return f"{found.keeper} does not follow" + (f": {found.fault}" if found.fault else "")
    return server


def _end_rollback(where: ClusterStore, view: ReadView, by: str, budget: Seconds) -> Reply | None:
    """Gives up the rollback: its keeper becomes a standby of the new version. None if no member keeps a former version."""
    cluster, found = view.cluster, view.cluster.upgrade
    if cluster.leader_name != view.me or found.step != Step.DONE:
        return None
    if not found.keeper and not (found.back_step and found.fault):
        return None
    ended = found._replace(back_step=Step.GIVEN_UP, fault="", by=by)
    answer = _write(where, cluster, ended, budget, f"{found.keeper} gets PostgreSQL {found.to}")
    return answer if found.keeper else None


def _blocker(cluster: Cluster, view: View, to: int) -> str | None:
    running = (view.server.version or 0) // 10000
    if (why := _not_now(cluster, view)) is not None:
        return why
    if cluster.settings.pair is not None:
        return f"the standby cluster {cluster.settings.pair.partner} could not follow: `pgctl upgrade --check` says more"
    if cluster.upgrade.keeper:
        return f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}: `pgctl upgrade --finish` ends that"
    return f"the server runs PostgreSQL {running} already" if to <= running else None


def _not_now(cluster: Cluster, view: View) -> str | None:
    if cluster.leader_name != view.me or view.server.phase is not Phase.PRIMARY:
        return "only a leader whose server runs as a primary can upgrade the cluster"
    if cluster.upgrade.open:
        return f"an upgrade to PostgreSQL {cluster.upgrade.to} is under way: {cluster.upgrade.step}"
    return "the cluster is in maintenance mode" if cluster.settings.pause else None
