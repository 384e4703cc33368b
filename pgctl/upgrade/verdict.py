"""This module adds to the verdict on a cluster: checks for outdated programs, and lines for `pgctl status`. It is pure.

A program is outdated if it still runs after a package update has replaced it.
"""

from collections.abc import Iterator, Sequence

from pgctl.model.overview import upgrade_status
from pgctl.primitives.units import show_list
from pgctl.setup.proxy import behaviours
from pgctl.upgrade import outdated
from pgctl.verdict.checks import Check, Extension
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def _outdated_agents(reading: Reading) -> Iterator[Finding]:
    names_by_release: dict[outdated.AgentRelease, list[str]] = {}
    for answer in reading.answers:
        if (release := outdated.agent_release(answer)).outdated:
            names_by_release.setdefault(release, []).append(answer.name)
    for release, names in names_by_release.items():
        remedy = reading.command("upgrade") if reading.can_upgrade else reading.how_to_update_agents()
        yield Finding(
            f"{_still_running('agent', sorted(names))} {release}",
            "updating the package does not restart the agent",
            reading.once_all_run(remedy),
        )


def _outdated_servers(reading: Reading) -> Iterator[Finding]:
    if names := sorted(answer.name for answer in reading.answers if answer.report.new_binaries):
        yield Finding(
            f"{_still_running('server', names)} binaries that an update has replaced",
            "its program is no longer on the disk",
            reading.once_all_run(reading.command_to_update_servers()),
        )


def _outdated_proxies(reading: Reading) -> Iterator[Finding]:
    for problem, remedy in outdated.proxy_problems(reading.answers):
        yield Finding(problem, "its program was installed after it had started", remedy)


def _still_running(program: str, names: Sequence[str]) -> str:
    """Returns "the agent of db1 still runs", or its plural."""
    if len(names) == 1:
        return f"the {program} of {names[0]} still runs"
    return f"the {program}s of {show_list(names)} still run"


def _status_lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the label and the text of each line that `pgctl status` shows about upgrades and updates."""
    if reading.cluster is not None:
        shortfall = upgrade_status.broken_rollback(reading.cluster) or upgrade_status.unverified_rollback(reading.cluster)
        notes = (upgrade_status.note(reading.cluster), shortfall)
        yield from (("Upgrade", note) for note in notes if note is not None)
    for finding in (*_outdated_agents(reading), *_outdated_servers(reading), *_outdated_proxies(reading)):
        yield "Update", f"{finding.problem}: {finding.remedy}"
    if reading.cluster is not None and behaviours.pending(reading.cluster.settings):
        yield "Update", f"changes to the proxies wait for your consent: {reading.command('upgrade')}"


_CANNOT_LOAD = "It may fail to load the new libraries, and a standby then cannot reconnect to its primary."
EXTENSION = Extension(
    (
        Check(
            "outdated-agent",
            Severity.WARNING,
            "It lacks the fixes of the later release.",
            _outdated_agents,
            after="agent-version",
        ),
        Check("outdated-server", Severity.WARNING, _CANNOT_LOAD, _outdated_servers, after="server-version"),
        Check(
            "outdated-proxy",
            Severity.WARNING,
            "It lacks the fixes of the update.",
            _outdated_proxies,
            after="server-version",
        ),
    ),
    _status_lines,
)
