"""There is no leader, and the server here runs: one of the members has to take over.

Each member asks the others how far their WAL goes, and the one with the most acquires the leader lock within seconds. If it
takes longer, `pgctl explain` says what holds each member back. `pgctl failover` promotes a member by name, and accepts the
loss of what it lacks. If the server here is still a primary, the guards decide.
"""

from pgctl.ha.actions import failsafe, lead, standby
from pgctl.ha.facts import leadership, server
from pgctl.ha.rules import waits
from pgctl.ha.types.rule import rule

RACE = (
    # Before the requests: not even a manual failover may promote while the former leader can accept writes.
    rule(
        "race.25",
        "a member has promised a leader in failsafe mode not to take over: wait",
        [server.standby, leadership.led_in_failsafe_mode],
        failsafe.report_promise,
        waits.for_promise,
    ),
    rule(
        "race.27",
        "the DCS has lost the leader lock early, and the former leader may still accept writes: wait until its lease ends",
        [leadership.former_leader_may_accept_writes],
        standby.follow_soon,
        waits.for_predecessor,
    ),
    rule(
        "race.30",
        "another member is asked to take over, and still has time: wait",
        [leadership.another_asked_to_lead],
        standby.wait_for_candidate,
        waits.for_candidate,
    ),
    # Before the automatic election: a request has its own conditions, and names the winner.
    rule(
        "race.40",
        "this member is asked to take over, and is eligible: acquire the leader lock",
        [leadership.asked_to_lead, server.standby, leadership.eligible_on_request],
        lead.take_over,
    ),
    # This comes before race.50, because the fetched WAL may make this member eligible.
    rule(
        "race.45",
        "a member that does not take over has more WAL than any candidate: stream from it first",
        [leadership.wal_to_fetch],
        standby.fetch_wal,
        waits.for_fetched_wal,
    ),
    # The acceptance suite looks for the words "may not take" in the log.
    rule(
        "race.50",
        "this member is not eligible, so it may not take the leader lock: wait",
        [server.standby, ~leadership.eligible],
        standby.wait_ineligible,
        waits.for_eligibility,
    ),
    rule(
        "race.60",
        "another primary still answers, or may run without a fence: wait for it to stop",
        [server.standby, leadership.another_primary_may_run],
        standby.follow_soon,
        waits.for_predecessor,
    ),
    # Such a member may still receive WAL, so the position that it has reported does not show who is ahead.
    rule(
        "race.70",
        "a member may not have noticed yet that the leader is gone: ask again",
        [server.standby, leadership.members_unaware],
        standby.ask_again,
        waits.for_unaware_members,
    ),
    rule(
        "race.75",
        "a member that is not up yet may have more WAL: wait for it",
        [server.standby, leadership.recovering_member_awaited],
        standby.wait_for_recovering,
        waits.for_recovering_members,
    ),
    rule(
        "race.77",
        "the data here is stale, and a member that `/sync` does not name has more WAL: let it take over",
        [leadership.substitute_unlisted],
        standby.name_substitutes,
        waits.for_leader,
    ),
    rule(
        "race.80",
        "another member is ahead, or votes are missing: wait",
        [server.standby, leadership.outvoted],
        standby.wait_for_rivals,
        waits.for_votes,
    ),
    rule(
        "race.85",
        "no candidate has more WAL, and the quorum agrees: acquire the leader lock",
        [server.standby],
        lead.take_over,
    ),
    rule("race.90", "the server is not ready: wait", [], standby.follow_soon, waits.for_server),
)
