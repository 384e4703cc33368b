"""The store cannot be read, so no member can prove that it still leads.

No member is promoted. A primary shuts down before its lease ends, as another member may lead from then on, unless
`failsafe_mode` lets it go on. Standbys stay up for reading.
"""

from pgctl.ha.actions import failsafe, lead, pause
from pgctl.ha.facts import backup, cluster, jobs, server
from pgctl.ha.types.rule import rule

CUT = (
    rule(
        "cut.05",
        "a restart of the standby here is ordered: restart the server",
        [jobs.restart_requested, server.standby, ~jobs.data_in_doubt],
        lead.restart,
    ),
    rule(
        "cut.07",
        "a restart is ordered in a pause, and the standby serves no clients: start it again",
        [
            cluster.paused,
            jobs.restart_requested,
            jobs.serves_nobody,
            ~jobs.was_primary,
            ~cluster.foreign_data,
            ~jobs.data_in_doubt,
        ],
        pause.start_again,
    ),
    rule(
        "cut.08",
        "the order cannot be carried out in a pause without the store: say why",
        [cluster.paused, jobs.member_request_impossible],
        pause.refuse_request,
    ),
    rule(
        "cut.10",
        "the cluster was paused when the store was last read: leave everything as it is",
        [cluster.paused],
        lead.wait_soon,
    ),
    rule(
        "cut.12",
        "failsafe mode allows this member to lead: go on",
        [server.members_agree, server.primary],
        failsafe.stay_primary,
    ),
    rule(
        "cut.14",
        "failsafe mode allows this member to lead, and its server is not ready: wait",
        [server.members_agree, server.start_pending],
        failsafe.stay_primary_and_wait,
    ),
    rule(
        "cut.16",
        "failsafe mode allows this member to lead, and its server is down: start it",
        [server.members_agree, server.server_down, ~cluster.foreign_data],
        failsafe.restart_primary,
    ),
    rule(
        "cut.30",
        "the lease of this primary still lasts: go on, and soon read the store again",
        [server.primary],
        failsafe.report_refusals,
    ),
    rule(
        "cut.40",
        "the last attempt just failed: wait",
        [server.stopped, server.failed_recently],
        lead.wait_for_retry,
    ),
    rule(
        "cut.50",
        "the lease is lost or about to end, and the server is down: start it as a standby for reading",
        [server.lease_nearly_out, server.server_down, ~cluster.foreign_data, ~backup.restored],
        lead.start_standby,
    ),
    rule(
        "cut.60",
        "the leader goes on without the store: advance the slots here as it reports",
        [server.standby, server.bound_by_promise],
        failsafe.advance_slots,
    ),
    rule("cut.90", "nothing to do until the store can be read", [], lead.wait_soon),
)
