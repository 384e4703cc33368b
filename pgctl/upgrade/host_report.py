"""What a member reports of its host before an upgrade, and the document in which it does."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields

from pgctl.model.features.upgrade import FORMAT
from pgctl.model.members.member import RejectedParameter
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.errors import Failure


@dataclass(frozen=True, slots=True)
class HostReport:
    """The binaries of one major version on a host, and whether they accept the present data and configuration.

    If the binaries are missing, only `looked_in` and `free` are set.
    """

    bin_dir: str = ""
    version: int = 0
    """As server_version_num: 170005."""
    looked_in: tuple[str, ...] = ()
    free: int = 0
    """Bytes on the file system of the data directory."""
    restart_changes: bool = False
    """A restart would run another program than the one that is running."""
    extensions: Mapping[str, str] = field(default_factory=dict)
    """Name → the version that CREATE EXTENSION makes."""
    rejected: tuple[RejectedParameter, ...] = ()
    """Parameters in effect now that this version cannot take."""
    pg_upgrade: str | None = None
    """The errors of `pg_upgrade --check`; empty if there are none. None if it was not run, as on every standby."""
    not_run: Failure | None = None
    """Why that check or pg_upgrade could not be run on a primary."""
    kept: tuple[str, ...] = ()
    """Data directories of former major versions."""
    fixed: str | None = None
    """Why a directory beside the data directory could not replace it; empty if it could; None if unknown."""
    size: int = 0
    """Bytes of all databases."""
    marked: tuple[str, ...] = ()
    """On a primary: the databases whose row types have a mark that this version does not know."""
    refused: tuple[str, ...] = ()
    """On a primary: the DDL statements that this version rejects, each with the reason and its database."""
    pgbackrest: str = ""
    """The installed version of pgBackRest, if the server archives with it."""
    format: int = FORMAT
    """The latest format of the plan that its agent knows."""

    def can_copy(self, size: int) -> bool:
        """Whether a copy of `size` bytes fits beside the data directory, and could replace it."""
        return self.fixed == "" and self.free >= size


PLUGINS = "output_plugin_libraries"
"""The parameter that names the plugins which logical slots may use; from the minor versions of August 2026 on."""
TRUSTED_PLUGINS = ("pgoutput", "test_decoding")
"""Its default."""


def write_host_report(report: HostReport) -> dict[str, object]:
    """The answer to `POST /upgrade-check`. Values of parameters are left out: they may hold secrets."""
    rejected = [{"name": each.name, "reason": each.reason} for each in report.rejected]
    not_run = report.not_run.line if report.not_run else ""
    return {**{each.name: getattr(report, each.name) for each in fields(report)}, "rejected": rejected, "not_run": not_run}


def read_host_report(body: Mapping[str, object]) -> HostReport | None:
    """The reverse of `write_host_report`; None for any other answer."""
    if "looked_in" not in body:
        return None
    extensions = {name: str(version) for name, version in json_values.fields(body.get("extensions")).items()}
    rejected = tuple(json_codec.read_stored(RejectedParameter, row) for row in json_values.rows(body.get("rejected")))
    format_ = json_values.number(body.get("format"))
    not_run = Failure.parse(line) if (line := json_values.text(body.get("not_run"))) else None
    return json_codec.read_stored(
        HostReport, body, extensions=extensions, rejected=rejected, format=format_, not_run=not_run
    )
