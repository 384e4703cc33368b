"""Describes a major upgrade, live or in place: its forecast and its progress. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from pgctl.cli.views import cluster_view
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import Member
from pgctl.model.overview import upgrade_status
from pgctl.model.overview.forecast import NO_LOSS, NO_WAIT, Forecast, WritesWait, pooler_steps
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_leading, is_streaming
from pgctl.primitives.units import show_bytes, show_duration, show_version
from pgctl.upgrade.cli import checks, hosts, rollback
from pgctl.upgrade.cli.checks import Obstacle
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.cli.rollback import LOSS_UNTIL_COPIED, WAIT_AS_SWITCHOVER
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.objects import Method
from pgctl.upgrade.rules import assignment as live_upgrade

_BYTES_PER_SECOND = 100 * 1024**2
"""Bytes that a typical disk and network copy in a second."""
_WAIT_IN_PLACE = WritesWait(
    "Writes will pause for as long as pg_upgrade takes. That is about 5 to 30 s, or more with many thousands of tables, "
    "whatever their size."
)


def forecast_in_place(cluster: Cluster, reading: Reading, obstacles: Iterable[Obstacle]) -> Forecast:
    """Returns the forecast of an upgrade in place, for --dry-run and the confirmation."""
    leader = reading.leader
    standbys = sorted(member.name for member in cluster.members if member.name != leader)
    clone_duration = show_duration(max(1.0, reading.size / _BYTES_PER_SECOND))
    steps = [
        f"{leader} makes an empty server of PostgreSQL {reading.to} beside its own, which keeps running.",
        f"{leader} is shut down, pg_upgrade links its data to the new version, and it starts again as the leader.",
        *pooler_steps(cluster),
        "Until it accepts writes everything can be undone, and is undone if it fails. After that there is no rollback.",
    ]
    if standbys:
        copied = f"{show_bytes(reading.size)}, about {clone_duration} each at 100 MB/s"
        steps.append(
            f"The new data are copied to {', '.join(standbys)}: {copied}. Until the first is done no member can take over."
        )
    else:
        steps.append("There is no standby that could take over, before or after.")
    return Forecast(
        "upgrade", tuple(steps), _WAIT_IN_PLACE, LOSS_UNTIL_COPIED, _problems(cluster, obstacles, Method.IN_PLACE)
    )


def _problems(
    cluster: Cluster,
    obstacles: Iterable[Obstacle],
    way: Method,
    copies: Collection[str] = (),
    new_primary: str | None = None,
) -> tuple[str, ...]:
    errors = (f"{each.problem}: {each.remedy}" for each, _ in checks.blockers(obstacles, way))
    return tuple(filter(None, (live_upgrade.strict_mode_blocker(cluster, copies, new_primary), *errors)))


def describe(plan: UpgradePlan, cluster: Cluster) -> Iterator[str]:
    """A line for each phase that has been reached, in their order."""
    if plan.step == Step.GIVEN_UP:
        return
    if plan.method == LIVE:
        yield from _describe_live(plan, cluster)
        return
    steps = (Step.ORDERED, Step.UPGRADING, Step.UPGRADED, Step.DONE)
    reached = steps.index(Step(plan.step)) if plan.step in steps else 0
    lines = (
        f"{plan.leader} prepares a data directory for PostgreSQL {plan.to}, while its server keeps running.",
        f"The primary on {plan.leader} is shut down for pg_upgrade. Writes wait.",
        f"{plan.leader} starts with PostgreSQL {plan.to}.",
        f"{plan.leader} accepts writes with PostgreSQL {plan.to}.",
    )
    yield lines[reached]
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
    if (lost := upgrade_status.lost_primary_advice(cluster)) is not None:
        yield lost
    elif plan.fault and plan.revocable:
        yield f"The upgrade is being given up: {plan.fault}"
    elif plan.step == Step.FOLLOWING and plan.copying:
        yield f"{plan.new_primary} runs PostgreSQL {plan.to}, and its data are copied to {', '.join(plan.copying)}."
    else:
        yield lines[Step(plan.step)]
    if plan.step == Step.DONE:
        yield from rollback.describe_state(plan)
        yield from _describe_standbys(cluster)


def _describe_standbys(cluster: Cluster) -> list[str]:
    return [f"{name} streams from {cluster.leader_name}." for name in sorted(streaming_standbys(cluster))]


def assign(cluster: Cluster, reading: Reading) -> live_upgrade.Assignment:
    """Chooses the member that gets the new version first, and the members that clone it before it is promoted."""
    return live_upgrade.assign(
        cluster, reading.leader, hosts.members_with_space(reading), hosts.members_with_replaceable_data(reading)
    )


def forecast_live(cluster: Cluster, reading: Reading, obstacles: Iterable[Obstacle], keep: bool = False) -> Forecast:
    """Returns the forecast of a live upgrade, for --dry-run and the confirmation. `keep` allows a rollback."""
    leader = reading.leader
    parts = assign(cluster, reading)
    new_primary = parts.new_primary or "A standby"
    clone_duration = show_duration(max(1.0, reading.size / _BYTES_PER_SECOND))
    size = f"{show_bytes(reading.size)}, about {clone_duration} each at 100 MB/s"
    others = [member for member in standbys(cluster) if member.name != parts.new_primary]
    cloned_later = sorted({*(() if keep else (leader,)), *(member.name for member in others)} - set(parts.copies))
    steps = [
        f"{new_primary} gets PostgreSQL {reading.to} and catches up by logical replication, while {leader} serves.",
        *(
            ()
            if _any_eligible(others)
            else (f"Until it is promoted no member can take over from {leader}: for a minute, or some.",)
        ),
        *((f"Its data are copied to {', '.join(parts.copies)}, beside the old ones: {size}.",) if parts.copies else ()),
        "Rows and the schema are compared. Changed tables, functions or roles would stop the upgrade.",
        f"{leader} is shut down, and the new version becomes the leader.",
        "Clients must find the primary by target_session_attrs=read-write, or by a load balancer.",
        rollback.describe_possibility(cluster, reading.running // 10000, keep),
        *pooler_steps(cluster),
    ]
    if _any_eligible(member for member in others if member.name in parts.copies):
        steps.append(
            f"Some seconds later it has a standby, {' and '.join(parts.copies)}. Until then no member can take over."
        )
        steps += [f"The new data are copied to {', '.join(cloned_later)} afterwards."] if cloned_later else []
        loss = "No data will be lost, unless the new leader's host is lost in its first seconds."
    else:
        copied = (
            f"The new data are copied to {', '.join(cloned_later)}: {size}. Until the first is done no member can take over."
        )
        steps += [copied] if cloned_later else []
        loss = LOSS_UNTIL_COPIED
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    wait = WAIT_AS_SWITCHOVER + (" Commits will also wait until that standby confirms them." if strict else "")
    problems = _problems(cluster, obstacles, Method.LIVE, parts.copies, parts.new_primary)
    return Forecast("upgrade", tuple(steps), WritesWait(wait), loss, problems)


def _any_eligible(members: Iterable[Member]) -> bool:
    return any(is_streaming(member) and not member.tags.nofailover for member in members)


def forecast_under_way(cluster: Cluster) -> Forecast:
    """Returns the forecast of a command that would only follow the upgrade, or the rollback, that is under way."""
    plan = cluster.upgrade
    step = (
        f"{cluster.scope} is already on its way to PostgreSQL {plan.to}. The command would follow that, and request nothing."
    )
    return Forecast(
        "return" if plan.is_rollback else "upgrade",
        (step,),
        WritesWait("The command adds no pause of writes."),
        "It loses no data.",
    )


def forecast_cancel(cluster: Cluster) -> Forecast:
    """Returns the forecast of --cancel."""
    plan = cluster.upgrade
    steps = [
        f"The {'rollback' if plan.is_rollback else 'upgrade'} to PostgreSQL {plan.to} ends. {plan.leader} stays the primary."
    ]
    if plan.is_upgrade_subscriber(plan.new_primary) and not plan.is_rollback:
        steps.append(f"{plan.new_primary} is cloned from it, and becomes a standby again.")
    return Forecast("cancellation", tuple(steps), WritesWait(NO_WAIT), NO_LOSS)


def describe_cancellation(cluster: Cluster) -> Iterator[str]:
    """A line for each phase of a cancellation that has been reached."""
    if not cluster.upgrade.open:
        yield f"{cluster.leader_name} no longer keeps changes for the other version."
        yield from _describe_standbys(cluster)


def conclusion(cluster: Cluster) -> tuple[str, ...]:
    """The last lines of an upgrade or a rollback: what the cluster runs, and what is left to do."""
    plan = cluster.upgrade
    finish = f"`pgctl upgrade {cluster.scope} --finish`"
    backup = "Wait for the automatic full backup" if cluster.backup.first.repository else "Take a full backup"
    todo = [f"{backup}: no earlier one can restore what PostgreSQL {plan.to} writes from now on."]
    if plan.fallback:
        todo.append("Refresh the materialized views.")
    if plan.keeper:
        todo.append(f"{cluster_view.rollback_state(cluster)}. Run no DDL until you have decided.")
    else:
        todo.append(f"Once all is well, {finish} removes the former version's files.")
    if not plan.is_rollback:
        todo.append(f"Before you remove the packages of PostgreSQL {plan.former}, set postgresql.bin_dir on every host.")
    return (f"{cluster.scope} runs PostgreSQL {plan.to}. Left to do:", *(f"  - {each}" for each in todo))


def forecast_finish(cluster: Cluster, reports: Mapping[str, HostReport | str]) -> Forecast:
    """Returns the forecast of --finish: the remains of former versions that it would remove."""
    plan = cluster.upgrade
    steps = list[str]()
    if plan.keeper and plan.step == Step.DONE:
        steps.append(f"{plan.keeper} gives up PostgreSQL {plan.former}, and becomes a standby. There is no rollback then.")
    for name, host in reports.items():
        if isinstance(host, str):
            steps.append(f"{name} removes what it keeps, which is not known: {host}")
        else:
            steps += [f"{name} removes {path}" for path in host.kept]
    return Forecast(
        "finish",
        tuple(steps),
        WritesWait(NO_WAIT),
        "The former version's files will be gone. All data of the present version is kept.",
    )


def streaming_standbys(cluster: Cluster) -> set[str]:
    """Returns the standbys that stream from the upgraded leader. A state from before the upgrade has another timeline."""
    leader = cluster.leader_member
    if leader is None or not is_leading(leader):
        return set()
    return {member.name for member in standbys(cluster) if is_streaming(member) and member.timeline == leader.timeline}


def not_yet_following(cluster: Cluster) -> set[str]:
    """Returns the members that do not follow the new version yet, as a standby or as a subscriber with the former one."""
    plan = cluster.upgrade
    not_streaming = {str(member.name) for member in standbys(cluster)} - streaming_standbys(cluster)
    is_keeper_settled = plan.keeper and (plan.rollback_step == Step.FOLLOWING or plan.fault)
    return not_streaming - {plan.keeper} if is_keeper_settled else not_streaming


def standbys(cluster: Cluster) -> tuple[Member, ...]:
    return tuple(member for member in cluster.members if member.name != cluster.leader_name)


def confirmation_question(reading: Reading) -> str:
    return f"Upgrade {reading.scope} from PostgreSQL {show_version(reading.running)} to {reading.to}?"
