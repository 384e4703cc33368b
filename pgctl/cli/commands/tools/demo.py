"""`pgctl demo`: a cluster on this host, to try pgctl. Needs PostgreSQL and nothing else."""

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
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ExitCode, PgctlError, ServerError, UsageError, explained

_UP_TIME = 120.0
"""Seconds until all members stream."""


@dataclass(frozen=True)
class Demo:
    """The demo's directory, the command line that selects it, and the user's configuration file that should point to it."""

    directory: str
    command: str
    user_file: str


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
    environment = load.take_environment()  # the agents must not inherit this program's variables
    home = environment.get("HOME", "")
    user_file = environment.get("PGCTL_DEMO_CONFIG", f"{home}/.config/pgctl/pgctl.yaml" if home else "")
    usual = f"{home}/.local/share/pgctl/demo" if home and os.access(home, os.W_OK) else f"/tmp/pgctl-demo-{os.getuid()}"
    place = os.path.abspath(directory or (action != "start" and files.read_demo_directory(user_file)) or usual)
    command = environment.get("PGCTL_DEMO_COMMAND", "pgctl demo") + (
        "" if place == usual else f" --dir {shlex.quote(place)}"
    )
    wanted = Demo(place, command, user_file)
    if action == "start":
        return start(wanted, nodes, dcs, detach=detach, fresh=fresh)
    return stop(wanted) if action == "stop" else status(wanted)


def start(wanted: Demo, nodes: int | None, dcs: str | None, *, detach: bool, fresh: bool) -> ExitCode:
    """Builds or continues the demo and, unless detached, shows it until Ctrl-C."""
    if os.getuid() == 0:
        raise UsageError(
            "PostgreSQL refuses to run as root, so the demo does too",
            hint="Run it as an ordinary user: `make demo` picks one, or use `runuser -u postgres -- pgctl demo`.",
        )
    files.check_directory(wanted.directory)
    found = files.read_plan(wanted.directory)
    if found and fresh:
        stop(wanted)
        _remove(found)
        found = None
    if found and (nodes not in (None, len(found.nodes)) or dcs not in (None, found.dcs)):
        raise UsageError(
            f"there is a demo in {found.directory} with {len(found.nodes)} members on {found.dcs}",
            hint="Use --fresh to begin again, or --dir for another directory.",
        )
    if found and files.supervisor_pid(wanted.directory):
        click.echo(f"The demo in {found.directory} runs already; `{wanted.command} stop` stops it.")
        files.write_user_file(found, wanted.user_file)
        if not detach:
            _watch(found, wanted, "Ctrl-C leaves the demo running.")
        return ExitCode.DONE
    if found:
        supervisor.stop_orphans(found, SystemClock())
    made = plan.refresh(found) if found else plan.new(wanted.directory, nodes or 3, dcs or "sqlite")
    click.echo(f"{'Continuing' if found else 'Building'} {len(made.nodes)} members in {made.directory}")
    files.write_all(made)
    return _run(made, wanted, detach)


def _run(made: Plan, wanted: Demo, detach: bool) -> ExitCode:
    """Starts the supervisor. In the foreground it reads a pipe from this process, and stops the cluster when that closes."""
    command = [sys.executable, "-m", supervisor.__name__, made.directory, *(["--detached"] if detach else [])]
    with open(made.path("demo.log"), "ab") as log:
        stdin = subprocess.DEVNULL if detach else subprocess.PIPE
        child = subprocess.Popen(command, stdin=stdin, stdout=log, stderr=log, start_new_session=True)
    try:
        files.write_user_file(made, wanted.user_file)
        _wait_until_up(made, child)
        if not detach:
            _watch(made, wanted, "Ctrl-C stops everything.")
            return stop(wanted)
        click.echo("\n".join(what_to_try(made)))
        click.echo(f"The cluster runs in the background; `{wanted.command} stop` stops it.")
        return ExitCode.DONE
    except KeyboardInterrupt:
        child.terminate()  # `stop` finds it only once it has its lock
        return stop(wanted)
    except ServerError:
        if not detach:
            stop(wanted)
        raise


