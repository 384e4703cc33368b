"""This member holds the leader lock of a standby cluster: its server is a standby of the remote primary.

The cluster's other members follow this one. If the remote primary sends nothing, the server stays up for reading.
"""

from pgctl.ha.actions import data, server_jobs, standby_cluster, waiting
from pgctl.ha.facts import cluster, jobs, leadership, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

STANDBY_LEAD = (
    rule(
        "standby_lead.20",
        "this is a standby cluster now, and its leader is a primary: shut it down",
        [server.primary],
        standby_cluster.stop_primary,
    ),
    rule("standby_lead.30", "the server is overdue to end: stop it", [server.overdue_to_end], server_jobs.stop_now),
    rule(
        "standby_lead.35",
        "the last attempt just failed: wait",
        [server.standby, server.failed_recently],
        waiting.wait_for_retry,
        waits.for_retry,
    ),
    rule(
        "standby_lead.40",
        "the data has diverged from the remote primary's: rewind it",
        [server.standby, server.diverged, server.rewind_due],
        data.rewind,
    ),
    rule(
        "standby_lead.45",
        "the data can no longer follow the remote primary: reinitialize this member",
        [cluster.cannot_follow, server.rebuild_allowed],
        standby_cluster.clone_remote,
    ),
    # Every rule below needs a running standby.
    rule(
        "standby_lead.50",
        "the server is not ready: wait",
        [~server.standby],
        standby_cluster.wait_for_server,
        waits.for_server,
    ),
    common.name_candidate("standby_lead.55"),
    rule(
        "standby_lead.60",
        "the requested switchover or failover is not possible: close the request, and say why",
        [leadership.request_impossible],
        standby_cluster.close_failover_request,
    ),
    rule(
        "standby_lead.70",
        "another leader is requested, and can take over: release the leader lock",
        [leadership.asked_to_hand_over],
        standby_cluster.give_up,
    ),
    rule("standby_lead.75", "a restart is requested: restart the server", [jobs.restart_requested], server_jobs.restart),
    rule(
        "standby_lead.80",
        "replay waits for a restart with the remote primary's higher setting: restart the server",
        [server.replay_needs_restart],
        server_jobs.restart,
    ),
    rule(
        "standby_lead.85",
        "the remote primary sends no WAL: stay up, and wait for it",
        [cluster.remote_stream_lost],
        standby_cluster.wait_for_remote,
        waits.for_remote_primary,
    ),
    rule("standby_lead.90", "all is well: this standby follows the remote primary", [], standby_cluster.keep),
)
