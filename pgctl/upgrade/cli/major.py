"""This module words what `pgctl upgrade` prints about a major upgrade, live or in place. It is pure.

A *forecast* lists the steps beforehand, for --dry-run and the confirmation. The `describe` functions report the progress.

In the upgrade's plan in the DCS, `keeper` is the member that keeps the former version for a rollback, and `fault` is the
error that has ended the upgrade or made the rollback impossible.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from pgctl.cli.views import cluster_view
from pgctl.model.failover import holdups
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import Member, State
from pgctl.model.overview import expectations, pictures, upgrade_status
from pgctl.model.overview.announcement import NO_LOSS, NO_WAIT, Announcement, Cost, WritesWait
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.forecast import pooler_steps
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_leading, is_streaming
from pgctl.primitives.units import show_bytes, show_duration, show_version
from pgctl.upgrade.cli import checks, hosts, rollback
from pgctl.upgrade.cli.checks import Obstacle
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.cli.rollback import LOSS_UNTIL_COPIED, WAIT_AS_SWITCHOVER
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.objects import Method
from pgctl.upgrade.rules import assignment

_BYTES_PER_SECOND = 100 * 1024**2
"""Bytes that a typical disk and network copy in a second."""
_COSTLY_CHECKS = ("unlogged", "physical-slot", "archive", "reindex", "stored-values")
"""These checks warn of something that the upgrade gives up."""
_FIXED_COSTS = {
    "archive": Cost("a gap in the WAL archive"),
    "reindex": Cost("slower queries until some indexes are rebuilt"),
    "stored-values": Cost("that searches miss rows until stored values are computed again"),
}
"""Check → its cost, if that is not the loss of what the finding names."""
CLEANUP_AFTER_RESUME = "The cluster is in maintenance mode, so the agents clean up only after `pgctl resume`."
_LOSS_IN_FIRST_SECONDS = "No data will be lost, unless the new leader's host is lost in its first seconds."
_WAIT_IN_PLACE = WritesWait(
    "Writes will pause for as long as pg_upgrade takes. That is about 5 to 30 s, or more with many thousands of tables, "
    "whatever their size."
)


def forecast_in_place(cluster: Cluster, reading: Reading, obstacles: Sequence[Obstacle]) -> Announcement:
    """Returns the forecast of an upgrade in place, for --dry-run and the confirmation."""
    leader = reading.leader
    other_names = sorted(member.name for member in cluster.members if member.name != leader)
    steps = [
        f"{leader} makes an empty server of PostgreSQL {reading.to} beside its own, which keeps running.",
        f"{leader} is shut down, pg_upgrade links its data to the new version, and it starts again as the leader.",
        *pooler_steps(cluster),
        *_consumer_steps(reading),
        "Until it accepts writes everything can be undone, and is undone if it fails. After that there is no rollback.",
    ]
    if other_names:
        cost = _show_clone_cost(reading)
        steps.append(
            f"The new data are copied to {', '.join(other_names)}: {cost}. Until the first is done no member can take over."
        )
    else:
        steps.append("There is no standby that could take over, before or after.")
    problems = _problems(cluster, obstacles, Method.IN_PLACE)
    costs = rollback.clone_costs(other_names)
    announcement = Announcement("upgrade", tuple(steps), _WAIT_IN_PLACE, LOSS_UNTIL_COPIED, problems, costs=costs)
    return with_costly_findings(announcement, obstacles, Method.IN_PLACE)


def with_costly_findings(announcement: Announcement, obstacles: Iterable[Obstacle], method: Method) -> Announcement:
    """Returns the announcement with a warning and a cost for each thing that this method does not carry over."""
    findings = [finding for finding, way in obstacles if way in (method, Method.BOTH) and finding.check in _COSTLY_CHECKS]
    warnings = tuple(f"{finding.problem}: {finding.evidence}. {finding.risk}" for finding in findings)
    costs = dict.fromkeys(_FIXED_COSTS.get(finding.check, Cost(f"the loss of {finding.evidence}")) for finding in findings)
    return announcement._replace(warnings=warnings, costs=(*announcement.costs, *costs))


def _consumer_steps(reading: Reading) -> Iterator[str]:
    """Yields what the consumers of logical slots may cost an upgrade in place, if there are any."""
    if slots := [row.name for database in reading.databases for row in database.rows("logical-slot")]:
        yield (
            f"Writes also wait up to {show_duration(holdups.CANDIDATE_WITHIN)} for the consumers of the logical slots "
            f"({holdups.show(slots)}). If one has not confirmed all changes by then, the upgrade fails."
        )


def _show_clone_cost(reading: Reading) -> str:
    """Returns the size of a clone, and an estimate of how long it takes."""
    duration = show_duration(max(1.0, reading.size / _BYTES_PER_SECOND))
    return f"{show_bytes(reading.size)}, about {duration} each at 100 MB/s"


def _problems(
    cluster: Cluster,
    obstacles: Iterable[Obstacle],
    method: Method,
    copies: Collection[str] = (),
    new_primary: str | None = None,
) -> tuple[str, ...]:
    """Returns what blocks an upgrade by this method, each with its fix where there is one."""
    errors = (f"{finding.problem}: {finding.remedy}" for finding, _ in checks.blockers(obstacles, method))
    return tuple(filter(None, (assignment.strict_mode_blocker(cluster, copies, new_primary), *errors)))


def describe(plan: UpgradePlan, cluster: Cluster) -> Iterator[str]:
    """Yields a line for the step that the plan has reached, and after the last step one for each standby that streams."""
    if plan.step == Step.GIVEN_UP:
        return
    if (wait := upgrade_status.wait_for_dcs(cluster)) is not None:
        yield f"{wait}."
        return
    if plan.method == LIVE:
        yield from _describe_live(plan, cluster)
        return
    lines: dict[str, str] = {
        Step.ORDERED: f"{plan.leader} prepares a data directory for PostgreSQL {plan.to}, while its server keeps running.",
        Step.UPGRADING: f"The primary on {plan.leader} is shut down for pg_upgrade. Writes wait.",
        Step.UPGRADED: f"{plan.leader} starts with PostgreSQL {plan.to}.",
        Step.DONE: f"{plan.leader} accepts writes with PostgreSQL {plan.to}.",
    }
    yield lines.get(plan.step, lines[Step.ORDERED])
    if plan.step == Step.DONE:
        yield from _describe_standbys(cluster)


def _describe_live(plan: UpgradePlan, cluster: Cluster) -> Iterator[str]:
    lines = {
        Step.ORDERED: f"{plan.leader} publishes all tables, and keeps their changes for PostgreSQL {plan.to}.",
        Step.PUBLISHED: f"{plan.new_primary} is converted to PostgreSQL {plan.to}, while {plan.leader} keeps "
        "serving clients.",
        Step.FOLLOWING: f"{plan.new_primary} runs PostgreSQL {plan.to}. It is promoted once its rows and schema "
        "are compared.",
        Step.UPGRADED: f"{plan.new_primary} becomes the leader with PostgreSQL {plan.to}.",
        Step.DONE: f"{plan.new_primary} accepts writes with PostgreSQL {plan.to}.",
    }
    if plan.is_rollback:
        lines[Step.PUBLISHED] = f"{plan.new_primary} restarts with PostgreSQL {plan.to}, so that the others can reach it."
    if (lost_primary_note := upgrade_status.lost_primary_advice(cluster)) is not None:
        yield lost_primary_note
    elif plan.fault and plan.revocable:
        yield f"The upgrade is being given up: {plan.fault}"
    elif plan.step == Step.FOLLOWING and plan.unfinished_copies:
        cloning_members = ", ".join(plan.unfinished_copies)
        yield f"{plan.new_primary} runs PostgreSQL {plan.to}, and its data are copied to {cloning_members}."
    else:
        yield lines[Step(plan.step)]
    if plan.step == Step.DONE:
        yield from rollback.describe_state(plan)
        yield from _describe_standbys(cluster)


def _describe_standbys(cluster: Cluster) -> list[str]:
    return [f"{name} streams from {cluster.leader_name}." for name in sorted(streaming_standbys(cluster))]


def assign(cluster: Cluster, reading: Reading) -> assignment.Assignment:
    """Chooses the member that gets the new version first, and the members that clone it before it is promoted."""
    return assignment.assign(
        cluster, reading.leader, hosts.members_with_space(reading), hosts.members_with_replaceable_data(reading)
    )


def forecast_live(
    cluster: Cluster, reading: Reading, obstacles: Sequence[Obstacle], keep_rollback: bool = False
) -> Announcement:
    """Returns the forecast of a live upgrade. With `keep_rollback` the former leader keeps the old version afterwards."""
    leader = reading.leader
    new_primary, copies = assign(cluster, reading)
    clone_cost = _show_clone_cost(reading)
    other_standbys = [member for member in standbys(cluster) if member.name != new_primary]

    steps = [
        f"{new_primary or 'A standby'} gets PostgreSQL {reading.to} and catches up by logical replication, "
        f"while {leader} serves."
    ]
    if not _any_eligible(other_standbys):
        steps.append(f"Until it is promoted no member can take over from {leader}: for a minute, or some.")
    if copies:
        steps.append(f"Its data are copied to {', '.join(copies)}, beside the old ones: {clone_cost}.")
    steps += [
        "Rows and the schema are compared. Changed tables, functions or roles would stop the upgrade.",
        f"{leader} is shut down, and the new version becomes the leader.",
        "Clients must find the primary by target_session_attrs=read-write, or by a load balancer.",
        rollback.describe_possibility(cluster, reading.running // 10000, keep_rollback),
        *pooler_steps(cluster),
    ]

    has_standby_soon = _any_eligible(member for member in other_standbys if member.name in copies)
    future_standbys: set[str] = {member.name for member in other_standbys}
    if not keep_rollback:
        future_standbys.add(leader)
    late_clones = sorted(future_standbys - set(copies))
    steps += _steps_after_handover(copies, late_clones, clone_cost, has_standby_soon=has_standby_soon)

    loss = _LOSS_IN_FIRST_SECONDS if has_standby_soon else LOSS_UNTIL_COPIED
    write_downtime = WAIT_AS_SWITCHOVER
    if cluster.settings.synchronous and cluster.settings.synchronous_mode_strict:
        write_downtime += " Commits will also wait until that standby confirms them."
    problems = _problems(cluster, obstacles, Method.LIVE, copies, new_primary)
    costs = list(rollback.clone_costs(future_standbys, has_standby_soon=has_standby_soon))
    if not keep_rollback:
        costs.append(Cost("that there is no rollback"))
    premises = {"the new leader": new_primary or ""}
    announcement = Announcement(
        "upgrade", tuple(steps), WritesWait(write_downtime), loss, problems, premises=premises, costs=tuple(costs)
    )
    return with_costly_findings(announcement, obstacles, Method.LIVE)


def _steps_after_handover(
    early_clones: Sequence[str], late_clones: Sequence[str], clone_cost: str, *, has_standby_soon: bool
) -> Iterator[str]:
    """Yields how the new primary gets its standbys. `early_clones` clone it before the handover, `late_clones` after it."""
    late_copying = f"The new data are copied to {', '.join(late_clones)}"
    if has_standby_soon:
        yield f"Some seconds later it has a standby, {' and '.join(early_clones)}. Until then no member can take over."
        if late_clones:
            yield f"{late_copying} afterwards."
    elif late_clones:
        yield f"{late_copying}: {clone_cost}. Until the first is done no member can take over."


def _any_eligible(members: Iterable[Member]) -> bool:
    """Returns whether one of these standbys could take over in a failover."""
    return any(is_streaming(member) and not member.tags.nofailover for member in members)


def forecast_under_way(cluster: Cluster) -> Announcement:
    """Returns the forecast of a command that would only follow the upgrade, or the rollback, that is under way."""
    plan = cluster.upgrade
    step = f"{cluster.scope} is already on its way to PostgreSQL {plan.to}. The command follows that, and requests nothing."
    return Announcement(
        "return" if plan.is_rollback else "upgrade",
        (step,),
        WritesWait("The command adds no pause of writes."),
        "It loses no data.",
    )


def forecast_cancel(picture: Picture) -> Announcement:
    """Returns the forecast of --cancel."""
    plan = picture.cluster.upgrade
    steps = [
        f"The {'rollback' if plan.is_rollback else 'upgrade'} to PostgreSQL {plan.to} ends. {plan.leader} stays the primary."
    ]
    costs: tuple[Cost, ...] = ()
    if plan.is_upgrade_subscriber(plan.new_primary) and not plan.is_rollback:
        if upgrade_status.is_unreachable(picture, plan.new_primary):
            steps.append(rollback.describe_later_clone(plan.new_primary))
        else:
            steps.append(f"{plan.new_primary} is cloned from it, and becomes a standby again.")
        costs = rollback.clone_costs((plan.new_primary,))
    if picture.cluster.settings.pause and plan.method == LIVE:
        steps.append(CLEANUP_AFTER_RESUME)
    return Announcement("cancellation", tuple(steps), WritesWait(NO_WAIT), NO_LOSS, costs=costs)


def describe_cancellation(cluster: Cluster) -> Iterator[str]:
    """Yields the lines about a cancellation, once it has ended the upgrade."""
    if not cluster.upgrade.open:
        yield f"{cluster.leader_name} no longer keeps changes for the other version."
        yield from _describe_standbys(cluster)


def conclusion(cluster: Cluster) -> tuple[str, ...]:
    """Returns the last lines of an upgrade or a rollback: what the cluster runs, and what is left to do."""
    plan = cluster.upgrade
    finish = f"`pgctl upgrade {cluster.scope} --finish`"
    has_automatic_backups = bool(cluster.backup.first.repository)
    backup = "Wait for the automatic full backup" if has_automatic_backups else "Take a full backup"
    todo = [f"{backup}: no earlier one can restore what PostgreSQL {plan.to} writes from now on."]
    if plan.fallback:
        todo.append("Refresh the materialized views.")
    if plan.keeper:
        todo.append(f"{cluster_view.rollback_state(pictures.draw(cluster))}. A change of the schema prevents the rollback.")
    else:
        todo.append(f"Once all is well, {finish} removes the former version's files.")
    if not plan.is_rollback:
        todo.append(f"Before you remove the packages of PostgreSQL {plan.former}, set postgresql.bin_dir on every host.")
    return (f"{cluster.scope} runs PostgreSQL {plan.to}. Left to do:", *(f"  - {task}" for task in todo))


def forecast_finish(picture: Picture, reports: Mapping[str, HostReport | str]) -> Announcement:
    """Returns the forecast of --finish: the remains of former versions that it would remove."""
    cluster = picture.cluster
    plan = cluster.upgrade
    steps = []
    costs = []
    if plan.keeper and plan.step == Step.DONE:
        if upgrade_status.is_unreachable(picture, plan.keeper):
            steps.append(f"The rollback to PostgreSQL {plan.former} ends. {rollback.describe_later_clone(plan.keeper)}")
        else:
            steps.append(
                f"{plan.keeper} gives up PostgreSQL {plan.former}, and becomes a standby. There is no rollback then."
            )
        costs.append(Cost("the end of the rollback"))
    for name, host in reports.items():
        if isinstance(host, str) and upgrade_status.is_unreachable(picture, name):
            steps.append(describe_skipped_removal(cluster.scope, name))
        elif isinstance(host, str):  # instead of a report, this is why the host gave none
            steps.append(f"{name} removes what it keeps, which is not known: {host}")
            costs.append(Cost(f"the removal of unknown directories on {name}"))
        else:
            steps += [f"{name} removes {path}" for path in host.kept]
            costs += [Cost(f"the removal of {path} on {name}") for path in host.kept]
    problems: tuple[str, ...] = ()
    if plan.open:
        problems = (f"the upgrade to PostgreSQL {plan.to} is not over: {plan.step}",)
    elif plan.keeper and cluster.settings.pause:
        problems = (f"the cluster is in maintenance mode, in which {plan.keeper} would not be cloned",)
    return Announcement(
        "finish",
        tuple(steps),
        WritesWait(NO_WAIT),
        "The former version's files will be gone. All data of the present version is kept.",
        problems=problems,
        costs=tuple(costs),
        if_unfinished=finish_advice(cluster.scope),
    )


def describe_skipped_removal(scope: str, name: str) -> str:
    return f"Nothing is removed on {name}, which is unreachable. Run `pgctl upgrade {scope} --finish` again once it is back."


def finish_advice(scope: str) -> str:
    return f"`pgctl upgrade {scope} --finish` does what is left."


def streaming_standbys(cluster: Cluster) -> set[str]:
    """Returns the standbys that stream from the upgraded leader.

    A member key from before the upgrade may still say that its member streams, but it shows another timeline.
    """
    leader = cluster.leader_member
    if leader is None or not is_leading(leader):
        return set()
    return {member.name for member in standbys(cluster) if is_streaming(member) and member.timeline == leader.timeline}


def not_yet_following(cluster: Cluster) -> list[Member]:
    """Returns the members that do not follow the new version yet, as a standby or as a subscriber with the former one."""
    return [member for member in standbys(cluster) if not _follows(cluster, member)]


def _follows(cluster: Cluster, member: Member) -> bool:
    plan = cluster.upgrade
    # The member that keeps the former version never streams. It is awaited only until it follows, or has failed to.
    if member.name == plan.keeper and (plan.rollback_step == Step.FOLLOWING or plan.fault != ""):
        return True
    leader = cluster.leader_member
    if leader is not None and expectations.of_member(cluster, member) in (Expected.DELAYED, Expected.FOLLOWS_ARCHIVE):
        return member.state == State.RUNNING and member.timeline == leader.timeline
    return member.name in streaming_standbys(cluster)


def standbys(cluster: Cluster) -> tuple[Member, ...]:
    return tuple(member for member in cluster.members if member.name != cluster.leader_name)


def confirmation_question(reading: Reading) -> str:
    return f"Upgrade {reading.scope} from PostgreSQL {show_version(reading.running)} to {reading.to}?"
