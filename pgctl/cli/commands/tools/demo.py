"""`pgctl demo`: a cluster on this host, to try pgctl. Needs PostgreSQL and nothing else.

A demo's *plan* has its members, ports and passwords, and is kept in its directory. The *supervisor* is a separate process
that runs the DCS and the agents.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import click

from pgctl.cli import watch
from pgctl.cli.commands.inspect import list as list_command
from pgctl.cli.context import CommandContext
from pgctl.cli.demo import files, plan, supervisor
from pgctl.cli.demo.plan import KINDS, SUPERUSER, Plan
from pgctl.config import load, privileges
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import signals
from pgctl.primitives.errors import ExitCode, PgctlError, ServerError, UsageError, explained

_STARTUP_TIMEOUT = 120.0
"""Seconds until all members stream."""


@dataclass(frozen=True)
class DemoLocation:
    """This is a demo's directory, and how the user refers to it."""

    directory: str
    command: str
    """The command line that selects this demo, for hints: `pgctl demo`, with --dir if that is needed."""
    user_file: str
    """The path of the user's configuration file, or "" for none. The demo writes it, so that plain `pgctl list` works."""


@click.command("demo")
@click.argument("action", type=click.Choice(["start", "stop", "status"]), default="start")
@click.option("--nodes", type=click.IntRange(1, 7), metavar="NUMBER", help="Number of members.  [default: 3]")
@click.option(
    "--dcs",
    type=click.Choice(["sqlite", *KINDS]),
    help="DCS for the cluster's state: a file, or an etcd or Consul server.  [default: sqlite]",
)
@click.option(
    "--dir",
    "directory",
    envvar="PGCTL_DEMO_DIR",
    metavar="DIRECTORY",
    help="For data, logs and configuration.  [default: ~/.local/share/pgctl/demo]",
)
@click.option("--detach", is_flag=True, help="Run in the background: return when the cluster is up.")
@click.option("--fresh", is_flag=True, help="Delete the earlier demo and its data first.")
def demo(action: str, nodes: int | None, dcs: str | None, directory: str | None, detach: bool, fresh: bool) -> ExitCode:
    """Start a cluster of three on this host, to try pgctl.

    `start` (the default) shows the cluster until Ctrl-C, which stops it; its data stays for the next start. `stop` stops a
    demo that runs in the background, `status` shows whether it runs. Without --dir, both refer to the demo that `pgctl
    list` shows.
    """
    location = _locate(directory, action)
    if action == "start":
        return start(location, nodes, dcs, detach=detach, fresh=fresh)
    return stop(location) if action == "stop" else status(location)


def _locate(directory: str | None, action: str) -> DemoLocation:
    """Returns the location of the demo in `directory`.

    Without a directory, `stop` and `status` mean the demo that the user's configuration file points to. If there is none,
    and for `start`, the default directory is used.
    """
    environment = load.take_environment()  # the agents must not inherit this program's variables
    home = environment.get("HOME", "")
    user_file = environment.get("PGCTL_DEMO_CONFIG", f"{home}/.config/pgctl/pgctl.yaml" if home else "")
    has_writable_home = home and os.access(home, os.W_OK)
    default_directory = f"{home}/.local/share/pgctl/demo" if has_writable_home else f"/tmp/pgctl-demo-{os.getuid()}"
    if not directory and action != "start":
        directory = files.read_demo_directory(user_file)
    directory = os.path.abspath(directory or default_directory)
    command = environment.get("PGCTL_DEMO_COMMAND", "pgctl demo")
    if directory != default_directory:
        command += f" --dir {shlex.quote(directory)}"
    return DemoLocation(directory, command, user_file)


