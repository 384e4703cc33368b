"""This module words what `pgctl upgrade` prints about the rollback of a live upgrade. It is pure.

A rollback is possible while the former leader, the plan's `keeper`, runs the former version as a subscriber of the new one.
"""

from collections.abc import Collection, Iterator, Mapping

from pgctl.cli.views import cluster_view
from pgctl.model.features.upgrade import Step, UpgradePlan
from pgctl.model.overview import upgrade_status
from pgctl.model.overview.announcement import Announcement, Cost, WritesWait
from pgctl.model.overview.forecast import pooler_steps
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored.cluster import Cluster
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.rules import assignment

WAIT_AS_SWITCHOVER = "Writes will pause for about as long as in a switchover."
LOSS_UNTIL_COPIED = "No data will be lost, unless the new leader's host is lost before a standby has copied its data."
_NO_ROLLBACK_MEMBER = "no member keeps a former major version that follows"


def should_keep(cluster: Cluster, requested: bool | None) -> bool:
    """Returns whether to keep a rollback possible. `requested` is the operator's choice, or None without one.

    The default is yes if the new leader would still have an eligible standby.
    """
    eligible_standbys = [
        member for member in cluster.members if member.name != cluster.leader_name and not member.tags.nofailover
    ]
    # One of them becomes the new leader, and the former leader is no standby while it keeps the old version.
    return len(eligible_standbys) > 1 if requested is None else requested


def describe_possibility(cluster: Cluster, former_major: int, keep_rollback: bool) -> str:
    """Returns the sentence about the rollback in an upgrade's forecast."""
    leader = cluster.leader_name
    command = f"pgctl upgrade {cluster.scope}"
    if not keep_rollback:
        hint = " --way-back would allow one, and no member could take over meanwhile." if len(cluster.members) == 2 else ""
        return f"After that there is no rollback.{hint}"
    warning = " Until then no member can take over from the new leader." if len(cluster.members) == 2 else ""
    return (
        f"{leader} keeps PostgreSQL {former_major}, closed to clients, and follows: `{command} --back` rolls back to it "
        f"with everything written since, until `{command} --finish` makes it a standby.{warning}"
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


def describe_later_clone(name: str) -> str:
    return f"{name} is unreachable. It is cloned when it returns, and becomes a standby then."


def forecast(picture: Picture, may_clone: Collection[str] = ()) -> Announcement:
    """Returns the forecast of a rollback. `may_clone` are the members that have the disk space for a clone."""
    unreachable = upgrade_status.unreachable_members(picture)
    cluster = picture.cluster._replace(
        members=tuple(member for member in picture.cluster.members if member.name not in unreachable)
    )
    plan = cluster.upgrade
    leader = cluster.leader_name or ""
    copies = assignment.standbys_able_to_clone(cluster, (leader, plan.keeper), may_clone)
    later_clones = [name for name in unreachable if name not in (leader, plan.keeper)]
    steps = (*_rollback_steps(cluster, copies), *map(describe_later_clone, later_clones)) if plan.keeper else ()
    problems = []
    is_keeper_following = plan.keeper != "" and plan.rollback_step == Step.FOLLOWING
    if not is_keeper_following:
        problems.append(cluster_view.rollback_state(picture) or _NO_ROLLBACK_MEMBER)
    elif upgrade_status.is_unreachable(picture, plan.keeper):
        problems.append(f"{plan.keeper}, which has the former version, is unreachable")
    if blocker := assignment.strict_mode_blocker(cluster, copies, plan.keeper):
        problems.append(blocker)
    cloned = [name for name in picture.members if name != plan.keeper]
    costs = clone_costs(cloned, has_standby_soon=bool(copies))
    return Announcement("return", steps, WritesWait(WAIT_AS_SWITCHOVER), LOSS_UNTIL_COPIED, tuple(problems), costs=costs)


def clone_costs(names: Collection[str], *, has_standby_soon: bool = True) -> tuple[Cost, ...]:
    """Returns the costs of giving these members the data of another version."""
    without_standby = () if has_standby_soon else (Cost("that no member can take over until a clone is done"),)
    return (*(Cost(f"a new clone for {name}") for name in sorted(names)), *without_standby)


def _rollback_steps(cluster: Cluster, copies: Collection[str]) -> tuple[str, ...]:
    """Returns the sentences of the forecast. `copies` are the standbys that clone the keeper before the handover."""
    plan = cluster.upgrade
    leader = cluster.leader_name or ""
    steps = []
    if copies:
        steps.append(f"The data of {plan.keeper} are copied to {', '.join(copies)}, beside the present ones.")
    steps += [
        "Rows and the schema are compared. Changed tables, functions or roles, and large objects would stop it.",
        f"{leader} is shut down, and {plan.keeper} is promoted with PostgreSQL {plan.former} and everything written since.",
        *pooler_steps(cluster),
    ]
    late_clones = sorted({str(member.name) for member in cluster.members} - {plan.keeper, *copies})
    late_copying = f"Its data are copied to {', '.join(late_clones)}"
    if copies:
        steps.append(
            f"Some seconds later it has a standby, {' and '.join(copies)}. Until then none can take over. "
            f"{late_copying} afterwards."
        )
    else:
        steps.append(f"{late_copying}. Until the first is done no member can take over.")
    steps.append("Unlogged tables are empty afterwards.")
    steps.append(f"After that there is no way to PostgreSQL {plan.to} but another upgrade.")
    return tuple(steps)


def forecast_fallback(cluster: Cluster) -> Announcement:
    """Returns the forecast of a rollback without a leader, whose last writes the former version may lack."""
    plan = cluster.upgrade
    loss = f"what {plan.new_primary} has written, and {plan.leader} has not received"
    steps = (
        f"{plan.leader} is promoted with PostgreSQL {plan.former}. The cluster loses {loss}.",
        *([f"{plan.leader} does not have everything: {plan.missing}."] if plan.missing else []),
        "Sequences skip up to 100 000 values, so that none is used twice. Materialized views may be stale.",
        f"If {plan.new_primary} returns, its data are set aside, and it becomes a standby.",
    )
    writes = WritesWait(f"Writes will resume when {plan.leader} is promoted.")
    return Announcement("return", steps, writes, f"The cluster loses {loss}.", costs=(Cost(f"the loss of {loss}"),))
