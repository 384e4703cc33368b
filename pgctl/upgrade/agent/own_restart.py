"""This module restarts the agent, so that it runs the release of pgctl that is installed.

The agent has no right to control systemd. So it gets SIGTERM, as from `systemctl stop`, and systemd starts it again because
its unit has `Restart=always`.

An agent from before 1.0 does not know the REST request for this. The command line then has that member's PostgreSQL server
run this module of the installed release, in the data directory: `python -m pgctl.upgrade.agent.own_restart [--dry-run]`.
"""

import os
import signal
import sys

import pgctl
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.system import data_dir_lock, updates
from pgctl.config import units
from pgctl.model.overview.agent_advice import AGENT
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.rest.operation import DryRun
from pgctl.setup.system import host
from pgctl.upgrade.outdated import AgentRelease


def restart_blocker(pid: int, proc_dir: str = "/proc") -> str | None:
    """Returns why systemd would not start the agent again if the process `pid` ended; None if it would."""
    unit_name = units.service_of_process(pid, proc_dir) or AGENT  # the usual name of the unit
    try:
        properties = host.run(("systemctl", "show", "--property", "MainPID,Restart", "--", unit_name), timeout=5.0).split()
    except PgctlError:
        properties = []
    if not pid or f"MainPID={pid}" not in properties:
        return "it does not run as a unit of systemd"
    return None if "Restart=always" in properties else "its unit lacks Restart=always"


def restart_if_outdated(_services: SharedServices, command: Command[DryRun]) -> AgentRelease:
    """Returns the running and the installed release. If the agent is outdated it then ends, unless this is a dry run.

    It may end before the answer has been sent.
    """
    release = AgentRelease(pgctl.__version__, updates.installed_version())
    if release.outdated:
        release = release._replace(problem=restart_blocker(os.getpid()) or "")
        if not release.problem and not command.body.dry_run:
            os.kill(os.getpid(), signal.SIGTERM)
    return release


def main(arguments: list[str]) -> int:
    """Sends SIGTERM to the agent of the data directory that is the working directory, if systemd would start it again."""
    pid = data_dir_lock.agent_pid(os.getcwd())
    if (problem := restart_blocker(pid)) is not None:
        sys.stderr.write(f"pgctl: the agent of this server cannot be restarted: {problem}\n")
        return ExitCode.FAILED
    is_dry_run = bool(arguments)
    if not is_dry_run:
        os.kill(pid, signal.SIGTERM)
    return ExitCode.DONE


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