def start(location: DemoLocation, nodes: int | None, dcs: str | None, *, detach: bool, fresh: bool) -> ExitCode:
    """Builds or continues the demo and, unless detached, shows it until Ctrl-C."""
    if os.getuid() == 0:
        raise UsageError(
            "PostgreSQL refuses to run as root, so the demo does too",
            hint="Run it as an ordinary user: `make demo` picks one, or use `runuser -u postgres -- pgctl demo`.",
        )
    files.check_directory(location.directory)
    earlier_plan = _plan_to_continue(location, nodes, dcs, fresh=fresh)
    if earlier_plan and files.supervisor_pid(location.directory):
        click.echo(f"The demo in {earlier_plan.directory} runs already; `{location.command} stop` stops it.")
        files.write_user_file(earlier_plan, location.user_file)
        if not detach:
            _watch(earlier_plan, location, "Ctrl-C leaves the demo running.")
        return ExitCode.DONE
    demo_plan = plan.refresh(earlier_plan) if earlier_plan else plan.new(location.directory, nodes or 3, dcs or "sqlite")
    click.echo(f"{'Continuing' if earlier_plan else 'Building'} {len(demo_plan.nodes)} members in {demo_plan.directory}")
    files.write_all(demo_plan)
    return _launch(demo_plan, location, detach)


def _plan_to_continue(location: DemoLocation, nodes: int | None, dcs: str | None, *, fresh: bool) -> Plan | None:
    """Returns the plan of the earlier demo in the directory, or None if there is none. `fresh` first deletes that demo.

    Raises UsageError if the earlier demo contradicts --nodes or --dcs.
    """
    earlier_plan = files.read_plan(location.directory)
    if earlier_plan and fresh:
        stop(location)
        _remove(earlier_plan)
        return None
    if earlier_plan and not _agrees_with_options(earlier_plan, nodes, dcs):
        raise UsageError(
            f"there is a demo in {earlier_plan.directory} with {len(earlier_plan.nodes)} members on {earlier_plan.dcs}",
            hint="Use --fresh to begin again, or --dir for another directory.",
        )
    return earlier_plan


def _agrees_with_options(demo_plan: Plan, nodes: int | None, dcs: str | None) -> bool:
    """Whether --nodes and --dcs are either left out, or what the plan has."""
    return nodes in (None, len(demo_plan.nodes)) and dcs in (None, demo_plan.dcs)


def _launch(demo_plan: Plan, location: DemoLocation, detach: bool) -> ExitCode:
    """Starts the supervisor, waits for the cluster and, unless detached, shows it until Ctrl-C stops it.

    Unless detached, the supervisor reads a pipe from this process. So it stops the cluster even if this process is killed.
    """
    command = [sys.executable, "-m", supervisor.__name__, demo_plan.directory]
    if detach:
        command.append("--detached")
    with open(demo_plan.path("demo.log"), "ab") as log:
        stdin = subprocess.DEVNULL if detach else subprocess.PIPE
        supervisor_process = subprocess.Popen(command, stdin=stdin, stdout=log, stderr=log, start_new_session=True)
    try:
        files.write_user_file(demo_plan, location.user_file)
        _wait_until_all_stream(demo_plan, supervisor_process)
        if not detach:
            _watch(demo_plan, location, "Ctrl-C stops everything.")
            return stop(location)
        click.echo("\n".join(what_to_try(demo_plan)))
        click.echo(f"The cluster runs in the background; `{location.command} stop` stops it.")
        return ExitCode.DONE
    except KeyboardInterrupt:
        supervisor_process.terminate()  # `stop` would miss a supervisor that has not taken its lock yet
        return stop(location)
    except ServerError:
        if not detach:
            stop(location)
        raise


def _wait_until_all_stream(demo_plan: Plan, supervisor_process: "subprocess.Popen[bytes]") -> None:
    """Shows what each member is doing until all of them work. Raises ServerError when that takes too long."""
    with closing(_open_context(demo_plan)) as context:
        deadline = context.deadline(_STARTUP_TIMEOUT)
        while context.clock.now() < deadline and supervisor_process.poll() is None:
            with suppress(PgctlError):  # the DCS need not answer yet, nor hold the cluster
                cluster = context.read_cluster(event_history=False)
                for member in cluster.members:
                    context.print_progress(f"  {member.name}", f"{member.role}, {member.state}")
                if membership.all_stream(cluster, [node.name for node in demo_plan.nodes]):
                    return
                context.wait_for_change(cluster, 0.5)
            context.clock.sleep(context.time_left(deadline, 0.1))
    raise ServerError(
        "the cluster did not come up",
        detail=files.last_error(demo_plan) or "",
        hint=f"See {demo_plan.path('demo.log')} and each member's log, {demo_plan.path('*', 'agent.log')}",
    )


