"""`pgctl proxy`: keep this host's proxies configured, or remove them."""

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.config import privileges
from pgctl.primitives.errors import ConfigError
from pgctl.setup import configuration, host
from pgctl.setup.cli import hosts, proxies, proxy_host
from pgctl.setup.proxy import services, standing, watcher
from pgctl.setup.steps import File


@options.command("proxy", formatted=False)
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
    text = hosts.own_file("run proxies")
    if text is None:
        raise ConfigError("this host belongs to no cluster", hint="`pgctl setup --proxy` makes one with proxies.")
    hosts.use_file_of_agent(context)
    if what == "follow":
        if until_applied:
            proxy_host.follow(context)
        else:
            layout = hosts.LAYOUT
            with privileges.as_root():
                watcher.replace_this_process(layout.owner, (layout.configuration, layout.certificate, layout.ca_certificate))
        return
    name = configuration.scope_and_name(text)[1]
    cluster = context.read_cluster(event_history=False)
    if not yes:
        question = f"Sessions through {name} end, and no other host's proxy reaches its server any more. Continue?"
        prompt.confirm(question, hint="Use --yes to skip the question.")
    context.hint_if_interrupted = f"{hosts.CONTINUE} `pgctl setup --proxy` undoes it."
    host.Worker(hosts.LAYOUT).run([File(standing.removed_file(hosts.LAYOUT), ""), *services.removal(hosts.LAYOUT)])
    proxies.forget(context, cluster, [name])
    proxies.await_others(context, name)
    context.print_message(f"{name} runs no proxies")
