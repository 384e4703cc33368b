"""Holds what `setup`, `join`, `leave` and related commands share: options, checks, and the wait for the server.

An obstacle is something about this host that must be fixed before the command changes anything.
"""

import ipaddress
import secrets
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar

import click

from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.output import messages
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.config import load, privileges
from pgctl.config.layout import Layout
from pgctl.model.members.member import Member, State
from pgctl.model.overview import expectations
from pgctl.model.overview.expectations import Expected
from pgctl.model.reports.explanation import Explanation
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError, Failure, PgctlError, RequestRefused, StoreUnreachable, TimeIsUp, UsageError
from pgctl.primitives.escapes import escape_lines
from pgctl.primitives.units import Seconds, show_count
from pgctl.setup.certificates import admission, ca
from pgctl.setup.etcd import etcd_members
from pgctl.setup.files import configuration
from pgctl.setup.planning import obstacles
from pgctl.setup.system import host
from pgctl.setup.system.facts import Host, Obstacle
from pgctl.setup.system.outlet import Outlet
from pgctl.setup.system.steps import Call, Step, show

T = TypeVar("T")

LAYOUT = Layout()
CONTINUE = "Run the same command again: it continues where this one stopped."
CONTINUE_OR_LEAVE = f"{CONTINUE} An agent that has started keeps working meanwhile. `pgctl leave` undoes it."
_UP_WITHIN = 120.0
"""For how many seconds the server may make no progress before the wait for it fails."""
_RETRY_INTERVAL = Seconds(0.25)

# The options that several commands share. They are decorators, as in `@hosts.name`.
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
    """Switches from root to the user who owns pgctl's files. With `keep_root`, steps that need root can still run."""
    privileges.act_as(LAYOUT.owner, LAYOUT.directory, keep_root=keep_root)


def require_root() -> None:
    """Raises ConfigError unless root has started the command."""
    if privileges.invoking_uid() != 0:
        raise ConfigError("only root can set a host up", hint="Run it by sudo.")


def refuse_obstacles(found_obstacles: Sequence[Obstacle]) -> None:
    """If there are obstacles, prints each with its fix, and raises ConfigError or UsageError."""
    with suppress(OSError):  # the error below is what counts
        for number, obstacle in enumerate(found_obstacles, 1):
            messages.write_lines(sys.stderr, f"{number}. {obstacle.problem}")
            if obstacle.command:
                messages.write(sys.stderr, f"       {escape_lines(obstacle.command)}\n")  # in one piece, to be copied
            if obstacle.advice:
                messages.write_lines(sys.stderr, f"   {obstacle.advice}")
    if found_obstacles:
        error_class = UsageError if any(obstacle.is_usage for obstacle in found_obstacles) else ConfigError
        raise error_class(
            f"this host has {show_count(len(found_obstacles), 'obstacle')}, so nothing was changed",
            hint=f"Remove {'it' if len(found_obstacles) == 1 else 'them'} as root, and run the same command again.",
        )


def end_dry_run(context: CommandContext, found_obstacles: Sequence[Obstacle]) -> None:
    """Fails on obstacles, as the real run would. Only root can check the host, so for others only usage errors count."""
    if privileges.invoking_uid() != 0:
        context.warn("this host was not checked for obstacles, which only root can do")
        found_obstacles = [obstacle for obstacle in found_obstacles if obstacle.is_usage]
    refuse_obstacles(found_obstacles)


def member_name(name_option: str | None, this_host: Host) -> str:
    """Returns the given name, else the host's. Raises UsageError if it is not valid."""
    name = name_option or this_host.name
    if (name_error := ca.name_error(name)) is not None:
        raise UsageError(name_error, hint="Name this member with --name.")
    return name


def check_own_address(address: str, this_host: Host) -> str:
    """Returns the address in its usual spelling. Raises UsageError if this host does not have it."""
    with suppress(ValueError):
        if (normalized := str(ipaddress.ip_address(address))) in this_host.addresses:
            return normalized
    alternatives = f"it has {', '.join(this_host.addresses)}" if this_host.addresses else "it has only loopback addresses"
    raise UsageError(
        f'this host does not have the address "{address}": {alternatives}', hint="Name one of these with --address."
    )


def read_config_text(purpose: str) -> str | None:
    """Returns the text of the configuration that `setup` or `join` has written on this host, or None if there is none.

    Raises ConfigError if the host was configured in another way. `purpose` completes that error's hint, as in "To leave it,
    move that file away first."
    """
    config_text = host.text_of(LAYOUT.configuration)
    if config_text is None:
        _refuse_foreign_agent()
        return None
    # A file from `setup` or `join` is recognized by the CA or the etcd that those commands create.
    trusts_own_ca = configuration.section(config_text, "ctl").get("cacert") == LAYOUT.ca_certificate
    if trusts_own_ca or configuration.has_own_etcd(config_text, LAYOUT):
        return config_text
    raise ConfigError(
        f"this host has a configuration already: {LAYOUT.configuration}",
        hint=f"`pgctl list` shows its cluster. To {purpose}, move that file away first.",
    )


