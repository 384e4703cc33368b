"""`pgctl reset-votes`: rebuild etcd from this host after a permanent loss of quorum."""

from contextlib import closing, suppress

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.setup import hosts
from pgctl.model.values.etcd_status import EtcdStatus, verdict
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, RequestRefused, StoreUnreachable
from pgctl.setup import configuration, host, plan
from pgctl.setup.etcd_members import EtcdMembers

_GIVES_UP = """\
{name} will be the only etcd member. This gives up:
  - the etcd members {lost}
  - what {name} has not received from them: the last requests and settings and, unless replication is synchronous,
    the last rows
  - the old etcd cluster: keep those hosts off until this is done. Then switch them on one after the other, and on each run
    what `pgctl token new` prints here before the next. Several that ran again and could not reach {name} could form a
    second cluster, which accepts writes too (split brain).
"""


@options.command("reset-votes", formatted=False)
@hosts.yes
@hosts.dry_run
def reset_votes(context: CommandContext, yes: bool, dry_run: bool) -> None:
    """Rebuild etcd from this host after a permanent loss of quorum.

    The DCS keeps what this host has of it: the cluster's settings, members and history. Choose the host whose server has
    the newest data. The other hosts join again.
    """
    hosts.act_as_owner()
    layout = hosts.LAYOUT
    text = hosts.own_file("make a new one")
    if text is None or not configuration.has_own_etcd(text, layout) or host.empty(f"{layout.etcd_data}/member"):
        raise ConfigError(
            "this host is not an etcd member",
            hint="Run this on a host where `pgctl setup` or `pgctl join` has started etcd.",
        )
    name, own = configuration.names(text)[1], configuration.own_store_host(host.text_of(layout.etcd) or "")
    section = configuration.section(text, "etcd3")
    _check_lost(context, section)
    known = _others(context, {**section, "hosts": [own]}, name)
    lost = ", ".join(known or [each for each in section["hosts"] if each != own]) or "all others"
    context.print_text(_GIVES_UP.format(name=name, lost=lost))
    if dry_run:
        context.print_text("\n")
        shown = f"(as it is, but with {own} alone in etcd3.hosts)"
        hosts.print_steps(context, plan.reset_votes(shown, "(as it is)\n", own, layout))
        return
    plan.check(hosts.read_host(context))
    if not yes:
        prompt.confirm(f"Permanently lost, and off: {lost}. Continue?", hint="Use --yes to skip the question.")
    host.Worker(layout).run(plan.reset_votes(text, host.text_of(layout.etcd) or "", own, layout))
    context.print_message(f"etcd: {verdict((EtcdStatus(name, own),))}")
    if configuration.section(text, "postgresql"):
        hosts.use_file_of_agent(context)
        hosts.wait_until_up(context, name)
        context.print_message(f"{name} is the leader. `pgctl token new` prints the line by which another host joins.")


def _check_lost(context: CommandContext, section: configuration.Section) -> None:
    """Raises RequestRefused if etcd answers, because it then has a quorum."""
    with closing(EtcdMembers(section, context.clock)) as members, suppress(StoreUnreachable, OutcomeUnknown):
        members.keys()
        raise RequestRefused(
            "etcd has a quorum: it answers",
            hint="`pgctl forget NAME` removes a lost host from etcd, and `pgctl list` shows what else may fail.",
        )


def _others(context: CommandContext, section: configuration.Section, name: str) -> list[str]:
    """Returns the other members of this host's etcd. Without a quorum etcd lists them only until it is restarted."""
    with closing(EtcdMembers(section, context.clock)) as members, suppress(StoreUnreachable, OutcomeUnknown):
        return sorted(member.name for member in members.list() if member.name != name)
    return []
