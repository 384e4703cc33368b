"""The cluster is paused, and this member holds the lease.

The agent leaves the server as it is, and no member takes over if it fails. It still renews the lease, and carries out
orders: a restart, or a switchover to a named member.
"""

from pgctl.ha.actions import pause, standby_cluster, switchover, sync
from pgctl.ha.facts import cluster, jobs, leadership, server
from pgctl.ha.rules import common
from pgctl.ha.types.rule import rule

PAUSED = (
    common.hand_over("paused.10"),
    rule(
        "paused.15",
        "the switchover under way would lose data: cancel it",
        [leadership.switchover_failed],
        pause.close_failover_request,
    ),
    common.close_request("paused.50"),
    rule(
        "paused.55",
        "another leader is requested, and a standby is still catching up: wait a moment",
        [leadership.candidate_catching_up],
        pause.leave_soon,
    ),
    rule(
        "paused.60",
        "another leader is requested: shut the primary down to hand over",
        [server.primary, leadership.asked_to_hand_over],
        switchover.step_aside,
    ),
    rule(
        "paused.65",
        "another leader is requested for this standby cluster: give up the lead",
        [server.standby, cluster.standby_cluster, leadership.asked_to_hand_over],
        standby_cluster.give_up,
    ),
    rule(
        "paused.67",
        "this member is asked to lead: name it in `/sync`, and promote it",
        [server.standby, cluster.synchronous, leadership.asked_to_lead, leadership.eligible_on_request],
        sync.prepare_and_promote,
    ),
    rule(
        "paused.68",
        "a restart is ordered, and the server serves no clients: start it again",
        [jobs.restart_requested, jobs.serves_nobody, ~jobs.data_in_doubt],
        pause.start_again,
    ),
    rule(
        "paused.69",
        "a restart is ordered, and the data must not be started as it is: say why",
        [jobs.restart_requested, jobs.data_in_doubt],
        pause.refuse_request,
    ),
    rule(
        "paused.70",
        "this member holds the lease, but its server has not the role of a leader: give up the lead",
        [cluster.lacks_leader_role],
        pause.release,
    ),
    common.restart("paused.75"),
    rule("paused.90", "paused: leave the server as it is", [], pause.leave),
)