def require_unchanged(config_text: str | None, *, ignore_etcd_hosts: bool = False) -> None:
    """Raises RequestRefused unless this host still has the configuration that the command has read at its start.

    The agent rewrites `etcd3.hosts` by itself, some seconds after another host has joined or left.
    """
    texts = [host.text_of(LAYOUT.configuration) or "", config_text or ""]
    if ignore_etcd_hosts and all(text and configuration.store_hosts(text) for text in texts):
        texts = [configuration.with_store_hosts(text, ("any",)) for text in texts]
    present_text, earlier_text = texts
    if present_text != earlier_text:
        raise RequestRefused(
            f"nothing was changed, because {LAYOUT.configuration} has changed meanwhile", hint="Run the command again."
        )


def _refuse_foreign_agent() -> None:
    """Raises ConfigError if a systemd unit that was made for Patroni runs the agent on this host."""
    for path, (unit, _) in load.patroni_units().items():
        if unit.runs_agent:
            raise ConfigError(
                f"this host is a member that `pgctl setup` has not made: {unit.name} runs the agent with {path}",
                hint=f"To take it out of its cluster, run `systemctl disable --now {unit.name}`, remove that unit's "
                "drop-in, and run `pgctl forget` for the member.",
            )


def print_steps(context: CommandContext, steps: Sequence[Step]) -> None:
    """Prints the steps of a dry run."""
    shown = list(map(show, steps))
    context.print_fields("\n".join(shown), result="possible", steps=[text.strip() for text in shown])


def report_if_unchanged(context: CommandContext) -> None:
    """Says so if a repeated `setup` or `join` has found nothing to do."""
    if context.outbox.has_changed is False:
        context.print_message("Everything was as requested already, so nothing was changed.")


def outlet(context: CommandContext) -> Outlet:
    """Returns the way by which changes of this host, and of etcd's members, pass the command's outbox."""
    return Outlet(context.outbox.sending, context.seconds_until_timeout, context.outbox.discount)


def run_steps(context: CommandContext, steps: Sequence[Step]) -> None:
    """Carries the steps out on this host, as requests of the present change. Raises PgctlError."""
    host.Worker(LAYOUT, outlet(context)).run(steps)


def retry(
    context: CommandContext, attempt: Callable[[], T], within: float, errors: tuple[type[PgctlError], ...] = (PgctlError,)
) -> T:
    """Repeats a test of a program that has only just started, while it raises one of the `errors`. Returns its result.

    Raises its last error after `within` seconds, and TimeIsUp instead if --timeout has ended the wait.
    """
    deadline = context.deadline(within)
    while True:
        try:
            return attempt()
        except TimeIsUp:
            raise
        except errors as error:
            outlet(context).require_time(str(error))
            if context.clock.now() >= deadline:
                raise
        context.clock.sleep(_RETRY_INTERVAL)


def read_new_cluster(context: CommandContext) -> Cluster:
    """Reads the cluster, and first waits for a DCS or an agent that is still starting. Raises PgctlError."""
    return retry(context, context.read_cluster, _UP_WITHIN, (StoreUnreachable, NoSuchCluster))


def use_file_of_agent(context: CommandContext) -> None:
    """Makes the command use this host's agent configuration, whichever file or DCS the options and variables name."""
    context.options = context.options._replace(config_file=LAYOUT.configuration, dcs_url=None, is_for_this_host=True)


def etcd_wait_step(context: CommandContext, options: configuration.Section) -> Call:
    """Returns the step that waits until a newly started etcd has a quorum, because systemd does not wait for that."""
    return Call("wait until etcd answers", lambda: etcd_members.await_quorum(options, context.clock, outlet(context)))


def wait_until_up(context: CommandContext, name: str, *, must_stream: bool = False) -> None:
    """Waits until the member's server is the primary, or streams from the primary. Raises PgctlError.

    A clone or a replay may take any time, as long as it makes progress. A clone that fails and starts over only repeats
    progress that was already seen, so it does not extend the deadline.

    A delayed standby counts as up before it streams, because it first replays the WAL of its clone, which takes its delay.
    With `must_stream` it is not enough to be the leader, because the leader of a standby cluster may receive no WAL.
    """
    start = _ServerStart(context, name, must_stream=must_stream)
    try:
        runner = Runner(context, read_new_cluster(context))
    except NoSuchCluster:
        raise _timeout_error("", "") from None
    # The member's key has the address at which its agent is asked, so that comes first.
    cluster = runner.wait_until(lambda latest: None if latest.member(name) else f"{name} does not report yet", _UP_WITHIN)
    if isinstance(cluster, TimeUp):
        result: TimeUp | None = cluster
    else:
        result = runner.wait(start.check, Detail.KEYS, [member for member in cluster.members if member.name == name])
    if result is not None:
        outlet(context).require_time(result.reason)
        raise _timeout_error(start.state, start.last_failure)


