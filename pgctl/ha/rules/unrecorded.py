"""There is no leader, the server here runs, and the DCS does not know which cluster this is.

This is so when pgctl takes over running servers, or when the DCS has lost its data. The primary records the cluster's system
identifier and acquires the leader lock. If no primary is left, a standby records it after two lease times: before that,
start every member whose data may be newer. With synchronous replication the election then waits for the last known leader
and its synchronous standbys.
"""

from pgctl.ha.actions import bootstrap, lead
from pgctl.ha.facts import cluster, creation, leadership, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

UNRECORDED = (
    common.finish_bootstrap("unrecorded.05"),
    rule(
        "unrecorded.10",
        "the server is a primary, and the DCS does not know the cluster: record it, and acquire the leader lock",
        [server.primary, creation.free_to_bootstrap],
        lead.adopt,
    ),
    rule(
        "unrecorded.20",
        "the server is a standby, and the DCS does not know this standby cluster: record it, and acquire the leader lock",
        [
            server.standby,
            cluster.standby_cluster,
            creation.free_to_bootstrap,
            leadership.free_to_lead,
        ],
        lead.adopt,
    ),
    rule(
        "unrecorded.90",
        "the DCS does not know the cluster: wait for its primary to record it",
        [],
        bootstrap.await_record,
        waits.for_record,
    ),
)
