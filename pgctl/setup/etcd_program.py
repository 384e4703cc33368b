"""Checks which version of etcd this host has installed, and restarts etcd to run it.

An agent may not control systemd. But etcd runs as the same user, so the agent stops it and systemd starts it again.
"""

import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pgctl.config.sections import Configuration
from pgctl.model.reports import etcd_status
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup import admission, etcd_members, host, obstacles

_REQUEST_TIMEOUT = Seconds(3.0)
_START_TIMEOUT = 60.0
_POLL_INTERVAL = Seconds(0.3)


def _probe(own: Configuration, clock: Clock) -> EtcdHost:
    """Returns the state of this host's etcd, or an empty report if the cluster uses another DCS."""
    if own.store.options.get("cacert") != own.rest.cafile:
        return EtcdHost()  # the DCS is elsewhere
    layout = admission.layout_of(own)
    voters = etcd_members.read_voting_members(own.store.options, clock, _REQUEST_TIMEOUT)
    has_snapshot = any(Path(layout.etcd_data).glob("member/snap/*.snap"))
    report = etcd_status.host_report(voters, own.agent.name, _installed_version(), snapshot=has_snapshot)
    return report._replace(reconfigured=os.path.exists(layout.etcd_changed))


def _installed_version() -> str:
    return host.run(("etcd", "--version"), timeout=10.0).partition("\n")[0].rpartition(" ")[2]


def check_version(name: str, installed: str, options: Mapping[str, object], clock: Clock) -> None:
    """Raises ConfigError if the installed version cannot run with those of the other hosts that answer."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        problem = obstacles.etcd_conflict(
            name, installed, etcd_members.read_voting_members(options, clock, _REQUEST_TIMEOUT)
        )
        if problem is not None:
            raise ConfigError(
                problem,
                hint="Install the version of the other hosts here, or name it with --etcd, and run the same command again.",
            )


def restart(own: Configuration, clock: Clock, *, dry_run: bool) -> EtcdHost:
    """Restarts etcd if it is outdated and all its members are healthy, and waits until they are again.

    `dry_run` only reports. etcd hands over its leadership as it stops. Raises PgctlError.
    """
    report = _probe(own, clock)
    if dry_run or report.problem or not report.outdated:
        return report
    old_pid = host.main_pid("pgctl-etcd")
    if not old_pid:
        raise PgctlError("the unit pgctl-etcd does not run", hint="On that host: systemctl status pgctl-etcd.")
    os.kill(old_pid, signal.SIGTERM)
    Path(admission.layout_of(own).etcd_changed).unlink(missing_ok=True)
    deadline = clock.now() + _START_TIMEOUT
    while clock.now() < deadline:
        clock.sleep(_POLL_INTERVAL)
        with suppress(StoreUnreachable, OutcomeUnknown):
            restarted = host.main_pid("pgctl-etcd") not in (0, old_pid)
            after = _probe(own, clock)
            if restarted and after.running == report.installed and not after.problem:
                return after
    raise PgctlError(
        f"etcd {report.installed} is not up after {_START_TIMEOUT:.0f} s", hint="On that host: journalctl -u pgctl-etcd."
    )
