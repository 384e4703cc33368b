"""These checks examine the systemd units that could run this host's member. They do no I/O.

Most concern a host that has changed from Patroni's unit to pgctl-agent.service, and has a copy of the configuration file.
"""

from collections.abc import Iterator

from pgctl.config import units
from pgctl.config.units import DROP_IN
from pgctl.model.overview.agent_advice import AGENT
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import LocalAgent, LocalUnit, Reading

_SUPERVISION_PREFIXES = (
    "Type", "NotifyAccess", "ExecReload", "Kill", "Timeout", "Restart", "StartLimit", "OOM", "Syslog", "Standard",
    "RuntimeDirectory", "PermissionsStartOnly",
)  # fmt: skip
"""The beginnings of the settings that say how systemd supervises the program. The agent's unit has its own."""
_COMMAND_AND_ENVIRONMENT = ("ExecStart", "Environment", "EnvironmentFile")
"""These are not compared as settings: the command differs anyway, and variables are compared by name."""
_KEEP_UNIT = f"let that unit run the agent, with the drop-in {DROP_IN}: see docs/guide/from-patroni.md"


def competing_units(host: LocalAgent, _reading: Reading) -> Iterator[Finding]:
    """Reports a second unit that is enabled or runs for the same data directory."""
    in_use = [local_unit.unit for local_unit in host.units if local_unit.unit.is_in_use]
    if len(in_use) < 2:
        return
    # The unit to keep is one that runs, and among those the one that runs pgctl-agent.
    preferred, *others = sorted(in_use, key=lambda unit: (not unit.is_running, not unit.runs_agent))
    for other in others:
        remedy = f"run `systemctl disable {other.name}`"
        if not other.runs_agent:
            remedy += f". If a playbook enables it again, {_KEEP_UNIT}"
        yield Finding(
            f"{other.name}.service {'is enabled' if other.is_enabled else 'runs'} beside {preferred.name}.service",
            "the configuration files of both name the same data directory",
            remedy,
            host.name,
        )


def unfit_settings(host: LocalAgent, _reading: Reading) -> Iterator[Finding]:
    """Reports a unit that runs the agent without a setting that the agent depends on, as when a drop-in overrides it."""
    for unit in (local_unit.unit for local_unit in host.units):
        for need in units.unmet_needs(unit) if unit.runs_agent and unit.is_in_use else ():
            yield Finding(
                f"{unit.name}.service runs the agent without {need.setting}={need.value}",
                f"`systemctl cat {unit.name}` shows its settings, of which the last one counts",
                f"set {need.setting}={need.value} there, and run `systemctl daemon-reload`",
                host.name,
                risk=f"Without that setting, {need.otherwise}.",
            )


def dropped_settings(host: LocalAgent, _reading: Reading) -> Iterator[Finding]:
    """Reports what Patroni's unit has and pgctl-agent.service lacks. It shows no values, which may be secrets."""
    agent = next((local_unit for local_unit in host.units if local_unit.is_own and local_unit.unit.name == AGENT), None)
    if agent is None:
        return
    for former in host.units:
        if not former.unit.runs_agent and (lacking := _lacking_settings(former, agent)):
            # For systemd, a leading "-" means that the file may be missing.
            files = ", ".join(value.removeprefix("-") for value in former.unit.values("EnvironmentFile"))
            yield Finding(
                f"{AGENT}.service lacks what {former.unit.name}.service has: {', '.join(lacking)}",
                f"`systemctl cat {former.unit.name}` shows its settings" + (f", and it reads {files}" if files else ""),
                f"add them by `systemctl edit {AGENT}`. Or {_KEEP_UNIT}",
                host.name,
            )


def _lacking_settings(former: LocalUnit, agent: LocalUnit) -> list[str]:
    """Returns the names of the variables and settings that the former unit has, and the agent's unit has not."""
    names = dict.fromkeys(name for name, _ in former.unit.lines)
    relevant = (
        name for name in names if name not in _COMMAND_AND_ENVIRONMENT and not name.startswith(_SUPERVISION_PREFIXES)
    )
    settings = [name for name in relevant if former.unit.values(name) and not agent.unit.values(name)]
    return [*sorted(former.variables - agent.variables), *settings]
