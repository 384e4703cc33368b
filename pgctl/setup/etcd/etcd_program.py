"""Checks which version of etcd this host has installed, and restarts etcd to run it.

An agent may not control systemd. But etcd runs as the same user, so the agent stops it and systemd starts it again.

The running etcd is *outdated* if another version is installed, or if its configuration has changed since it started. Whoever
changes the configuration notes that by creating the file `layout.etcd_changed`.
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
from pgctl.setup.certificates import admission
from pgctl.setup.etcd import etcd_members
from pgctl.setup.planning import obstacles
from pgctl.setup.system import host

_REQUEST_TIMEOUT = Seconds(3.0)
_START_TIMEOUT = 60.0
_POLL_INTERVAL = Seconds(0.3)


def _probe(config: Configuration, clock: Clock) -> EtcdHost:
    """Returns the state of this host's etcd, or an empty report if the cluster uses another DCS."""
    has_own_etcd = config.store.options.get("cacert") == config.rest.cafile  # that shares its CA with the REST API
    if not has_own_etcd:
        return EtcdHost()
    layout = admission.layout_of(config)
    voters = etcd_members.read_voting_members(config.store.options, clock, _REQUEST_TIMEOUT)
    has_snapshot = any(Path(layout.etcd_data).glob("member/snap/*.snap"))
    report = etcd_status.host_report(voters, config.agent.name, _installed_version(), has_snapshot=has_snapshot)
    return report._replace(reconfigured=os.path.exists(layout.etcd_changed))


def _installed_version() -> str:
    """Returns the last word of a first line such as "etcd Version: 3.5.16"."""
    return host.run(("etcd", "--version"), timeout=10.0).partition("\n")[0].rpartition(" ")[2]


def check_version(name: str, installed_version: str, options: Mapping[str, object], clock: Clock) -> None:
    """Raises ConfigError if the installed version cannot run with those of the other hosts that answer."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        problem = obstacles.etcd_conflict(
            name, installed_version, etcd_members.read_voting_members(options, clock, _REQUEST_TIMEOUT)
        )
        if problem is not None:
            raise ConfigError(
                problem,
                hint="Install the version of the other hosts here, or name it with --etcd, and run the same command again.",
            )


def restart(config: Configuration, clock: Clock, *, dry_run: bool) -> EtcdHost:
    """Restarts this host's etcd if it is outdated and all members are healthy, and waits until all are healthy again.

    With `dry_run` it only returns the report. If this etcd is the leader, it hands that role over as it stops.
    Raises PgctlError.
    """
    report = _probe(config, clock)
    if dry_run or report.problem or not report.outdated:
        return report
    old_pid = host.main_pid("pgctl-etcd")
    if not old_pid:
        raise PgctlError("the unit pgctl-etcd does not run", hint="On that host: systemctl status pgctl-etcd.")
    os.kill(old_pid, signal.SIGTERM)
    Path(admission.layout_of(config).etcd_changed).unlink(missing_ok=True)
    deadline = clock.now() + _START_TIMEOUT
    while clock.now() < deadline:
        clock.sleep(_POLL_INTERVAL)
        with suppress(StoreUnreachable, OutcomeUnknown):
            is_restarted = host.main_pid("pgctl-etcd") not in (0, old_pid)  # 0 while it does not run
            new_report = _probe(config, clock)
            if is_restarted and new_report.running == report.installed and not new_report.problem:
                return new_report
    raise OutcomeUnknown(
        f"etcd {report.installed} is not up after {_START_TIMEOUT:.0f} s", hint="On that host: journalctl -u pgctl-etcd."
    )
