"""The options, the wait for the server, and the join command that `setup`, `join` and `token` share."""

import ipaddress
import secrets
import sys
from collections.abc import Sequence
from contextlib import suppress

import click

from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import member_operations
from pgctl.cli.output import messages
from pgctl.config import load, privileges
from pgctl.config.layout import Layout
from pgctl.model.members.member import State
from pgctl.model.overview import expectations
from pgctl.model.overview.expectations import Expected
from pgctl.model.stored import membership
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError, Failure, PgctlError, StoreUnreachable, UsageError
from pgctl.primitives.escapes import escape_lines
from pgctl.primitives.units import Seconds, show_count
from pgctl.setup import admission, ca, configuration, etcd_members, host, obstacles
from pgctl.setup.facts import Host, Obstacle
from pgctl.setup.steps import Call, Step, show

LAYOUT = Layout()
CONTINUE = "Run the same command again: it continues where this one stopped."
CONTINUE_OR_LEAVE = f"{CONTINUE} An agent that has started keeps working meanwhile. `pgctl leave` undoes it."
_UP_WITHIN = 120.0
"""Seconds without progress."""
_POLL_INTERVAL = Seconds(1.0)

name = click.option("--name", metavar="NAME", help="Name of this member.  [default: the host's]")
address = click.option("--address", metavar="ADDRESS", help="Where the other hosts reach this one.")
site = click.option("--site", metavar="NAME", help="The rack, room or availability zone that this host is in.")
etcd = click.option(
    "--etcd",
    type=click.Path(exists=True, dir_okay=False, executable=True, resolve_path=True),
    metavar="PATH",
    help="Run this etcd.  [default: that of the distribution]",
)
ignore = click.option(
    "--ignore",
    "ignored",
    multiple=True,
    type=click.Choice(obstacles.IGNORABLE),
    help="Continue despite this obstacle. May be repeated.",
)
yes = click.option("-y", "--yes", is_flag=True, help="Ask nothing.")
dry_run = click.option("--dry-run", is_flag=True, help="Change nothing: print each file and command.")


def act_as_owner(*, keep_root: bool = True) -> None:
    """Has root become the owner of this host's files. With `keep_root` the steps that need root can still run."""
    privileges.act_as(LAYOUT.owner, LAYOUT.directory, keep_root=keep_root)


def require_root() -> None:
    """Raises ConfigError for another user."""
    if privileges.invoking_uid() != 0:
        raise ConfigError("only root can set a host up", hint="Run it by sudo.")


def refuse(found: Sequence[Obstacle], unchanged: str = "nothing was changed") -> None:
    """If there are obstacles, prints each with its fix, and raises ConfigError or UsageError."""
    for number, obstacle in enumerate(found, 1):
        messages.write_lines(sys.stderr, f"{number}. {obstacle.problem}")
        if obstacle.command:
            messages.write(sys.stderr, f"       {escape_lines(obstacle.command)}\n")  # in one piece, to be copied
        if obstacle.advice:
            messages.write_lines(sys.stderr, f"   {obstacle.advice}")
    if found:
        kind = UsageError if any(obstacle.is_usage for obstacle in found) else ConfigError
        raise kind(
            f"this host has {show_count(len(found), 'obstacle')}, so {unchanged}",
            hint=f"Remove {'it' if len(found) == 1 else 'them'} as root, and run the same command again.",
        )


def end_dry_run(context: CommandContext, found: Sequence[Obstacle]) -> None:
    """Fails as the real run would. What another user than root finds says little about that."""
    if privileges.invoking_uid() != 0:
        context.warn("this host was not checked for obstacles, which only root can do")
        found = [obstacle for obstacle in found if obstacle.is_usage]
    refuse(found)


def member_name(given: str | None, here: Host) -> str:
    """Returns the given name, else the host's. Raises UsageError if it is not valid."""
    chosen = given or here.name
    if (why := ca.name_error(chosen)) is not None:
        raise UsageError(why, hint="Name this member with --name.")
    return chosen


def own_address(given: str, here: Host) -> str:
    """Returns the address in its usual spelling. Raises UsageError if this host does not have it."""
    with suppress(ValueError):
        if (usual := str(ipaddress.ip_address(given))) in here.addresses:
            return usual
    has = f"it has {', '.join(here.addresses)}" if here.addresses else "it has only loopback addresses"
    raise UsageError(f'this host does not have the address "{given}": {has}', hint="Name one of these with --address.")


def own_file(purpose: str) -> str | None:
    """Returns the configuration that an earlier run wrote, if any. Raises ConfigError if the file has another origin."""
    text = host.text_of(LAYOUT.configuration)
    for path, (unit, _) in load.patroni_units().items() if text is None else ():
        if unit.runs_agent:
            raise ConfigError(
                f"this host is a member that `pgctl setup` has not made: {unit.name} runs the agent with {path}",
                hint=f"To take it out of its cluster, run `systemctl disable --now {unit.name}`, remove that unit's "
                "drop-in, and run `pgctl forget` for the member.",
            )
    if text is not None and not (
        configuration.has_own_etcd(text, LAYOUT) or configuration.section(text, "ctl").get("cacert") == LAYOUT.ca_certificate
    ):
        raise ConfigError(
            f"this host has a configuration already: {LAYOUT.configuration}",
            hint=f"`pgctl list` shows its cluster. To {purpose}, move that file away first.",
        )
    return text


