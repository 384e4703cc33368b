"""The DCS cannot be read, so no member can prove that it is still the leader.

No member is promoted. A guard shuts the primary down before its lease ends, as another member may take over from then on,
unless `failsafe_mode` lets it continue, or resume once all members are back. Standbys stay up for reading.
"""

from pgctl.ha.actions import failsafe, pause, server_jobs, standby, waiting
from pgctl.ha.facts import backup, cluster, failsafe_handover, jobs, leadership, server
from pgctl.ha.rules import waits
from pgctl.ha.types.rule import local_rule

CUT = (
    # Only a standby is restarted. A primary's restart waits for the DCS, which knows whether there is another leader.
    local_rule(
        "cut.05",
        "a restart of the standby here is requested: restart the server",
        [jobs.restart_requested, server.standby, ~jobs.data_in_doubt],
        server_jobs.restart,
    ),
    local_rule(
        "cut.07",
        "a restart is requested in a pause, and the standby serves no clients: start it again",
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
    local_rule(
        "cut.08",
        "the request cannot be carried out in a pause without the DCS: say why",
        [cluster.paused, jobs.member_request_impossible],
        pause.refuse_request,
    ),
    local_rule(
        "cut.09",
        "the candidate no longer offers to take over: cancel the preparation of the handover",
        [server.members_agree, failsafe_handover.offer_withdrawn],
        server_jobs.interrupt,
    ),
    # This comes before the rules that start a server, because in a pause only an operator's request may start one.
    local_rule(
        "cut.10",
        "the cluster was paused when the DCS was last read: leave everything as it is",
        [cluster.paused],
        waiting.wait_soon,
        waits.for_dcs,
    ),
    # `members_agree` means that the other members have just promised not to take over (failsafe mode). The next four rules
    # extend the lease by those promises, so they come before cut.30, which does not.
    local_rule(
        "cut.11",
        "a member that reaches the DCS is asked to take over: shut the primary down to hand over",
        [server.members_agree, server.primary, failsafe_handover.takeover_offered],
        failsafe.stop_for_candidate,
    ),
    local_rule(
        "cut.12",
        "failsafe mode allows this member to stay the leader: continue",
        [server.members_agree, server.primary],
        failsafe.stay_primary,
    ),
    local_rule(
        "cut.14",
        "failsafe mode allows this member to stay the leader, and its server is not ready: wait",
        [server.members_agree, server.start_pending],
        failsafe.stay_primary_and_wait,
        waits.for_dcs,
    ),
    local_rule(
        "cut.16",
        "failsafe mode allows this member to stay the leader, and its server is down: start it",
        [server.members_agree, server.server_down, ~cluster.foreign_data],
        failsafe.restart_primary,
    ),
    local_rule(
        "cut.30",
        "the lease of this primary still lasts: continue, and soon read the DCS again",
        [server.primary],
        failsafe.report_refusals,
        waits.for_dcs,
    ),
    local_rule(
        "cut.40",
        "the last attempt just failed: wait",
        [server.stopped, server.failed_recently],
        waiting.wait_for_retry,
        waits.for_retry,
    ),
    # Another member may be the primary by now, so even a former primary comes up read-only.
    local_rule(
        "cut.50",
        "the lease is lost or about to end, and the server is down: start it as a standby for reading",
        [server.lease_nearly_out, server.server_down, ~cluster.foreign_data, ~backup.restored],
        server_jobs.start_standby,
    ),
    local_rule(
        "cut.55",
        "another member reports an election that needs the vote of this one: stop receiving from the former primary",
        [leadership.vote_needed],
        standby.detach,
        waits.for_dcs,
    ),
    local_rule(
        "cut.60",
        "the leader continues in failsafe mode: advance the slots here as it reports",
        [server.standby, server.bound_by_promise],
        failsafe.advance_slots,
        waits.for_dcs,
    ),
    local_rule("cut.90", "nothing to do until the DCS can be read", [], waiting.wait_soon, waits.for_dcs),
)
