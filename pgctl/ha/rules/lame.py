"""This member holds the leader lock, and its server does not run: the cluster accepts no writes.

After a crash the agent starts the server again. If that does not help [in
time](../reference/failover.md#a-primary-that-crashes), another member takes over. In a switchover the leader lock
goes to a member that has all WAL. Before that, a guard releases the leader lock if the data here cannot serve the cluster.
"""

from pgctl.ha.actions import data, lead, server_jobs, standby_cluster, waiting
from pgctl.ha.facts import cluster, leadership, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

LAME = (
    # This comes first, because the server is down on purpose. Every rule below would start it or release the lock.
    common.hand_over("lame.10"),
    rule(
        "lame.11",
        "a failover is requested, and the server is down without a clean handover: release the leader lock",
        [leadership.failover_held_up],
        lead.release,
    ),
    rule(
        "lame.17",
        "the required watchdog cannot be used: release the leader lock",
        [server.watchdog_failed],
        lead.release,
    ),
    # Before any start: a primary on stale data would write other WAL at positions that a standby already has.
    rule(
        "lame.19",
        "the data here may be stale, and a member that is not up yet may have more WAL: release the leader lock",
        [leadership.recovering_member_awaited],
        lead.release_to_newer_data,
    ),
    # This comes before lame.25, so that the back-off after a failed start does not delay a failover.
    rule(
        "lame.20",
        "the server does not come up, or not for long, and another member can take over: release the leader lock",
        [server.recovery_failed, leadership.candidate_available],
        lead.give_way,
    ),
    common.wait_after_failure("lame.25"),
    rule(
        "lame.40",
        "the data has diverged from the remote primary's: rewind it",
        [server.diverged, server.rewindable],
        data.rewind,
    ),
    rule(
        "lame.50",
        "this is a standby cluster now, and its primary is stopped: start it as a standby",
        [cluster.standby_cluster, server.cleanly_stopped],
        standby_cluster.become_standby,
    ),
    rule(
        "lame.60",
        "this member is the leader of a standby cluster, and its server is down: start it",
        [cluster.standby_cluster],
        standby_cluster.start,
    ),
    # The fence would stop a primary that starts now.
    rule(
        "lame.80",
        "the lease is about to end: wait until it is renewed or lost",
        [server.lease_nearly_out],
        waiting.wait_soon,
        waits.for_lease,
    ),
    rule("lame.90", "this member holds the leader lock, and its server is down: start it", [], server_jobs.restart_in_place),
)
