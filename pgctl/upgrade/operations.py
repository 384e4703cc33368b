"""What an agent can be asked about upgrades. A request names a version and no directory: the host chooses the binaries."""

from typing import Annotated, NamedTuple

from pgctl.model.features.upgrade import BACK, IN_PLACE, LIVE
from pgctl.model.values.json_codec import Form
from pgctl.rest.operation import NO_BODY, DryRun, Level, Operation
from pgctl.upgrade.host_report import read_host_report, write_host_report
from pgctl.upgrade.outdated import AgentRelease

_MAJOR = Form(
    lambda to: to if type(to) is int and 0 < to < 100 else None,
    problem="should be the number of a major version, such as 17",
)
_METHOD = Form(lambda way: way if way in (IN_PLACE, LIVE) else None, problem=f'should be "{IN_PLACE}", "{LIVE}" or "{BACK}"')
_REPORT = Form(read_host_report, write_host_report)
_LONG_TIMEOUT = 300.0
"""Seconds: `pg_upgrade --check` looks into every database."""


class CheckHost(NamedTuple):
    to: Annotated[int | None, _MAJOR] = None


class Upgrade(NamedTuple):
    to: Annotated[int, _MAJOR]
    way: Annotated[str, _METHOD] = IN_PLACE
    first: str | None = None
    copies: tuple[str, ...] = ()
    way_back: bool = False
    dry_run: bool = False


class RollBack(NamedTuple):
    copies: tuple[str, ...] = ()


CHECK_HOST = Operation("POST", "/upgrade-check", Level.OPERATE, CheckHost, _REPORT, _LONG_TIMEOUT)
RESTART_AGENT = Operation("POST", "/restart-agent", Level.OPERATE, DryRun, AgentRelease, 25)
CANCEL = Operation("POST", "/upgrade", Level.ADMINISTER, DryRun, str, verb={"cancel": True})
FALL_BACK = Operation("POST", "/upgrade", Level.ADMINISTER, DryRun, str, verb={"way": BACK, "force": True})
CHECK_ROLLBACK = Operation(
    "POST", "/upgrade", Level.ADMINISTER, DryRun, str, _LONG_TIMEOUT, verb={"way": BACK, "dry_run": True}
)
ROLL_BACK = Operation("POST", "/upgrade", Level.ADMINISTER, RollBack, str, verb={"way": BACK})
UPGRADE = Operation("POST", "/upgrade", Level.ADMINISTER, Upgrade, str)
FINISH = Operation("DELETE", "/upgrade", Level.ADMINISTER, NO_BODY, str, _LONG_TIMEOUT)
