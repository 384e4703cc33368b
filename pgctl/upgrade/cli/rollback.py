"""Describes the rollback of a live upgrade: whether it stays possible, and what it would do. Pure."""

from collections.abc import Collection, Iterator, Mapping

from pgctl.cli.views import cluster_view
from pgctl.model.features.upgrade import Step, UpgradePlan
from pgctl.model.overview.forecast import Forecast, WritesWait, pooler_steps
from pgctl.model.stored.cluster import Cluster
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.rules import assignment

WAIT_AS_SWITCHOVER = "Writes will pause for about as long as in a switchover."
LOSS_UNTIL_COPIED = "No data will be lost, unless the new leader's host is lost before a standby has copied its data."


def should_keep(cluster: Cluster, asked: bool | None) -> bool:
    """Whether to keep a rollback possible. The default is yes if the new leader would still have an eligible standby."""
    able = [member for member in cluster.members if member.name != cluster.leader_name and not member.tags.nofailover]
    return len(able) > 1 if asked is None else asked


def describe_possibility(cluster: Cluster, former: int, keep: bool) -> str:
    """Returns the sentence about the rollback in an upgrade's forecast."""
    leader = cluster.leader_name
    again = f"pgctl upgrade {cluster.scope}"
    if not keep:
        more = " --way-back would allow one, and no member could take over meanwhile." if len(cluster.members) == 2 else ""
        return f"After that there is no rollback.{more}"
    alone = " Until then no member can take over from the new leader." if len(cluster.members) == 2 else ""
    return (
        f"{leader} keeps PostgreSQL {former}, read-only, and follows: `{again} --back` rolls back to it with "
        f"everything written since, until `{again} --finish` makes it a standby.{alone}"
    )


def describe_state(plan: UpgradePlan) -> Iterator[str]:
    """Yields the state of the rollback, once the new version serves."""
    if plan.keeper and plan.rollback_step == Step.FOLLOWING:
        yield f"{plan.keeper} keeps PostgreSQL {plan.former}, and receives all changes for a rollback."
    elif plan.keeper and plan.fault:
        yield f"{plan.keeper} keeps PostgreSQL {plan.former}, but does not receive the changes: {plan.fault}"


def members_with_space(reports: Mapping[str, HostReport | str]) -> tuple[str, ...]:
    """Returns the members that have disk space for another copy of the databases, and can switch to it."""
    return tuple(name for name, host in reports.items() if isinstance(host, HostReport) and host.can_copy(host.size))


def forecast(cluster: Cluster, have_space: Collection[str] = ()) -> Forecast:
    """Returns the forecast of a rollback. `have_space` are the members that have disk space for another copy."""
    plan = cluster.upgrade
    leader = cluster.leader_name or ""
    copies = assignment.standbys_able_to_clone(cluster, (leader, plan.keeper), have_space)
    others = sorted({str(member.name) for member in cluster.members} - {plan.keeper, *copies})
    late = f"Its data are copied to {', '.join(others)}"
    steps = (
        *((f"The data of {plan.keeper} are copied to {', '.join(copies)}, beside the present ones.",) if copies else ()),
        "Rows and the schema are compared. Changed tables, functions or roles, and large objects would stop it.",
        f"{leader} is shut down, and {plan.keeper} is promoted with PostgreSQL {plan.former} and everything written since.",
        *pooler_steps(cluster),
        f"Some seconds later it has a standby, {' and '.join(copies)}. Until then none can take over. {late} afterwards."
        if copies
        else f"{late}. Until the first is done no member can take over.",
        "Unlogged tables are empty afterwards.",
        f"After that there is no way to PostgreSQL {plan.to} but another upgrade.",
    )
    missing = (
        None
        if plan.keeper and plan.rollback_step == Step.FOLLOWING
        else cluster_view.rollback_state(cluster) or _NO_ROLLBACK_MEMBER
    )
    problems = tuple(filter(None, (missing, assignment.strict_mode_blocker(cluster, copies, plan.keeper))))
    return Forecast("return", steps if plan.keeper else (), WritesWait(WAIT_AS_SWITCHOVER), LOSS_UNTIL_COPIED, problems)


def forecast_fallback(cluster: Cluster) -> Forecast:
    """Returns the forecast of a rollback without a leader, whose last writes the former version may lack."""
    plan = cluster.upgrade
    loss = f"what {plan.new_primary} has written, and {plan.leader} has not received"
    steps = (
        f"{plan.leader} is promoted with PostgreSQL {plan.former}. The cluster loses {loss}.",
        "Sequences are moved past the values in their columns. Materialized views may be stale.",
        f"If {plan.new_primary} returns, its data are set aside, and it becomes a standby.",
    )
    return Forecast(
        "return", steps, WritesWait(f"Writes will resume when {plan.leader} is promoted."), f"The cluster loses {loss}."
    )


_NO_ROLLBACK_MEMBER = "no member keeps a former major version that follows"