def print_steps(context: CommandContext, steps: Sequence[Step]) -> None:
    """Prints the steps of a dry run."""
    context.print_text("\n".join(map(show, steps)))


def use_file_of_agent(context: CommandContext) -> None:
    """Makes the command use this host's agent configuration, whichever file or DCS the options and variables name."""
    context.options = context.options._replace(config_file=LAYOUT.configuration, dcs_url=None, is_for_this_host=True)


def etcd_answers(context: CommandContext, options: configuration.Section) -> Call:
    """Returns the step that waits for an etcd that was just started, which systemd does not."""
    return Call("wait until etcd answers", lambda: etcd_members.await_quorum(options, context.clock))


def wait_until_up(context: CommandContext, name: str, *, must_stream: bool = False) -> None:
    """Waits until the member's server is the primary, or streams from it. Raises PgctlError.

    A clone or a replay may take any time while it advances. A clone that fails and begins again shows nothing new.
    A delayed standby counts as up before it streams, because it first replays the WAL of its clone, which takes its delay.
    With `must_stream` it is not enough to be the leader, which in a standby cluster may receive nothing.
    """
    deadline = context.clock.now() + _UP_WITHIN
    seen = ""
    reached = set[object]()
    failure = ""
    saw_bootstrap = False  # an earlier attempt may have failed for a reason that is gone
    while context.clock.now() < deadline:
        cluster = None
        with suppress(StoreUnreachable, NoSuchCluster):  # the DCS and the agent may still be starting
            cluster = context.read_cluster(event_history=False)
        member = cluster.member(name) if cluster else None
        if cluster is None or member is None:
            context.clock.sleep(_POLL_INTERVAL)
            continue
        seen = member.state or ""
        context.print_progress("PostgreSQL", seen)
        is_leader = seen == State.RUNNING and cluster.leader_name == name and not must_stream
        is_delayed = expectations.of_member(cluster, member) is Expected.DELAYED
        is_up = is_leader or membership.is_streaming(member) or is_delayed
        # The first member of a standby cluster streams before its agent has stored the cluster's settings.
        if is_up and cluster.config is not None:
            return
        (explanation,) = member_operations.explain(context, member)
        is_bootstrap = explanation.job is not None and explanation.job.name == "bootstrap"
        if explanation.failed_job:
            error = Failure.parse(explanation.failed_job.progress)
            failure = str(error)
            if saw_bootstrap and is_bootstrap:
                hint = f"{error.hint} The agent keeps trying. To start over with other options, run `pgctl leave`.".strip()
                raise PgctlError("the server could not be created", detail=failure, hint=hint)
        else:
            saw_bootstrap |= is_bootstrap
        job = member_operations.describe_job(explanation)
        context.print_status(job or "")
        if (progress := (job, member.replay_lsn or member.xlog_location)) not in reached:
            reached.add(progress)
            deadline = context.clock.now() + _UP_WITHIN
        context.wait_for_change(cluster, _POLL_INTERVAL)
    problem = "does not stream" if seen == State.RUNNING else "is not up"
    raise PgctlError(
        f"PostgreSQL {problem} after {_UP_WITHIN:.0f} s without progress",
        detail=failure or seen or "its agent has not reported to the DCS",
        hint="`journalctl -u pgctl-agent` and `pgctl explain` say why. If there is a firewall, open the server's port "
        "between the hosts. The agent keeps trying.",
    )


def new_token(context: CommandContext) -> str:
    """Creates a token, and returns the command by which another host joins. Raises ConfigError if hosts cannot join so."""
    own = context.configuration()
    privileges.act_for(LAYOUT.ca_key, LAYOUT.configuration)
    certificate = host.text_of(own.ctl.cacert) if own.ctl.cacert else None
    if certificate is None or host.text_of(LAYOUT.ca_key) is None:
        if configuration.has_own_etcd(host.text_of(LAYOUT.configuration) or "", LAYOUT):
            raise ConfigError("a witness cannot create tokens", hint="Run this on a host that has a server.")
        raise ConfigError(
            "hosts cannot join this cluster by a token",
            hint="Only a cluster from `pgctl setup` has tokens. For others see docs/how-to/own-dcs.md.",
        )
    store = context.store(context.scope(None))
    token = admission.new_token(store, certificate, secrets.token_hex(16), context.clock.wall())
    place = addresses.host_port(own.api_url)
    assert place is not None, "an agent's file names its address"
    return f"pgctl join {place[0]} {token}"
