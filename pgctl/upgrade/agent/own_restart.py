"""Restarts an agent, so that it runs the installed release.

An agent may not control systemd. So it ends as at `systemctl stop`, by that signal, and systemd starts the next.

An agent from before 1.0 knows no such request. Its server runs this module of the later release instead, in the data
directory: `python -m pgctl.upgrade.agent.own_restart [--dry-run]`.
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
from pgctl.setup import host
from pgctl.upgrade.outdated import AgentRelease


def restart_blocker(pid: int, processes: str = "/proc") -> str | None:
    """Why no agent would follow if this process ended; None if one would."""
    name = units.service_of_process(pid, processes) or AGENT
    try:
        unit = host.run(("systemctl", "show", "--property", "MainPID,Restart", "--", name), timeout=5.0).split()
    except PgctlError:
        unit = []
    if not pid or f"MainPID={pid}" not in unit:
        return "it does not run as a unit of systemd"
    return None if "Restart=always" in unit else "its unit lacks Restart=always"


def restart_if_outdated(_services: SharedServices, command: Command[DryRun]) -> AgentRelease:
    """Reports the releases. Unless it is a dry run, an outdated agent then ends, perhaps before its answer has left."""
    release = AgentRelease(pgctl.__version__, updates.installed_version())
    if release.outdated:
        release = release._replace(problem=restart_blocker(os.getpid()) or "")
        if not release.problem and not command.body.dry_run:
            os.kill(os.getpid(), signal.SIGTERM)
    return release


def main(words: list[str]) -> int:
    pid = data_dir_lock.agent_pid(os.getcwd())
    if (problem := restart_blocker(pid)) is not None:
        sys.stderr.write(f"pgctl: the agent of this server cannot be restarted: {problem}\n")
        return ExitCode.FAILED
    if not words:
        os.kill(pid, signal.SIGTERM)
    return ExitCode.DONE


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
