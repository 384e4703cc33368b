"""`pgctl demote-cluster` and `pgctl promote-cluster`: a whole cluster follows a remote primary, or no longer does.

Both commands change the setting `standby_cluster`, and wait for the agents. A cluster that is one of a *pair*, which pgctl
has linked across two sites, is left to that feature (`other_site`).
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

import click

from pgctl.cli import options, other_site
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.other_site import RemoteCheck
from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, long_transactions, member_operations, outcome
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import Observation, TimeUp
from pgctl.cli.procedures.runner import Runner
from pgctl.model.members.member import Member, Role, State, state_phrase
from pgctl.model.overview import acting_leader, strays, switchover_phases
from pgctl.model.overview.announcement import Announcement, Cost, leader_premise
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused, UsageError
from pgctl.verdict import stop_costs

_STOP_TIMEOUT = 300.0
"""Seconds that a primary may take to shut down."""
_SKIPPED_CHECK = RemoteCheck(warnings=("the remote primary is neither checked nor stopped: it must accept no more writes",))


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

    def title(self, scope: str) -> str:
        return f"the {self.action} of {scope}"

    def is_complete(self, leader: Member) -> bool:
        return leader.role == self.leader_role and leader.state == State.RUNNING


class _Plan(NamedTuple):
    """The last reading of the cluster, and of its remote primary."""

    cluster: Cluster
    is_needed: bool
    remote: RemoteCheck = RemoteCheck()


@options.command("demote-cluster")
@options.cluster
@click.option(
    "--host", metavar="HOST", help="The remote primary; of several hosts, separated by commas, the primary is used."
)
@click.option("--port", type=click.IntRange(1, 65535), metavar="PORT", help="Its port.  [default: 5432]")
@click.option("--primary-slot-name", metavar="SLOT", help="A physical replication slot that exists there.")
@click.option("--restore-command", metavar="COMMAND", help="How to fetch its WAL from an archive.")
@options.force
def demote_cluster(context: CommandContext, cluster: str | None, force: bool, **remote: Any) -> CommandOutput:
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
@options.force_with("Do not ask, and skip the checks for split brain, missing WAL and hazards.")
def promote_cluster(
    context: CommandContext, cluster: str | None, allow_hazard: bool, dry_run: bool, force: bool
) -> CommandOutput:
    """Make a standby cluster accept writes.

    In a pair of clusters this is the emergency promotion: it says what will be lost, and stops the other cluster if that
    answers. It refuses while a primary accepts writes that no agent would stop. Without a pair it also refuses if WAL is
    missing here, or if the leader here has a hazard. It ends when commits work and the standbys stream.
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
) -> CommandOutput:
    """Checks that the change is possible and needed, asks for confirmation, and carries it out. Raises PgctlError."""
    cluster = context.read_cluster(name)
    if cluster.settings.pair is not None and change.is_promotion:
        return other_site.roles().promote(context, cluster, allow_hazard=allow_hazard, dry_run=dry_run, force=force)
    propose = partial(_propose, context, cluster.scope, change, force=force, allow_hazard=allow_hazard)
    if dry_run:
        announcement, plan = propose()
        context.print_message(*announcement.lines)
        context.warn(*announcement.warnings)
    else:
        plan = consent.obtain(context, propose, force=force)
    if not plan.is_needed:
        # An earlier promotion may have been interrupted before its last step, which sets the superuser's password.
        if change.is_promotion and not dry_run:
            other_site.remote().finish(context, plan.cluster)
        return render(plan.cluster, change, "already so", "")
    if dry_run:
        return render(plan.cluster, change, "would be done", "nothing was changed")
    return _carry_out(context, plan, change)


def _propose(context: CommandContext, scope: str, change: RoleChange, *, force: bool, allow_hazard: bool) -> Proposal[_Plan]:
    """Reads the cluster, and for a promotion its remote primary too. Raises RequestRefused."""
    cluster = context.read_cluster(scope)
    if (pair := cluster.settings.pair) is not None:
        hint = f"Use `pgctl switchover --to-cluster {scope if change.is_promotion else pair.partner}`."
        raise RequestRefused(f"no {change.action} of {scope}", detail=f"it is paired with {pair.partner}", hint=hint)
    premises = leader_premise(cluster) | {"the remote primary": _remote_address(cluster)}
    new_settings, _ = settings_document.read({"standby_cluster": change.section})
    if new_settings.standby_cluster == cluster.settings.standby_cluster:
        return Proposal(Announcement(change.action, premises=premises), _Plan(cluster, is_needed=False))
    check_possible(cluster, change)
    remote = RemoteCheck()
    if change.is_promotion and not context.is_patronictl:
        remote = _SKIPPED_CHECK if force else other_site.remote().check(context, cluster, allow_hazard=allow_hazard)
    costs = [Cost(f"that {warning}") for warning in remote.warnings]
    if change.is_promotion and not remote.has_all_wal:
        costs.append(Cost("that the remote primary may still run"))
    announcement = Announcement(
        change.action,
        describe_steps(cluster, change, remote),
        question=f"{change.action.capitalize()} of {scope}?",
        warnings=remote.warnings,
        premises=premises,
        costs=tuple(costs),
        changes=(change.title(scope),),
        cluster=cluster,
    )
    if not change.is_promotion and cluster.leader_member is not None:  # a demotion restarts the leader's server
        stopped = member_operations.ask_status(context, (cluster.leader_member,))
        announcement = stop_costs.with_warnings(announcement, strays.stop_warnings(cluster, stopped))
        announcement = long_transactions.add(
            context, announcement, [cluster.leader_member], {each.name: each for each in stopped}
        )
    return Proposal(announcement, _Plan(cluster, is_needed=True, remote=remote))


