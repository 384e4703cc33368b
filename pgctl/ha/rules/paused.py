"""The cluster is paused, and this member holds the leader lock.

The agent leaves the server as it is, and no member takes over if it fails. It still renews the lease, and carries out
requests: a restart, or a switchover to a named member.
"""

from pgctl.ha.actions import pause, standby_cluster, switchover, sync
from pgctl.ha.facts import cluster, jobs, leadership, server
from pgctl.ha.rules import common, waits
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
        waits.for_catch_up,
    ),
    rule(
        "paused.60",
        "another leader is requested: shut the primary down to hand over",
        [server.primary, leadership.asked_to_hand_over],
        switchover.step_aside,
    ),
    rule(
        "paused.65",
        "another leader is requested for this standby cluster: release the leader lock",
        [server.standby, cluster.standby_cluster, leadership.asked_to_hand_over],
        standby_cluster.give_up,
    ),
    rule(
        "paused.67",
        "this member is asked to take over: name it in `/sync`, and promote it",
        [server.standby, cluster.synchronous, leadership.asked_to_lead, leadership.eligible_on_request],
        sync.prepare_and_promote,
    ),
    rule(
        "paused.68",
        "a restart is requested, and the server serves no clients: start it again",
        [jobs.restart_requested, jobs.serves_nobody, ~jobs.data_in_doubt],
        pause.start_again,
    ),
    # Before paused.70, so that the operator gets an answer.
    rule(
        "paused.69",
        "a restart is requested, and the data must not be started as it is: say why",
        [jobs.restart_requested, jobs.data_in_doubt],
        pause.refuse_request,
    ),
    # No rule starts or promotes the server in a pause, so the lock would only keep out a primary promoted by hand.
    rule(
        "paused.70",
        "this member holds the leader lock, but its server lacks the role of a leader: release the leader lock",
        [cluster.lacks_leader_role],
        pause.release,
    ),
    common.restart("paused.75"),
    rule("paused.90", "paused: leave the server as it is", [], pause.leave, waits.for_resume),
)
