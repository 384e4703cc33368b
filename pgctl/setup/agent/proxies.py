"""The agent's part in the cluster's choice of proxies: it says whether this host can follow, and wakes the follower.

Only root can start the proxies, so pgctl-proxy.service does that, and takes its settings from the DCS alone. A host without
proxies runs no such process: pgctl-proxy.path starts it when the agent writes a file. Later changes reach it by the
agent's `heartbeat`.
"""

from contextlib import suppress
from pathlib import Path

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.config.layout import Layout
from pgctl.dcs import keys
from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import net
from pgctl.primitives.errors import PgctlError
from pgctl.setup import admission, ca, renewal
from pgctl.setup.operations import CheckProxies
from pgctl.setup.proxy import heartbeat, standing
from pgctl.setup.proxy import services as proxy_services
from pgctl.setup.proxy.standing import Standing

_TRIGGER_FILE = Path("/run/pgctl/proxies.wanted")
_HEARTBEAT_SLACK = 15.0
"""Seconds by which the next cycle, and the heartbeat after it, may be late."""


def answer(services: SharedServices, command: Command[CheckProxies]) -> Standing:
    """Changes nothing."""
    own = services.own.read()
    proxy = command.body.proxy
    if not renewal.has_ca(own):
        return Standing(abstains="was not made by `pgctl setup` or `pgctl join`")
    if proxy.hosts and standing.is_removed(admission.layout_of(own)):
        return Standing(abstains="had its proxies removed")
    try:
        if proxy.hosts:
            proxy_services.check(proxy)
    except PgctlError as error:
        return Standing(error.message, error.hint)
    holds = bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
    return Standing(applied=standing.is_applied(proxy), behaviours=standing.read_behaviours(), holds_address=holds)


def wake_follower(cluster: Cluster | None, layout: Layout, wanted: Path = _TRIGGER_FILE) -> None:
    """Repeats that until the follower has enabled itself. An agent that systemd has not started lacks the directory."""
    if cluster is None or cluster.config is None:
        return
    with suppress(OSError):
        if not cluster.config.get("proxy"):
            Path(standing.removed_file(layout)).unlink(missing_ok=True)
        elif not standing.has_follower() and not standing.is_removed(layout):
            wanted.write_bytes(b"")


def write_heartbeat(view: View, path: str = heartbeat.PATH) -> None:
    """Reports which settings and drains that cycle has read. If this fails, pgctl-proxy.service watches the DCS itself."""
    cluster = view.cluster
    if cluster is None or cluster.config is None:
        return
    # A DCS that was restored from a snapshot uses its revisions again.
    version = ca.digest(ascii((cluster.revision(keys.CONFIG), cluster.config, cluster.revision(keys.DRAINS))))
    with suppress(OSError):
        heartbeat.write(version, view.now + view.settings.loop_wait + _HEARTBEAT_SLACK, path)
