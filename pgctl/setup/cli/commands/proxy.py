"""Implements `pgctl proxy`, which keeps this host's proxies configured, or removes them."""

from functools import partial

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.config import privileges
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError
from pgctl.setup.cli import hosts, proxies, proxy_host
from pgctl.setup.files import configuration
from pgctl.setup.proxy import services, standing, watcher
from pgctl.setup.system.steps import File


@options.command("proxy")
@click.argument("what", type=click.Choice(["follow", "remove"]))
@click.option(watcher.UNTIL_APPLIED, is_flag=True, hidden=True)
@hosts.yes
def proxy(context: CommandContext, what: str, until_applied: bool, yes: bool) -> None:
    """Remove this host's proxies, or keep them configured.

    `pgctl setup --proxy` gives all hosts proxies, and `pgctl setup --no-proxy` takes that back. `remove` makes this host
    an exception, until `pgctl setup --proxy` is run on it. `follow` is what pgctl-proxy.service runs: it writes their files
    again whenever hosts, pg_hba or the certificate change.

    `remove` ends when this host's proxies have stopped, and those of the other hosts have dropped it.
    """
    if privileges.invoking_uid() != 0:
        raise ConfigError("only root can change the proxies", hint="Run it by sudo.")
    hosts.act_as_owner()
    config_text = hosts.read_config_text("run proxies")
    if config_text is None:
        raise ConfigError("this host belongs to no cluster", hint="`pgctl setup --proxy` makes one with proxies.")
    hosts.use_file_of_agent(context)
    if what == "follow":
        _follow(context, until_applied=until_applied)
    else:
        _remove(context, config_text, yes=yes)


def _follow(context: CommandContext, *, until_applied: bool) -> None:
    """Turns this process into the watcher, or with `until_applied` applies the current settings to the proxies.

    The watcher is the small permanent process of pgctl-proxy.service. Whenever the settings or the watched files change, it
    runs this command again as a child, with the hidden option `until_applied`.
    """
    if until_applied:
        with context.outbox.carrying_out("the update of the proxies"):  # it repeats a write whose answer was lost
            proxy_host.follow(context)
        return
    layout = hosts.LAYOUT
    with privileges.as_root():
        watcher.replace_this_process(layout.owner, (layout.configuration, layout.certificate, layout.ca_certificate))


def _remove(context: CommandContext, config_text: str, *, yes: bool) -> None:
    """Removes this host's proxies, and waits until the proxies of the other hosts have dropped this host."""
    name = configuration.scope_and_name(config_text)[1]
    cluster = consent.obtain(context, partial(_propose_removal, context, name), force=yes, ask=consent.ask_with_steps)
    with context.outbox.carrying_out(f"the removal of the proxies of {name}"):
        # The empty marker file keeps the proxies from coming back while the other hosts have them.
        hosts.run_steps(context, [File(standing.removed_file(hosts.LAYOUT), ""), *services.removal(hosts.LAYOUT)])
        proxies.forget_hosts(context, cluster, [name])
    proxies.await_others(context, name)
    context.print_message(f"{name} runs no proxies")


def _propose_removal(context: CommandContext, name: str) -> Proposal[Cluster]:
    cluster = context.read_cluster(event_history=False)
    proxy = cluster.settings.proxy
    cuts_off_primary = cluster.leader_name == name and proxy is not None and name in proxy.hosts
    announcement = Announcement(
        "removal of the proxies",
        question=f"Sessions through {name} end, and no other host's proxy reaches its server any more. Continue?",
        warnings=(f"{name} is the leader, so no proxy will lead to the primary",) if cuts_off_primary else (),
        costs=(Cost("that no proxy leads to the primary"),) if cuts_off_primary else (),
        if_unfinished=f"{hosts.CONTINUE} `pgctl setup --proxy` undoes it.",
    )
    return Proposal(announcement, cluster)