class _ServerStart:
    """What `wait_until_up` has seen of a member so far."""

    def __init__(self, context: CommandContext, name: str, *, must_stream: bool) -> None:
        self._context = context
        self._name = name
        self._must_stream = must_stream
        self.state = ""
        self.last_failure = ""
        self._seen_progress = set[object]()
        self._saw_bootstrap = False
        """Whether the job that creates the server was seen running without a failure.

        Only after that does its failure end the wait: one seen sooner is from an earlier attempt, whose cause may be gone.
        """

    def check(self, seen: Observation) -> Wait | TimeUp | None:
        """Returns None once the server is up. Raises PgctlError if it could not be created."""
        member = seen.keys.member(self._name)
        if member is None or seen.store_error is not None:
            return seen.wait("server", f"{self._name} does not report", _UP_WITHIN)
        self.state = member.state or ""
        self._context.print_progress("PostgreSQL", self.state)
        if _is_up(seen.keys, member, must_stream=self._must_stream):
            return None
        explanation = seen.explanations[self._name]
        self._note_job(explanation)
        job = member_operations.describe_job(explanation)
        # Progress is a new status text of the agent's job, or a new WAL position.
        progress = (job, member.replay_lsn or member.xlog_location)
        is_new = progress not in self._seen_progress
        self._seen_progress.add(progress)
        return seen.wait("server", f"PostgreSQL is not up yet ({job or self.state})", _UP_WITHIN, is_at_work=is_new)

    def _note_job(self, explanation: Explanation) -> None:
        is_bootstrap = explanation.job is not None and explanation.job.name == "bootstrap"
        if explanation.failed_job:
            failure = Failure.parse(explanation.failed_job.progress)
            self.last_failure = str(failure)
            if self._saw_bootstrap and is_bootstrap:
                raise _bootstrap_error(failure)
        elif is_bootstrap:
            self._saw_bootstrap = True


def _is_up(cluster: Cluster, member: Member, *, must_stream: bool) -> bool:
    """Returns whether the member leads, streams or is a delayed standby, and the DCS has the cluster's settings."""
    is_running_leader = member.state == State.RUNNING and cluster.leader_name == member.name
    is_delayed = expectations.of_member(cluster, member) is Expected.DELAYED
    is_server_up = (is_running_leader and not must_stream) or membership.is_streaming(member) or is_delayed
    # The first member of a standby cluster streams before its agent has stored the cluster's settings.
    return is_server_up and cluster.config is not None


def _bootstrap_error(failure: Failure) -> PgctlError:
    hint = f"{failure.hint} The agent keeps trying. To start over with other options, run `pgctl leave`.".strip()
    return PgctlError("the server could not be created", detail=str(failure), hint=hint)


def _timeout_error(state: str, last_failure: str) -> PgctlError:
    problem = "does not stream" if state == State.RUNNING else "is not up"
    return PgctlError(
        f"PostgreSQL {problem} after {_UP_WITHIN:.0f} s without progress",
        detail=last_failure or state or "its agent has not reported to the DCS",
        hint="`journalctl -u pgctl-agent` and `pgctl explain` say why. If there is a firewall, open the server's port "
        "between the hosts. The agent keeps trying.",
    )


def create_join_command(context: CommandContext) -> str:
    """Creates a token, and returns the command by which another host joins. Raises ConfigError if hosts cannot join so."""
    config = context.configuration()
    # Only a host that has the CA's key can sign the certificate of a host that joins.
    privileges.act_for(LAYOUT.ca_key, LAYOUT.configuration)
    ca_certificate = host.text_of(config.ctl.cacert) if config.ctl.cacert else None
    if ca_certificate is None or host.text_of(LAYOUT.ca_key) is None:
        if configuration.has_own_etcd(host.text_of(LAYOUT.configuration) or "", LAYOUT):
            raise ConfigError("a witness cannot create tokens", hint="Run this on a host that has a server.")
        raise ConfigError(
            "hosts cannot join this cluster by a token",
            hint="Only a cluster from `pgctl setup` has tokens. For others see docs/how-to/own-dcs.md.",
        )
    store = context.store(context.scope(None))
    advice = "`pgctl token` lists the tokens, which expire within an hour."
    with context.outbox.carrying_out(Change("a new token", advice=advice)):
        token = admission.new_token(store, ca_certificate, secrets.token_hex(16), context.clock.wall())
    api_address = addresses.host_port(config.api_url)
    assert api_address is not None, "an agent's file names its address"
    return f"pgctl join {api_address[0]} {token}"
