"""The cluster is paused, and this member does not hold the leader lock.

The agent leaves the server as it is, running or not, and carries out requests: a restart, which also starts a server that is
down, a reinitialization, or a failover to this member. Without a leader, a running primary acquires the leader lock. A guard
stops a primary that a requested failover has replaced.

Data that has diverged is not rewound, not even for a restart. A pause is how an operator keeps it, to copy its commits.
"""

from pgctl.ha.actions import lead, pause, server_jobs
from pgctl.ha.facts import cluster, jobs, leadership, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

RESTING = (
    # An operator has promoted or started the server by hand.
    rule(
        "resting.30",
        "there is no leader, and the server here is a primary: acquire the leader lock",
        [server.leaderless, server.primary, ~cluster.foreign_data],
        lead.acquire_lock,
    ),
    rule(
        "resting.40",
        "there is no leader, and this member is asked to take over: acquire the leader lock",
        [server.leaderless, leadership.asked_to_lead, server.standby, leadership.eligible_on_request],
        lead.take_over,
    ),
    rule(
        "resting.50",
        "a restart of the primary is requested, and there is no leader: acquire the leader lock, then start it",
        [
            jobs.restart_requested,
            server.leaderless,
            jobs.serves_nobody,
            jobs.was_primary,
            ~server.handed_over_recently,
            ~leadership.cluster_moved_on,
            ~cluster.standby_cluster,
            ~cluster.foreign_data,
            ~jobs.data_in_doubt,
        ],
        lead.acquire_lock,
    ),
    # Before the rules that stop or start the server: commits on the primary would hang meanwhile.
    common.release_from_commits("resting.72"),
    common.release_backup("resting.73"),
    rule(
        "resting.75",
        "a restart is requested: restart the server",
        [jobs.restart_requested, server.up, ~jobs.data_in_doubt],
        server_jobs.restart,
    ),
    rule(
        "resting.78",
        "a restart is requested, and the server serves no clients: start it again",
        [
            jobs.restart_requested,
            jobs.serves_nobody,
            ~cluster.foreign_data,
            ~cluster.diverged_from_leader,
            ~jobs.data_in_doubt,
        ],
        pause.start_again,
    ),
    common.reinitialize("resting.80"),
    # This completes a switchover that was requested in the pause: the former primary follows the new one.
    rule(
        "resting.85",
        "the primary here was stopped, and another member has taken over: start it as a standby",
        [server.another_leads, server.cleanly_stopped, ~cluster.foreign_data, ~server.failed_recently],
        server_jobs.start_standby,
    ),
    # No rule above could fulfil the request. It is refused, because it would otherwise wait until the pause ends.
    rule(
        "resting.88",
        "the request cannot be carried out now: say why",
        [jobs.member_request_impossible],
        pause.refuse_request,
    ),
    rule(
        "resting.89",
        "this member is asked to take over, and is not eligible yet: ask again",
        [server.leaderless, leadership.asked_to_lead, server.standby],
        pause.wait_ineligible,
        waits.for_leader,
    ),
    rule("resting.90", "paused: leave the server as it is", [], pause.leave, waits.for_resume),
)
