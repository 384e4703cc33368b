"""This module restarts the agent, so that it runs the release of pgctl that is installed.

The agent has no right to control systemd. So it gets SIGTERM, as from `systemctl stop`, and systemd starts it again because
its unit has `Restart=always`.
"""

import os
import signal

import pgctl
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.system import updates
from pgctl.config import units
from pgctl.model.overview.agent_advice import AGENT
from pgctl.primitives.errors import PgctlError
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