def _watch(demo_plan: Plan, location: DemoLocation, last_line: str) -> None:
    """Shows the cluster, and below it what to try, until Ctrl-C. Raises ServerError when the demo ends before."""
    tips = "\n".join(["", *what_to_try(demo_plan), "", last_line, ""])
    with closing(_open_context(demo_plan)) as context:

        def draw() -> tuple[ExitCode, Cluster | None]:
            if not files.supervisor_pid(demo_plan.directory):
                raise ServerError("the demo was stopped from elsewhere", hint=f"`{location.command}` starts it again.")
            result = list_command.show(context)
            context.print_text(tips)
            return result

        if watch.is_on_terminal(context):
            watch.repeat(context, draw, interval=2.0)
        else:
            draw()
            files.wait_for_end(demo_plan.directory)
            draw()  # the supervisor has ended, so this raises the ServerError


def _open_context(demo_plan: Plan) -> CommandContext:
    """Returns the context that a command would get with the demo's configuration file."""
    context = CommandContext()
    context.configure({"config_file": demo_plan.ctl_file})
    return context


def what_to_try(demo_plan: Plan) -> list[str]:
    """Returns commands to try in another terminal."""
    ui_url = f"http://127.0.0.1:{demo_plan.nodes[0].rest_port}/ui"
    return [
        "Try, in another terminal:",
        f"  export PGCTL_CONFIG_FILE={shlex.quote(demo_plan.ctl_file)}",
        "  pgctl list                 what you see here",
        "  pgctl switchover           make another member the primary",
        "  pgctl explain              why each member does what it does",
        f"  {ui_url:<26} the same in a browser",
        "  pgctl psql                 a session on the primary; any other client connects like this:",
        f'  PGPASSFILE={shlex.quote(demo_plan.path("pgpass"))} psql "$(pgctl dsn) user={SUPERUSER} dbname=postgres"',
        "Then crash something: kill -9 the first process in a member's data/postmaster.pid.",
        f"Data, logs and configuration are in {demo_plan.directory}",
    ]


def stop(location: DemoLocation) -> ExitCode:
    """Stops the demo of this directory; its data stays. Returns 1 if it still runs."""
    signals.consume()  # after Ctrl-C too, the servers get all the time that they need
    with _acting_as_owner(location):
        if supervisor_pid := files.supervisor_pid(location.directory):
            click.echo("Stopping, the standbys first")
            with suppress(ProcessLookupError):
                os.kill(supervisor_pid, signal.SIGTERM)
            files.wait_for_end(location.directory)
        demo_plan = files.read_plan(location.directory)
    if demo_plan and location.user_file:
        # The user's file may have another owner than the demo, so root acts as that file's owner here.
        with privileges.acting_for(privileges.nearest_existing(location.user_file)):
            files.remove_user_file(demo_plan, location.user_file)
    still_runs = status(location) is ExitCode.DONE  # this also prints the demo's state
    return ExitCode.FAILED if still_runs else ExitCode.DONE


def status(location: DemoLocation) -> ExitCode:
    """Prints whether the demo runs. Returns 1 if it does not."""
    with _acting_as_owner(location):
        is_running = files.supervisor_pid(location.directory)
        demo_plan = files.read_plan(location.directory)
    if demo_plan is None:
        click.echo(f"There is no demo in {location.directory}.")
    else:
        state = "runs" if is_running else f"is stopped; `{location.command}` continues it"
        click.echo(f"The demo {state}. Data, logs and configuration are in {location.directory}.")
    return ExitCode.DONE if is_running else ExitCode.FAILED


@contextmanager
def _acting_as_owner(location: DemoLocation) -> Iterator[None]:
    """Makes root act as the demo's owner in the block.

    The owner can write any process id into the demo's files, and so could otherwise make root signal any process.
    """
    existing_path = privileges.nearest_existing(location.directory)
    with explained(f"cannot control the demo in {location.directory}"), privileges.acting_for(existing_path):
        yield


def _remove(demo_plan: Plan) -> None:
    """Removes what the demo made, and nothing else."""
    for name in ("dcs", *(node.name for node in demo_plan.nodes)):
        shutil.rmtree(demo_plan.path(name), ignore_errors=True)
    for name in ("demo.json", "demo.lock", "demo.log", "pgctl.yaml", "pgpass", "processes.json"):
        Path(demo_plan.path(name)).unlink(missing_ok=True)
