"""The agent's part in running the proxies: it reports whether this host can run them, and has their service started.

Only root can start the proxies, so pgctl-proxy.service does that. Its *follower* process applies the setting `proxy`, which
it reads from the DCS alone. On a host without proxies the service does not run: pgctl-proxy.path starts it when the agent
writes the trigger file. The service learns of later changes by the agent's `heartbeat` file.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.config.layout import Layout
from pgctl.dcs import keys
from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Cluster, Revision
from pgctl.model.values import json_values
from pgctl.primitives import net
from pgctl.primitives.errors import PgctlError
from pgctl.setup.certificates import admission, ca, renewal
from pgctl.setup.operations import CheckProxies
from pgctl.setup.proxy import heartbeat, standing
from pgctl.setup.proxy import services as proxy_services
from pgctl.setup.proxy.standing import Standing

_TRIGGER_FILE = Path("/run/pgctl/proxies.wanted")
_HEARTBEAT_SLACK = 15.0
"""Seconds by which the next cycle, and the heartbeat after it, may be late."""


def answer(services: SharedServices, command: Command[CheckProxies]) -> Standing:
    """Answers whether this host can run the proxies of the request, and whether it already does. Changes nothing."""
    config = services.own.read()
    proxy = command.body.proxy
    if not renewal.has_ca(config):
        return Standing(abstains="was not made by `pgctl setup` or `pgctl join`")
    if proxy.hosts and standing.is_removed(admission.layout_of(config)):
        return Standing(abstains="had its proxies removed")
    try:
        if proxy.hosts:
            proxy_services.check(proxy)
    except PgctlError as error:
        return Standing(error=error.message, hint=error.hint)
    holds_address = bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
    return Standing(applied=standing.is_applied(proxy), behaviours=standing.read_behaviours(), holds_address=holds_address)


def wake_follower(cluster: Cluster | None, layout: Layout, trigger_file: Path = _TRIGGER_FILE) -> None:
    """Writes the trigger file if the cluster has proxies and the follower has not enabled itself yet.

    Once the cluster has no proxies, it deletes the note that this host's were removed. Errors are ignored, because the
    directory of the trigger file is missing if the agent was not started by systemd.
    """
    if cluster is None or cluster.config is None:
        return
    with suppress(OSError):
        if not cluster.config.get("proxy"):
            Path(standing.removed_file(layout)).unlink(missing_ok=True)
        elif not standing.has_follower() and not standing.is_removed(layout):
            trigger_file.write_bytes(b"")


class _Reading(NamedTuple):
    """The settings and drains as a cycle has read them.

    The revisions alone would not do, because a DCS that was restored from a snapshot uses them again.
    """

    config_revision: Revision
    config: Mapping[str, object]
    drains_revision: Revision


class HeartbeatWriter:
    """Writes the heartbeat, whose version changes whenever the follower may have work."""

    def __init__(self, path: str = heartbeat.PATH) -> None:
        self._path = path
        self._last_reading: _Reading | None = None
        self._version = ""

    def write(self, view: View) -> None:
        """Notes which settings and drains the cycle has read. If this fails, pgctl-proxy.service watches the DCS itself."""
        cluster = view.cluster
        if cluster is None or cluster.config is None:
            return
        reading = _Reading(cluster.revision(keys.CONFIG), cluster.config, cluster.revision(keys.DRAINS))
        if self._last_reading is None or _may_concern_proxies(self._last_reading, reading):
            self._version = ca.digest(ascii(reading))
        self._last_reading = reading
        with suppress(OSError):
            heartbeat.write(self._version, view.now + view.settings.loop_wait + _HEARTBEAT_SLACK, self._path)


def _may_concern_proxies(old: _Reading, new: _Reading) -> bool:
    """Returns whether anything has changed besides the roles of a pair's clusters.

    A switch between the sites stores several steps while clients wait. The proxies find the primary by their health checks,
    and a follower for each step would only take processor time from the switch.
    """
    if old.config == new.config:  # with another revision, a follower may have read a change that was undone since
        return old != new
    return old.drains_revision != new.drains_revision or _without_roles(old.config) != _without_roles(new.config)


def _without_roles(config: Mapping[str, object]) -> Mapping[str, object]:
    """Returns the settings without `standby_cluster`, and with only the partner's proxies in place of `pair`."""
    return {**config, "standby_cluster": None, "pair": json_values.fields(config.get("pair")).get("proxy")}