def _wait_until_up(made: Plan, child: "subprocess.Popen[bytes]") -> None:
    """Shows what each member is doing until all of them work. Raises ServerError when that takes too long."""
    with closing(_context(made)) as context:
        deadline = context.deadline(_UP_TIME)
        while context.clock.now() < deadline and child.poll() is None:
            with suppress(PgctlError):  # the DCS need not answer yet, nor hold the cluster
                cluster = context.read_cluster(event_history=False)
                for member in cluster.members:
                    context.print_progress(f"  {member.name}", f"{member.role}, {member.state}")
                if membership.all_stream(cluster, [node.name for node in made.nodes]):
                    return
                context.wait_for_change(cluster, 0.5)
            context.clock.sleep(context.time_left(deadline, 0.1))
    raise ServerError(
        "the cluster did not come up",
        detail=files.last_error(made) or "",
        hint=f"See {made.path('demo.log')} and each member's log, {made.path('*', 'agent.log')}",
    )


def _watch(made: Plan, wanted: Demo, ending: str) -> None:
    """Shows the cluster, and below it what to try, until Ctrl-C. Raises ServerError when the demo ends before."""
    tips = "\n".join(["", *what_to_try(made), "", ending, ""])
    with closing(_context(made)) as context:

        def draw() -> tuple[ExitCode, Cluster | None]:
            if not files.supervisor_pid(made.directory):
                raise ServerError("the demo was stopped from elsewhere", hint=f"`{wanted.command}` starts it again.")
            shown = list_command.show(context)
            context.print_text(tips)
            return shown

        if watch.is_on_terminal(context):
            watch.repeat(context, draw, 2.0)
        else:
            draw()
            files.wait_for_end(made.directory)
            draw()


def _context(made: Plan) -> CommandContext:
    context = CommandContext()
    context.configure({"config_file": made.ctl_file})
    return context


def what_to_try(made: Plan) -> list[str]:
    """Returns commands to try in another terminal."""
    return [
        "Try, in another terminal:",
        f"  export PGCTL_CONFIG_FILE={shlex.quote(made.ctl_file)}",
        "  pgctl list                 what you see here",
        "  pgctl switchover           make another member the primary",
        "  pgctl explain              why each member does what it does",
        f"  {f'http://127.0.0.1:{made.nodes[0].rest_port}/ui':<26} the same in a browser",
        "  pgctl psql                 a session on the primary; any other client connects like this:",
        f'  PGPASSFILE={shlex.quote(made.path("pgpass"))} psql "$(pgctl dsn) user={SUPERUSER} dbname=postgres"',
        "Then crash something: kill -9 the first process in a member's data/postmaster.pid.",
        f"Data, logs and configuration are in {made.directory}",
    ]


def stop(wanted: Demo) -> ExitCode:
    """Stops the demo of this directory; its data stays. Returns 1 if it still runs."""
    with _in_directory(wanted):
        if running := files.supervisor_pid(wanted.directory):
            click.echo("Stopping, the standbys first")
            with suppress(ProcessLookupError):
                os.kill(running, signal.SIGTERM)
            files.wait_for_end(wanted.directory)
        if found := files.read_plan(wanted.directory):
            supervisor.stop_orphans(found, SystemClock())
    if found and wanted.user_file:
        with privileges.acting_for(privileges.nearest_existing(wanted.user_file)):
            files.remove_user_file(found, wanted.user_file)
    return ExitCode.FAILED if status(wanted) is ExitCode.DONE else ExitCode.DONE


def status(wanted: Demo) -> ExitCode:
    """Prints whether the demo runs. Returns 1 if it does not."""
    with _in_directory(wanted):
        running = files.supervisor_pid(wanted.directory) or files.recorded_processes(wanted.directory)
        found = files.read_plan(wanted.directory)
    if found is None:
        click.echo(f"There is no demo in {wanted.directory}.")
    else:
        state = "runs" if running else f"is stopped; `{wanted.command}` continues it"
        click.echo(f"The demo {state}. Data, logs and configuration are in {wanted.directory}.")
    return ExitCode.DONE if running else ExitCode.FAILED


@contextmanager
def _in_directory(wanted: Demo) -> Iterator[None]:
    """Root acts as the demo's owner, who decides which processes its files name."""
    place = privileges.nearest_existing(wanted.directory)
    with explained(f"cannot control the demo in {wanted.directory}"), privileges.acting_for(place):
        yield


def _remove(made: Plan) -> None:
    """Removes what the demo made, and nothing else."""
    for name in ("dcs", *(node.name for node in made.nodes)):
        shutil.rmtree(made.path(name), ignore_errors=True)
    for name in ("demo.json", "demo.lock", "demo.log", "pgctl.yaml", "pgpass", "processes.json"):
        Path(made.path(name)).unlink(missing_ok=True)
