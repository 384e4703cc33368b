"""This member holds the leader lock: its server is the primary, or is about to be promoted.

A healthy primary is always here. The agent renews the lease, keeps the cluster's records in the DCS, and hands over on
request. If it cannot renew the lease, a guard shuts the primary down.
"""

from pgctl.ha.actions import lead, server_jobs, switchover, sync, waiting
from pgctl.ha.facts import jobs, leadership, server
from pgctl.ha.rules import common, serving, waits
from pgctl.ha.types.rule import rule

LEAD = (
    rule(
        "lead.15",
        "the required watchdog cannot be used: step down",
        [server.watchdog_failed, server.up],
        lead.step_down,
    ),
    rule(
        "lead.30",
        "the server is overdue to end, or does not come up in time while another member can take over: stop it",
        [leadership.server_stuck],
        lead.stop_stuck,
    ),
    # Before the promotion: the member that `/sync` names may have acknowledged commits that are missing here.
    rule(
        "lead.36",
        "the server is still a standby, and `/sync` names another leader: release the leader lock",
        [server.standby, leadership.sync_names_another_leader],
        lead.release,
    ),
    rule(
        "lead.40",
        "this member holds the leader lock, and its server is still a standby: promote it",
        [server.standby, ~server.failed_recently],
        sync.prepare_and_promote,
    ),
    # Every rule below needs a running primary.
    rule(
        "lead.50",
        "the server is not ready, or the last attempt just failed: wait",
        [~server.primary],
        waiting.wait_for_server,
        waits.for_server,
    ),
    common.name_candidate("lead.53"),
    # Before the handover, so that the primary stops only for a request that can be fulfilled.
    common.close_request("lead.60"),
    rule(
        "lead.65",
        "another leader is requested, and a standby is still catching up: wait a moment",
        [leadership.candidate_catching_up],
        lead.lead_soon,
        waits.for_catch_up,
    ),
    rule(
        "lead.70",
        "another leader is requested, and can take over: shut the primary down to hand over",
        [leadership.asked_to_hand_over],
        switchover.step_aside,
    ),
    rule("lead.80", "a restart is requested: restart the server", [jobs.restart_requested], server_jobs.restart),
    serving.REPORT,
    # This comes last, because it is never urgent.
    rule(
        "lead.85",
        "the preferred leader has been eligible for long, and nothing here would be interrupted: request a switchover to it",
        [leadership.preferred_leader_due],
        switchover.switch_to_preferred,
    ),
    rule("lead.90", "all is well", [], lead.lead),
)
