"""`pgctl demote-cluster` and `pgctl promote-cluster`: a whole cluster follows a remote primary, or no longer does.

Both commands change the setting `standby_cluster`, and wait for the agents. A cluster that is one of a *pair*, which pgctl
has linked across two sites, is left to that feature (`other_site`).
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

import click

from pgctl.cli import options, other_site
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, monitor, outcome, settings_operations
from pgctl.cli.operations.monitor import ClusterMonitor
from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput
from pgctl.model.members.member import Member, Role, State, state_phrase
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, RequestRefused, UsageError

_STOP_TIMEOUT = 300.0
"""Seconds that a primary may take to shut down."""
_POLL_INTERVAL = 5.0


class RoleChange(NamedTuple):
    """This is the demotion of a cluster to a standby cluster, or the promotion of a standby cluster."""

    action: str
    """The noun for messages: "demotion" or "promotion"."""
    leader_role: Role
    """The role that the leader has afterwards."""
    leader_title: str
    """That role, as messages spell it."""
    section: Mapping[str, object] | None = None
    """The new value of the setting `standby_cluster`. It is None for a promotion."""

    @property
    def is_promotion(self) -> bool:
        return self.section is None

    def is_complete(self, leader: Member) -> bool:
        return leader.role == self.leader_role and leader.state == State.RUNNING


@options.command("demote-cluster")
@options.cluster
@click.option(
    "--host", metavar="HOST", help="The remote primary; of several hosts, separated by commas, the primary is used."
)
@click.option("--port", type=click.IntRange(1, 65535), metavar="PORT", help="Its port.  [default: 5432]")
@click.option("--primary-slot-name", metavar="SLOT", help="A physical replication slot that exists there.")
@click.option("--restore-command", metavar="COMMAND", help="How to fetch its WAL from an archive.")
@options.force
def demote_cluster(context: CommandContext, cluster: str | None, force: bool, **remote: Any) -> ExitCode:
    """Make a whole cluster follow a primary elsewhere.

    Its own primary is stopped and comes back as the standby leader. The cluster accepts no writes until
    `pgctl promote-cluster`. The command ends when the standby leader runs, and the other members stream from it.

    In a pair of clusters, name no primary. The command then withdraws an emergency promotion, as long as the other cluster
    has not learned of it.
    """
    section = {key: value for key, value in remote.items() if value is not None}
    # Without a remote primary, the command withdraws the emergency promotion of a cluster in a pair.
    if not section and (current := context.read_cluster(cluster)).settings.pair is not None:
        return other_site.roles().withdraw(context, current, force=force)
    if not any(remote[key] for key in ("host", "port", "restore_command")):
        raise UsageError("no remote primary is named", hint="Give --host, --port or --restore-command.")
    demotion = RoleChange("demotion", Role.STANDBY_LEADER, leader_title="standby leader", section=section)
    return run(context, cluster, demotion, force)


@options.command("promote-cluster")
@options.cluster
@click.option("--allow-hazard", is_flag=True, help="Accept a leader with a hazard, such as a missing locale or library.")
@options.dry_run
@options.force_with("Do not ask. Without a pair, also skip the checks for split brain, missing WAL and hazards.")
def promote_cluster(
    context: CommandContext, cluster: str | None, allow_hazard: bool, dry_run: bool, force: bool
) -> ExitCode:
    """Make a standby cluster accept writes.

    In a pair of clusters this is the emergency promotion: it says what will be lost, and stops the other cluster if that
    answers. Any other remote primary is not stopped. The command refuses if that still accepts writes, or has stopped with
    WAL that is missing here, or if the leader here has a hazard. It ends when commits work and the standbys stream.
    """
    promotion = RoleChange("promotion", Role.PRIMARY, leader_title="primary")
    return run(context, cluster, promotion, force, allow_hazard=allow_hazard, dry_run=dry_run)


def run(
    context: CommandContext,
    name: str | None,
    change: RoleChange,
    force: bool,
    *,
    allow_hazard: bool = False,
    dry_run: bool = False,
) -> ExitCode:
    """Checks that the change is possible and needed, asks for confirmation, and carries it out. Raises PgctlError."""
    cluster = context.read_cluster(name)
    if (pair := cluster.settings.pair) is not None:
        if change.is_promotion:
            return other_site.roles().promote(context, cluster, dry_run=dry_run, force=force)
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"no demotion of {cluster.scope}", detail=f"it is paired with {pair.partner}", hint=hint)
    new_settings, _ = settings_document.read({"standby_cluster": change.section})
    if new_settings.standby_cluster == cluster.settings.standby_cluster:
        # An earlier promotion may have been interrupted before its last step, which sets the superuser's password.
        if change.is_promotion and not dry_run:
            other_site.remote().finish(context, cluster)
        return context.print_output(render(cluster, change, "already so", ""))
    check_possible(cluster, change)
    steps = None
    if change.is_promotion and not context.is_patronictl and not force:
        steps = _check_remote_primary(context, cluster, allow_hazard=allow_hazard)
    if steps is None:
        steps = describe_steps(cluster, change)
    if dry_run:
        context.print_message(*steps)
        return context.print_output(render(cluster, change, "would be done", "nothing was changed"))
    if not force:
        forecast.confirm(context, cluster, f"{change.action.capitalize()} of {cluster.scope}?", *steps)
    return _carry_out(context, cluster, change)


def _check_remote_primary(context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> tuple[str, ...] | None:
    """Refuses an unsafe promotion, and returns the steps to show if the promotion is known to lose nothing, else None.

    It loses nothing if the remote primary has stopped and all its WAL is here. The usual warning would then be wrong.
    """
    no_loss_sentence = other_site.remote().check(context, cluster, allow_hazard=allow_hazard)
    if no_loss_sentence is None:
        return None
    return no_loss_sentence, f"{cluster.leader_name} will be promoted."


def _carry_out(context: CommandContext, cluster: Cluster, change: RoleChange) -> ExitCode:
    """Stores the new setting `standby_cluster`, waits until the agents have acted on it, and prints the result."""
    started = context.clock.now()
    action = f"{change.action} of {cluster.scope}"
    remark = settings_operations.change(context, cluster, {"standby_cluster": change.section}, action)
    latest, missing = _await_change(context, cluster, change)
    seconds = f"{context.clock.now() - started:.1f} s"
    if missing is not None:
        detail = f"after {seconds} still missing: {missing}; `pgctl explain` says why, and it may still happen"
        return context.print_output(render(latest, change, "unknown", detail, ExitCode.UNKNOWN))
    if change.is_promotion:  # data that came from a plain server lack the password of the agents' superuser
        other_site.remote().finish(context, latest)
    detail = f"{latest.leader_name} is the {change.leader_title} after {seconds}"
    output = render(latest, change, "done", f"{detail}, {remark}" if remark else detail)
    return outcome.conclude(context, output, latest)


def check_possible(cluster: Cluster, change: RoleChange) -> None:
    """Raises RequestRefused if the cluster already follows another primary, has no leader, or is paused."""
    refusal = f"no {change.action} of {cluster.scope}"
    present_section = cluster.settings.standby_cluster
    if not change.is_promotion and present_section is not None:
        listed = ", ".join(f"{key} {value}" for key, value in present_section._asdict().items() if value)
        raise RequestRefused(
            refusal,
            detail=f"it is a standby cluster already, with {listed}",
            hint="Change its standby_cluster with `pgctl edit-config`.",
        )
    if cluster.leader is None:
        raise RequestRefused(refusal, detail="it has no leader", hint="`pgctl explain` says why.")
    if cluster.settings.pause:
        raise RequestRefused(refusal, detail="it is paused, so no agent would act", hint="Use `pgctl resume` first.")


def describe_steps(cluster: Cluster, change: RoleChange) -> tuple[str, ...]:
    """Returns the steps to show before the confirmation."""
    leader = cluster.leader_name
    if change.section is not None:  # a demotion
        section = ", ".join(f"{key} {value}" for key, value in change.section.items())
        return (
            f"{leader} will be stopped and come back as the standby leader, with {section}. "
            "The cluster then accepts no writes.",
            "Transactions that the remote primary does not have are lost here: servers are rewound where they must be.",
        )
    remote = cluster.settings.standby_cluster
    address = f" ({remote.host}:{remote.port or 5432})" if remote is not None and remote.host else ""
    lines = [
        f"{leader} will be promoted. The remote primary that it follows{address} is not stopped: "
        "make sure that it accepts no more writes."
    ]
    member = cluster.leader_member
    if member is not None and member.replication_state != "streaming":
        lines.append(f"{leader} does not stream now: the latest transactions of the remote primary are missing here.")
    return tuple(lines)


def _await_change(context: CommandContext, cluster: Cluster, change: RoleChange) -> tuple[Cluster, str | None]:
    """Prints the progress until the change is complete. Returns the last reading, and what has not happened in time."""
    phases = partial(describe_phases, cluster, change)
    waiting_for = partial(find_missing, cluster, change)
    cluster_monitor = ClusterMonitor(context, cluster, context.clock.now(), phases, waiting_for)
    stop_timeout = 0 if change.is_promotion else _STOP_TIMEOUT
    # This allows for two leases of the leader and half a minute, and in a demotion also for the primary's shutdown.
    deadline = context.deadline(2 * cluster.settings.ttl + 30 + stop_timeout)
    while True:
        latest = cluster_monitor.read()
        missing = waiting_for(latest)
        if missing is None or context.clock.now() >= deadline:
            return latest, missing
        context.wait_for_change(latest, context.time_left(deadline, _POLL_INTERVAL))


def describe_phases(before: Cluster, change: RoleChange, latest: Cluster) -> tuple[str, ...]:
    """Returns a sentence for each phase that has been reached."""
    leader = latest.leader_member
    if leader is None:
        return ("No member holds the leader lock.",)
    if not change.is_complete(leader):
        return (f"{leader.name} {state_phrase(leader.state)}.",) if leader.state != State.RUNNING else ()
    streaming, _ = monitor.split_standbys(before, latest)
    return (
        f"{leader.name} is the {change.leader_title} now, on timeline {leader.timeline or 'unknown'}.",
        *(f"{name} streams from {leader.name}." for name in streaming),
    )


def find_missing(before: Cluster, change: RoleChange, latest: Cluster) -> str | None:
    """Returns what has not happened yet, or None when the change is complete."""
    leader = latest.leader_member
    if leader is None or not change.is_complete(leader):
        return f"a {change.leader_title}"
    _, not_streaming = monitor.split_standbys(before, latest)
    return ", ".join(f"{name} following {leader.name}" for name in not_streaming) or None


def render(cluster: Cluster, change: RoleChange, result: str, detail: str, code: ExitCode = ExitCode.DONE) -> CommandOutput:
    present_role = "it is not a standby cluster" if change.is_promotion else "it follows that primary already"
    line = formats.describe_change(f"{change.action} of {cluster.scope}", result, detail or present_role)
    value = {
        "cluster": cluster.scope,
        "action": change.action,
        "result": result,
        "leader": cluster.leader_name,
        "detail": detail or None,
    }
    return formats.single_result(line, value, code)
