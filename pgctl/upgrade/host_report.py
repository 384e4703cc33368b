"""`HostReport` is what a member reports of its host before an upgrade. This module also converts it to and from JSON.

The names of its fields are the keys of the answer to `POST /upgrade-check`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields

from pgctl.model.members.member import RejectedParameter
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.errors import Failure

ABILITIES = 3
"""This number grows when agents do more for an upgrade's safety. From 3 on they compare all rows, and rebuild indexes."""


@dataclass(frozen=True, slots=True)
class HostReport:
    """This describes a host's binaries of one major version, and whether they accept the member's data and configuration.

    "This version" is the target of the upgrade; for a minor upgrade it is the running major version. If its binaries are
    missing, `bin_dir` is empty, and only `looked_in` and the fields about the disk (`free`, `kept`, `fixed`, `size`) are
    set.
    """

    bin_dir: str = ""
    """The directory of this version's binaries."""
    version: int = 0
    """The exact version of the binaries, as server_version_num: 170005."""
    looked_in: tuple[str, ...] = ()
    """The directories that were searched for the binaries."""
    free: int = 0
    """Free bytes on the file system of the data directory."""
    restart_changes: bool = False
    """Whether a restart would run other binaries than those that are running."""
    extensions: Mapping[str, str] = field(default_factory=dict)
    """Name of each available extension → its default version."""
    rejected: tuple[RejectedParameter, ...] = ()
    """The parameters in effect now that this version does not accept."""
    pg_upgrade: str | None = None
    """The errors of `pg_upgrade --check`; empty if there are none. None if it was not run, as on every standby."""
    not_run: Failure | None = None
    """On a primary: why `pg_upgrade --check`, or the trial restore of the schema, could not be run."""
    kept: tuple[str, ...] = ()
    """The data directories of former major versions that are still on the disk."""
    fixed: str = ""
    """Why no new data directory can replace the present one, which is a mount point, for example; empty if one can."""
    size: int = 0
    """Bytes of all databases."""
    marked: tuple[str, ...] = ()
    """On a primary: the databases whose columns have the option `pg_attver`, if this version does not know that option.

    Recent minor releases set the option on each new column, and pg_upgrade to binaries that do not know it fails halfway.
    """
    refused: tuple[str, ...] = ()
    """On a primary: the DDL statements that this version rejects, each with the reason and its database."""
    pgbackrest: str = ""
    """The installed version of pgBackRest, if the server archives with it."""
    format: int = ABILITIES
    """The `ABILITIES` of the member's agent."""

    def can_copy(self, size: int) -> bool:
        """Whether a copy of `size` bytes fits beside the data directory, and could replace it."""
        return not self.fixed and self.free >= size


PLUGINS_PARAMETER = "output_plugin_libraries"
"""The parameter that names the plugins which logical slots may use; from the minor versions of August 2026 on."""
TRUSTED_PLUGINS = ("pgoutput", "test_decoding")
"""The default value of that parameter."""


def write_host_report(report: HostReport) -> dict[str, object]:
    """Returns the answer to `POST /upgrade-check`. The values of parameters are left out, because they may hold secrets."""
    body: dict[str, object] = {report_field.name: getattr(report, report_field.name) for report_field in fields(report)}
    body["rejected"] = [{"name": parameter.name, "reason": parameter.reason} for parameter in report.rejected]
    body["not_run"] = report.not_run.line if report.not_run else ""
    return body


def read_host_report(body: Mapping[str, object]) -> HostReport | None:
    """Parses what `write_host_report` has made. Returns None for any other answer."""
    # Every report has this key.
    if "looked_in" not in body:
        return None
    # These three fields are converted here, and `read_stored` reads the others by their types.
    extensions = {name: str(version) for name, version in json_values.fields(body.get("extensions")).items()}
    rejected = tuple(json_codec.read_stored(RejectedParameter, row) for row in json_values.rows(body.get("rejected")))
    failure_line = json_values.text(body.get("not_run"))
    not_run = Failure.parse(failure_line) if failure_line else None
    return json_codec.read_stored(HostReport, body, extensions=extensions, rejected=rejected, not_run=not_run)
