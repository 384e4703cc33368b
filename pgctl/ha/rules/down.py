"""The server does not run, and this member does not hold the leader lock: it is to follow the leader.

The agent starts it. Data that has diverged from the leader's is rewound first, or reinitialized if that is allowed. If the
server does not start, the agent keeps its data and tries again, after longer and longer waits. `pgctl list` and the server's
log say why it failed.
"""

from pgctl.ha.actions import data, reconcile, server_jobs, waiting
from pgctl.ha.facts import backup, cluster, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import Plan, rule
from pgctl.ha.types.view import View


def quiet(view: View) -> Plan:
    """Leaves the data directory alone, and only keeps the member key up to date."""
    return reconcile.publish_only(view)


DOWN = (
    common.finish_bootstrap("down.05"),
    # Each member keeps a copy of the settings. This comes before any start, which would use the older ones in the DCS.
    rule(
        "down.07",
        "the DCS has older settings than the copy here: write the copy back",
        [cluster.newer_settings_here],
        reconcile.restore_settings,
    ),
    # This comes before down.25, so that the back-off after a failure does not delay an operator's request.
    common.reinitialize("down.22"),
    common.wait_after_failure("down.25"),
    # The server is not started yet, because without a leader it has no upstream, and no timeline to compare its own with.
    rule(
        "down.40",
        "this member has just handed over: wait for the new leader",
        [server.handed_over_recently],
        waiting.wait_soon,
        waits.for_candidate,
    ),
    # The cheapest repair is tried first: a rewind, then a start that shows whether any repair is needed, then a new clone.
    common.rewind("down.50"),
    rule(
        "down.55",
        "the data may have diverged from the leader's: start the server without an upstream to find out",
        [cluster.diverged_from_leader, server.recovery_decides],
        data.recover_alone,
    ),
    rule(
        "down.60",
        "the data has diverged from the leader's, and cannot be rewound: reinitialize this member",
        [cluster.diverged_from_leader, server.rebuild_allowed, cluster.leader_can_be_cloned],
        data.rebuild,
    ),
    # After pg_resetwal on the leader, the server is started for reading instead. `reset_guard` keeps all WAL from it.
    rule(
        "down.65",
        "the data has diverged from the leader's: an operator must reinitialize this member",
        [cluster.diverged_from_leader, ~backup.readable_after_reset],
        data.wait_for_operator,
        waits.for_reinit,
    ),
    common.release_backup("down.66"),
    rule(
        "down.67",
        "a backup was restored here, and there is another leader: start it as a standby, without the configured recovery",
        [server.server_down, backup.restored],
        server_jobs.start_standby,
    ),
    rule("down.70", "the server is down: start it as a standby", [server.server_down], server_jobs.start_standby),
    rule("down.90", "the data directory cannot be used: wait for an operator", [], quiet, waits.for_usable_directory),
)
