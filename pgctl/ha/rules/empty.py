"""There is no data directory: this member creates the cluster, or clones the existing one.

It creates a cluster only if no member ever has, and if its configuration has a `bootstrap` section. If it waits for long,
the data may be on a member whose agent does not run: start that one first.
"""

from pgctl.ha.actions import bootstrap, data, waiting
from pgctl.ha.facts import cluster, creation, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

EMPTY = (
    # This comes before empty.20, so that this member's back-off does not delay the other members.
    rule(
        "empty.15",
        "this member failed to create the cluster: let any member try again",
        [server.leaderless, creation.bootstrap_failed],
        bootstrap.drop_bootstrap_lock,
    ),
    common.wait_after_failure("empty.20"),
    # Before empty.30, which would run initdb.
    rule(
        "empty.25",
        "this standby cluster does not exist yet: clone the remote primary",
        [
            server.leaderless,
            creation.never_initialized,
            creation.may_bootstrap,
            cluster.standby_cluster,
        ],
        bootstrap.clone_remote,
    ),
    rule(
        "empty.30",
        "this cluster does not exist yet: create it",
        [server.leaderless, creation.never_initialized, creation.may_bootstrap],
        bootstrap.bootstrap,
    ),
    rule("empty.40", "there is a leader: clone it", [cluster.leader_can_be_cloned], data.clone),
    rule(
        "empty.45",
        "the member that began to create this cluster is gone: let any member try again",
        [server.leaderless, creation.may_bootstrap, creation.bootstrap_abandoned],
        bootstrap.drop_bootstrap_lock,
    ),
    rule(
        "empty.50",
        "another member is creating this cluster: wait for a leader",
        [creation.bootstrap_under_way],
        waiting.wait_soon,
        waits.for_bootstrap,
    ),
    rule(
        "empty.55",
        "this standby cluster has no leader: clone the remote primary",
        [cluster.standby_cluster_abandoned],
        data.clone,
    ),
    rule(
        "empty.57",
        "there is no leader, and a replica method needs none: restore the data with it",
        [server.leaderless, creation.initialized, server.restorable],
        data.clone,
    ),
    rule(
        "empty.60",
        "the leader cannot be cloned yet: wait for it",
        [server.another_leads],
        waiting.wait_soon,
        waits.for_leader,
    ),
    rule("empty.90", "there is nothing to clone: wait for a leader", [], bootstrap.wait_for_source, waits.for_source),
)
