"""The data here is at the target of a point-in-time recovery, or such a recovery is requested.

The server is recovered to that target and stays there for reading. This member has no upstream, and cannot take over by
itself. `pgctl reinit` makes it a standby again. `pgctl recover` without `--only` makes it the leader, and the whole cluster
continues from there. The rules that start or finish such a recovery are those of `pgctl.backup`.
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile, server_jobs
from pgctl.ha.facts import cluster, jobs, server
from pgctl.ha.replication import upstreams
from pgctl.ha.rules import common, waits
from pgctl.ha.types.jobs import StartStandby
from pgctl.ha.types.rule import Plan, local_rule
from pgctl.ha.types.view import View
from pgctl.model.server.server_config import ServerConfig


def start(view: View) -> Plan:
    """Starts the server, which stays at its recovery target."""
    return server_jobs.start_job(view, StartStandby(conf=conf(view)), view.server.restored_to)


def start_on_request(view: View) -> Plan:
    """Starts the server for a request to restart it, which then gets the result."""
    return server_jobs.restart_as(view, primary=False, at_once=True)


def keep(view: View) -> Plan:
    """Leaves the server at its recovery target for reading, and keeps its configuration up to date."""
    effects = (
        *reconcile.set_fence(view, armed=False),
        *reconcile.write_conf(view, conf(view)),
        *reconcile.publish_member(view),
    )
    return Plan(effects, reason=view.server.restored_to)


def conf(view: View) -> ServerConfig:
    """Returns the configuration of a standby without an upstream.

    The recovery target is kept beside the data (`postgresql.config.recovery_target`).
    """
    return replace(upstreams.standby_conf(view), upstream=None)


RESTORED = (
    common.release_from_commits("restored.20"),
    common.reinitialize("restored.40"),
    common.wait_after_failure("restored.50"),
    common.restart("restored.60"),
    local_rule(
        "restored.62",
        "a restart is requested, and the server is down: start it",
        [jobs.restart_requested, server.server_down],
        start_on_request,
    ),
    local_rule(
        "restored.65",
        "paused, and the server is down: leave it so",
        [cluster.paused, server.server_down],
        reconcile.publish_only,
        waits.for_resume,
    ),
    local_rule("restored.70", "the server is down: start it", [server.server_down], start),
    local_rule(
        "restored.90", "the data is at a recovery target: leave the server there for reading", [], keep, waits.for_reinit
    ),
)
