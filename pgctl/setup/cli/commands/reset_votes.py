"""Implements `pgctl reset-votes`, which rebuilds etcd from this host after a permanent loss of quorum.

The command checks that the quorum is really lost, copies etcd's data, restarts etcd with this host as its only member, and
waits for a primary. `own_endpoint` is the client address of this host's etcd.
"""

from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.switchover import switchover
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.failover import failover_outcome
from pgctl.model.failover.election import Blocker
from pgctl.model.overview.announcement import Announcement
from pgctl.model.reports.etcd_status import EtcdStatus, describe_tolerance
from pgctl.model.stored import membership
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import (
    ConfigError,
    OutcomeUnknown,
    PgctlError,
    RequestRefused,
    StoreUnreachable,
    TimeIsUp,
)
from pgctl.primitives.units import Seconds
from pgctl.setup.cli import hosts, outcome
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.planning import plan
from pgctl.setup.system import host
from pgctl.setup.system.steps import Call, Step

_PRIMARY_WITHIN = 180.0
_FAILOVER_INTERVAL = Seconds(1.0)
_LOSS_WARNING = """\
{name} will be the only etcd member. This gives up:
  - the etcd members {lost}
  - what {name} has not received from them: the last requests and settings and, unless it was the primary or a
    synchronous standby, the last commits, also acknowledged ones
  - the old etcd cluster: keep those hosts off until this is done. Then switch them on one after the other, and on each run
    what `pgctl token new` prints here before the next. Several that ran again before they have joined could form a
    second cluster, which accepts writes too (split brain). In failsafe mode they may not even need etcd for that."""
_COPY = "the stop of etcd and the copy of its data"
_RESET = "the rebuild of etcd"


@options.command("reset-votes")
@hosts.yes
@hosts.dry_run
def reset_votes(context: CommandContext, yes: bool, dry_run: bool) -> None:
    """Rebuild etcd from this host after a permanent loss of quorum.

    The new etcd keeps the data that this host's etcd has: the cluster's settings, members and history. Choose the host
    whose server has the newest data. Afterwards the other hosts must join again.

    The command ends when etcd answers and commits work. On a witness it waits only for etcd.
    """
    hosts.act_as_owner()
    layout = hosts.LAYOUT
    config_text = _read_config_of_etcd_member()
    _, name = configuration.scope_and_name(config_text)
    own_endpoint = configuration.own_store_host(host.text_of(layout.etcd) or "")
    etcd_section = configuration.section(config_text, "etcd3")
    own_etcd_section = {**etcd_section, "hosts": [own_endpoint]}
    if _is_only_voter(context, own_etcd_section, name):
        context.print_message(f"{name} is the only member of etcd already, and that has a quorum.")
        return
    propose = partial(_propose, context, config_text, own_endpoint)
    wait_step = hosts.etcd_wait_step(context, own_etcd_section)
    backup_path = f"{layout.etcd_data}/member.before-reset-{context.local_time():%Y%m%dT%H%M%S}"
    backup_steps = plan.back_up_etcd_data(layout, backup_path)
    if dry_run:
        context.print_message(*propose().announcement.lines)
        _print_dry_run(context, backup_steps, own_endpoint, wait_step)
        return
    hosts.require_root()
    consent.obtain_aloud(context, propose, force=yes)
    with context.outbox.carrying_out(_COPY):
        _back_up_etcd(context, backup_steps)
    context.print_message(f"etcd's data as they were are kept in {backup_path}.")
    etcd_text = host.text_of(layout.etcd) or ""
    try:
        with context.outbox.carrying_out(_RESET):
            hosts.run_steps(context, plan.reset_votes(config_text, etcd_text, own_endpoint, layout, wait_step))
    except BaseException:
        # Otherwise etcd would drop the other members at each later start. So this is undone even after --timeout.
        host.Worker(layout).run([plan.ordinary_etcd_file(etcd_text, layout)])
        raise
    context.print_message(f"etcd: {describe_tolerance((EtcdStatus(name, own_endpoint),))}")
    if configuration.section(config_text, "postgresql"):  # a witness has no server
        _confirm_cluster_serves(context, name)


def _propose(context: CommandContext, config_text: str, own_endpoint: str) -> Proposal[None]:
    """Announces what the rebuild gives up. Raises RequestRefused if etcd has a quorum, as when a host has returned."""
    hosts.require_unchanged(config_text)
    _, name = configuration.scope_and_name(config_text)
    etcd_section = configuration.section(config_text, "etcd3")
    lost_names = _read_other_etcd_names(context, {**etcd_section, "hosts": [own_endpoint]}, name)
    if not lost_names:  # name them by their addresses instead
        lost_names = [address for address in etcd_section["hosts"] if address != own_endpoint]
    _require_quorum_lost(context, etcd_section)  # this comes last, so that it is the freshest reading
    lost_members = ", ".join(lost_names) or "all others"
    announcement = Announcement(
        "rebuild of etcd",
        loss=_LOSS_WARNING.format(name=name, lost=lost_members),
        question=f"Permanently lost, and off: {lost_members}. Continue?",
        changes=(_COPY, _RESET),
        if_unfinished="If `pgctl list` gets no answer, run the same command again. If it shows no leader: pgctl failover.",
    )
    return Proposal(announcement, None)


