"""These are the REST operations of upgrades, and the bodies of their requests.

A request names a version and never a directory, because each host chooses its own binaries. Several operations share
`POST /upgrade`; the fields in `verb` tell them apart.

An `Operation` lists the HTTP method, the path, the required permission, the forms of the request and of the answer, and
perhaps a timeout in seconds. A `Form` parses a JSON value, and gives None for an invalid one.
"""

from typing import Annotated, NamedTuple

from pgctl.model.features.upgrade import BACK, IN_PLACE, LIVE
from pgctl.model.values.json_codec import Form, Key
from pgctl.rest.operation import NO_BODY, DryRun, Level, Operation
from pgctl.upgrade.host_report import read_host_report, write_host_report
from pgctl.upgrade.outdated import AgentRelease

_MAJOR = Form(
    lambda to: to if type(to) is int and 0 < to < 100 else None,
    problem="should be the number of a major version, such as 17",
)
# The error names "back" too, although such a request matches one of the rollback operations below.
_METHOD = Form(
    lambda method: method if method in (IN_PLACE, LIVE) else None, problem=f'should be "{IN_PLACE}", "{LIVE}" or "{BACK}"'
)
_REPORT = Form(read_host_report, write_host_report)
_LONG_TIMEOUT = 300.0
"""Seconds for the slow operations, such as `pg_upgrade --check`, which looks into every database."""

ARCHIVE_LAST_WAL = "archive the last WAL"
"""An agent publishes a failure of this work if its primary has stopped for another version with WAL left to archive."""


class CheckHost(NamedTuple):
    """This asks for a `HostReport` on the major version `to`, by default on the running one."""

    to: Annotated[int | None, _MAJOR] = None


class Upgrade(NamedTuple):
    """This requests an upgrade to the major version `to`."""

    to: Annotated[int, _MAJOR]
    method: Annotated[str, _METHOD, Key("way")] = IN_PLACE
    """The method: in place, or live."""
    new_primary: Annotated[str | None, Key("first")] = None
    """Live: the standby that gets the new version first, and becomes the primary. By default the leader chooses it."""
    copies: tuple[str, ...] = ()
    """Live: the standbys that have the disk space to clone the new version before the handover."""
    keeps_rollback: Annotated[bool, Key("way_back")] = False
    """Live: whether the former leader keeps the old version, so that the cluster can roll back."""
    dry_run: bool = False


class RollBack(NamedTuple):
    """This requests the rollback. `copies` have the disk space to clone the former version before the handover."""

    copies: tuple[str, ...] = ()


CHECK_HOST = Operation("POST", "/upgrade-check", Level.OPERATE, CheckHost, _REPORT, _LONG_TIMEOUT, is_question=True)
RESTART_AGENT = Operation("POST", "/restart-agent", Level.OPERATE, DryRun, AgentRelease, 25)
CANCEL = Operation("POST", "/upgrade", Level.ADMINISTER, DryRun, str, verb={"cancel": True})
TRY_WRITE = Operation("POST", "/upgrade", Level.ADMINISTER, DryRun, str, 5, verb={"trial_write": True, "dry_run": True})
FALL_BACK = Operation("POST", "/upgrade", Level.ADMINISTER, DryRun, str, verb={"way": BACK, "force": True})
CHECK_ROLLBACK = Operation(
    "POST", "/upgrade", Level.ADMINISTER, DryRun, str, _LONG_TIMEOUT, verb={"way": BACK, "dry_run": True}
)
ROLL_BACK = Operation("POST", "/upgrade", Level.ADMINISTER, RollBack, str, verb={"way": BACK})
UPGRADE = Operation("POST", "/upgrade", Level.ADMINISTER, Upgrade, str)
FINISH = Operation("DELETE", "/upgrade", Level.ADMINISTER, NO_BODY, str, _LONG_TIMEOUT)