def _carry_out(context: CommandContext, plan: _Plan, change: RoleChange) -> CommandOutput:
    """Stores the new setting `standby_cluster`, and waits until the agents have acted on it."""
    cluster = plan.cluster
    started = context.clock.now()
    advice = "`pgctl status` shows how far it is."
    with context.outbox.requesting(Change(change.title(cluster.scope), Outcome.UNDER_WAY, advice)):
        is_stored = plan.remote.can_be_repeated and other_site.remote().promote(context, cluster, plan.remote)
        remark = "" if is_stored else settings_operations.store(context, cluster, {"standby_cluster": change.section})
        # This allows for two leases of the leader and half a minute, and in a demotion also for the primary's shutdown.
        patience = 2 * cluster.settings.ttl + 30 + (0 if change.is_promotion else _STOP_TIMEOUT)
        runner = Runner(context, cluster)
        latest = runner.wait_until(
            partial(find_missing, cluster, change), patience, partial(describe_phases, cluster, change)
        )
        seconds = f"{context.clock.now() - started:.1f} s"
        if isinstance(latest, TimeUp):
            detail = f"after {seconds} {latest.reason}; `pgctl explain` says why, and it may still happen"
            context.outbox.conclude(Outcome.UNKNOWN)
            return render(runner.seen.keys, change, "unknown", detail)
        context.outbox.observe(Outcome.DONE)
    if change.is_promotion:  # data that came from a plain server lack the password of the agents' superuser
        other_site.remote().finish(context, latest)
    detail = f"{latest.leader_name} is the {change.leader_title} after {seconds}"
    outcome.confirm(context, latest)
    return render(latest, change, "done", f"{detail}, {remark}" if remark else detail)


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
    acting_leader.require_dcs(cluster)
    if cluster.leader is None:
        raise RequestRefused(refusal, detail="it has no leader", hint="`pgctl explain` says why.")
    if cluster.settings.pause:
        raise RequestRefused(refusal, detail="it is paused, so no agent would act", hint="Use `pgctl resume` first.")


def _remote_address(cluster: Cluster) -> str:
    """Returns the host and port of the remote primary, or "" if the settings name no host."""
    remote = cluster.settings.standby_cluster
    return f"{remote.host}:{remote.port or 5432}" if remote is not None and remote.host else ""


def describe_steps(cluster: Cluster, change: RoleChange, remote: RemoteCheck) -> tuple[str, ...]:
    """Returns the steps to show before the confirmation."""
    leader = cluster.leader_name
    if change.section is not None:  # a demotion
        section = ", ".join(f"{key} {value}" for key, value in change.section.items())
        return (
            f"{leader} will be stopped and come back as the standby leader, with {section}. "
            "The cluster then accepts no writes.",
            "Transactions that the remote primary does not have are lost here: servers are rewound where they must be.",
        )
    if remote.has_all_wal:
        return (
            f"The remote primary has stopped, and {leader} has replayed all its WAL, up to the shutdown checkpoint.",
            f"{leader} will be promoted.",
        )
    address = f" ({_remote_address(cluster)})" if _remote_address(cluster) else ""
    lines = [
        f"{leader} will be promoted. The remote primary that it follows{address} is not stopped: "
        "make sure that it accepts no more writes."
    ]
    member = cluster.leader_member
    if member is not None and member.replication_state != "streaming":
        lines.append(f"{leader} does not stream now: the latest transactions of the remote primary are missing here.")
    return tuple(lines)


def describe_phases(before: Cluster, change: RoleChange, seen: Observation) -> dict[str, str]:
    """Returns a sentence for each phase that has been reached. The sentence also names the phase."""
    leader = seen.keys.leader_member
    if leader is None:
        sentences = ["No member holds the leader lock."]
    elif change.is_complete(leader):
        streaming, _ = switchover_phases.split_standbys(before, seen.keys)
        sentences = [
            f"{leader.name} is the {change.leader_title} now, on timeline {leader.timeline or 'unknown'}.",
            *(f"{name} streams from {leader.name}." for name in streaming),
        ]
    else:
        sentences = [] if leader.state == State.RUNNING else [f"{leader.name} {state_phrase(leader.state)}."]
    return {sentence: sentence for sentence in sentences}


def find_missing(before: Cluster, change: RoleChange, latest: Cluster) -> str | None:
    """Returns a clause on what has not happened yet, or None when the change is complete."""
    leader = latest.leader_member
    if leader is None or not change.is_complete(leader):
        return f"there is no {change.leader_title}"
    _, not_streaming = switchover_phases.split_standbys(before, latest)
    return ", ".join(f"{name} does not follow {leader.name}" for name in not_streaming) or None


def render(cluster: Cluster, change: RoleChange, result: str, detail: str) -> CommandOutput:
    present_role = "it is not a standby cluster" if change.is_promotion else "it follows that primary already"
    line = formats.describe_change(f"{change.action} of {cluster.scope}", result, detail or present_role)
    value = {
        "cluster": cluster.scope,
        "action": change.action,
        "result": result,
        "leader": cluster.leader_name,
        "detail": detail or None,
    }
    return formats.single_result(line, value, is_warning=result == "unknown")
