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

_ANSWER_WITHIN = Seconds(3.0)
_UP_WITHIN = 60.0
_PAUSE = Seconds(0.3)


def _probe(own: Configuration, clock: Clock) -> EtcdHost:
    if own.store.options.get("cacert") != own.rest.cafile:
        return EtcdHost()  # the DCS is elsewhere
    layout, voters = admission.layout_of(own), etcd_members.read_voting_members(own.store.options, clock, _ANSWER_WITHIN)
    snapshot = any(Path(layout.etcd_data).glob("member/snap/*.snap"))
    found = etcd_status.host_report(voters, own.agent.name, _installed(), snapshot=snapshot)
    return found._replace(reconfigured=os.path.exists(layout.etcd_changed))


def _installed() -> str:
    return host.run(("etcd", "--version"), timeout=10.0).partition("\n")[0].rpartition(" ")[2]


def check(name: str, installed: str, options: Mapping[str, object], clock: Clock) -> None:
    """Raises ConfigError if the installed version cannot run with those of the other hosts that answer."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        problem = obstacles.etcd_conflict(name, installed, etcd_members.read_voting_members(options, clock, _ANSWER_WITHIN))
        if problem is not None:
            raise ConfigError(
                problem,
                hint="Install the version of the other hosts here, or name it with --etcd, and run the same command again.",
            )


def restart(own: Configuration, clock: Clock, *, dry_run: bool) -> EtcdHost:
    """Restarts etcd if it is outdated and all its members are healthy, and waits until they are again.

    `dry_run` only reports. etcd hands over its leadership as it stops. Raises PgctlError.
    """
    found = _probe(own, clock)
    if dry_run or found.problem or not found.outdated:
        return found
    number = host.main_process("pgctl-etcd")
    if not number:
        raise PgctlError("the unit pgctl-etcd does not run", hint="On that host: systemctl status pgctl-etcd.")
    os.kill(number, signal.SIGTERM)
    Path(admission.layout_of(own).etcd_changed).unlink(missing_ok=True)
    deadline = clock.now() + _UP_WITHIN
    while clock.now() < deadline:
        clock.sleep(_PAUSE)
        with suppress(StoreUnreachable, OutcomeUnknown):
            restarted, after = host.main_process("pgctl-etcd") not in (0, number), _probe(own, clock)
            if restarted and after.running == found.installed and not after.problem:
                return after
    raise PgctlError(
        f"etcd {found.installed} is not up after {_UP_WITHIN:.0f} s", hint="On that host: journalctl -u pgctl-etcd."
    )
