"""What this feature adds to the verdict on a cluster. Pure."""

from collections.abc import Iterator

from pgctl.model import inspection, upgrade_status
from pgctl.upgrade import outdated
from pgctl.verdict.checks import Check, Extension
from pgctl.verdict.reading import Fact, Reading, Severity


def _agents(reading: Reading) -> Iterator[Fact]:
    found: dict[outdated.AgentRelease, list[str]] = {}
    for answer in reading.answers:
        if (release := outdated.agent(answer)).outdated:
            found.setdefault(release, []).append(answer.name)
    for release, names in found.items():
        upgrade = reading.command("upgrade")
        yield Fact(
            f"the agent of {', '.join(sorted(names))} still runs {release}",
            "updating the package does not restart the agent",
            upgrade if release.installed else f"install this release on every host, and then run `{upgrade}`",
        )


def _servers(reading: Reading) -> Iterator[Fact]:
    if names := sorted(answer.name for answer in reading.answers if inspection.of(answer).new_binaries):
        yield Fact(
            f"the server of {', '.join(names)} still runs binaries that an update has replaced",
            "its program is no longer on the disk",
            reading.command("upgrade"),
        )


def _lines(reading: Reading) -> Iterator[tuple[str, str]]:
    if reading.cluster is not None and (note := upgrade_status.note(reading.cluster)) is not None:
        yield "Upgrade", note
    for fact in (*_agents(reading), *_servers(reading)):
        yield "Update", f"{fact.problem}: {fact.remedy}"


_CANNOT_LOAD = "It may fail to load the new libraries, and a standby then cannot reconnect to its primary."
EXTENSION = Extension(
    (
        Check(
            "outdated-agent", Severity.WARNING, "It lacks the fixes of the later release.", _agents, after="agent-version"
        ),
        Check("outdated-server", Severity.WARNING, _CANNOT_LOAD, _servers, after="server-version"),
    ),
    _lines,
)