def _read_config_of_etcd_member() -> str:
    """Returns the text of this host's configuration. Raises ConfigError unless the host has its own etcd, with data."""
    layout = hosts.LAYOUT
    config_text = hosts.read_config_text("make a new one")
    if (
        config_text is None
        or not configuration.has_own_etcd(config_text, layout)
        or host.is_empty(f"{layout.etcd_data}/member")
    ):
        raise ConfigError(
            "this host is not an etcd member",
            hint="Run this on a host where `pgctl setup` or `pgctl join` has started etcd.",
        )
    return config_text


def _print_dry_run(context: CommandContext, backup_steps: Sequence[Step], own_endpoint: str, wait_step: Call) -> None:
    """Prints the steps, with placeholders for the contents of the agent's and etcd's configuration files."""
    context.print_message("")
    agent_placeholder = "# (as it is, but with this)\netcd3:\n  hosts: []\n"
    etcd_placeholder = "(as it is)\n"
    reset_steps = plan.reset_votes(agent_placeholder, etcd_placeholder, own_endpoint, hosts.LAYOUT, wait_step)
    hosts.print_steps(context, (*backup_steps, *reset_steps))


def _confirm_cluster_serves(context: CommandContext, name: str) -> None:
    """Waits until the cluster has a primary and commits work. `name` is this host's member."""
    hosts.use_file_of_agent(context)
    leader = _await_primary(context, name)
    context.print_message(f"{leader} is the leader. `pgctl token new` prints the line by which another host joins.")
    outcome.confirm(context, context.read_cluster(event_history=False))


def _back_up_etcd(context: CommandContext, steps: Sequence[Step]) -> None:
    """Runs the steps that stop etcd and copy its data. Raises PgctlError."""
    layout = hosts.LAYOUT
    try:
        hosts.run_steps(context, steps)
    except (TimeIsUp, OutcomeUnknown):
        raise
    except PgctlError as error:
        hint = f"They are unchanged, and etcd is stopped. Make room in {layout.etcd_data}, and run the same command again."
        raise PgctlError("etcd's data could not be copied", detail=str(error), hint=hint) from error


def _await_primary(context: CommandContext, name: str) -> str:
    """Returns the member that runs as the primary. Requests a failover to `name` if no election would choose it.

    The DCS still has the keys of the lost hosts, so only the answer of an agent counts. Raises PgctlError.
    """
    runner = Runner(context, hosts.read_new_cluster(context))
    deadline = context.deadline(_PRIMARY_WITHIN)

    def condition(seen: Observation) -> Wait | TimeUp | str | Blocker:
        """Returns the name of the primary, or the blocker that only a requested failover overcomes."""
        cluster = seen.keys
        if seen.store_error is not None:
            reason = f"the DCS does not answer ({seen.store_error})"
        elif cluster.leader_name is not None:  # while a lost leader's lock lasts, there is no election yet
            if seen.answer(cluster.leader_name).reachable and membership.is_leading(cluster.leader_member):
                return cluster.leader_name
            reason = f"{cluster.leader_name} has the leader lock, and does not serve"
        else:
            blocker = failover_outcome.if_leader_fails(cluster, seen.reading.answer_by_name).blockers.get(name)
            if blocker and blocker.lacks_wal and seen.now < deadline:
                return blocker
            reason = f"{name} {blocker.text}" if blocker else "no member has the leader lock"
        return seen.wait("primary", reason, _PRIMARY_WITHIN)

    while isinstance(result := runner.wait(condition), Blocker):
        context.print_progress(
            name, f"is promoted by a failover, and the commits that it lacks are lost ({name} {result.text})"
        )
        request = FailoverRequest(leader=None, candidate=name)
        with suppress(StoreUnreachable):  # etcd has only just started
            switchover.run(context, runner.seen.keys, request, runner.seen.reading.answer_by_name, "failover")
        context.clock.sleep(_FAILOVER_INTERVAL)
    if isinstance(result, TimeUp):
        hosts.outlet(context).require_time(result.reason)
        hint = f"`pgctl explain` says why. `pgctl failover --candidate {name}` promotes this member."
        raise PgctlError("etcd works again, but the cluster has no primary", detail=result.reason, hint=hint)
    return result


def _require_quorum_lost(context: CommandContext, etcd_section: configuration.Section) -> None:
    """Raises RequestRefused if etcd answers, because it then has a quorum."""
    outlet = hosts.outlet(context)
    with closing(EtcdMembers(etcd_section, context.clock, outlet)) as etcd, suppress(StoreUnreachable, OutcomeUnknown):
        etcd.keys()  # a read that needs a quorum
        raise RequestRefused(
            "etcd has a quorum: it answers",
            hint="`pgctl forget NAME` removes a lost host from etcd, and `pgctl list` shows what else may fail.",
        )
    outlet.require_time("it is not known whether etcd has a quorum")


def _is_only_voter(context: CommandContext, etcd_section: configuration.Section, name: str) -> bool:
    """Returns whether this host's etcd answers and has no other member, as after an earlier run."""
    with (
        closing(EtcdMembers(etcd_section, context.clock, hosts.outlet(context))) as etcd,
        suppress(StoreUnreachable, OutcomeUnknown),
    ):
        if [member.name for member in etcd.list()] == [name]:
            etcd.keys()  # a read that needs a quorum
            return True
    return False


def _read_other_etcd_names(context: CommandContext, etcd_section: configuration.Section, name: str) -> list[str]:
    """Returns the other members of this host's etcd. Without a quorum etcd lists them only until it is restarted."""
    with (
        closing(EtcdMembers(etcd_section, context.clock, hosts.outlet(context))) as etcd,
        suppress(StoreUnreachable, OutcomeUnknown),
    ):
        return sorted(member.name for member in etcd.list() if member.name != name)
    return []
