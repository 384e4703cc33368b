"""This module applies `pgctl.upgrade.postgresql` to the agent's own server, with that server's present configuration."""

from collections.abc import Callable
from dataclasses import replace

from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.run import Cancelled
from pgctl.postgresql.server import Server
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.postgresql import host
from pgctl.upgrade.postgresql.archiver import Archiver
from pgctl.upgrade.postgresql.in_place import DataUpgrade
from pgctl.upgrade.postgresql.live import LiveUpgrade


def data_upgrade(server: Server) -> DataUpgrade:
    """Returns the object that upgrades the server's data directory with pg_upgrade."""
    return DataUpgrade(server.configured())


def archiver(server: Server) -> Archiver:
    """Returns the object that watches the server's archiver."""
    return Archiver(server.configured())


def live_upgrade(server: Server, report: Callable[[UpgradeProgress], None] = lambda _: None) -> LiveUpgrade:
    """Returns the object that runs the steps of a live upgrade on the server. `report` is called with their progress."""
    return LiveUpgrade(server.configured(), report)


def report(server: Server, major: int | None, budget: Seconds, cancelled: Cancelled) -> HostReport:
    """Reports whether this host is ready for an upgrade to `major`, or with None for a minor upgrade.

    Takes seconds: call it in a thread of its own. Raises ServerError, also if the server is down.
    """
    postmaster = postmasters.find(server.instance)
    if postmaster is None:
        raise ServerError("the server does not run")
    instance = replace(server.configured(), cancelled=cancelled)
    return host.inspect_host(instance, postmaster.pid, major, instance.after(budget))
