"""These guards get writes back while the leader lacks the DCS (`outage.failsafe_service`, `outage.resumption`)."""

from pgctl.ha.actions import failsafe as actions
from pgctl.ha.actions import server_jobs
from pgctl.ha.facts import cluster, failsafe, jobs, server
from pgctl.ha.replication import upstreams
from pgctl.ha.rules import waits
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.rule import fact, local_rule
from pgctl.ha.types.view import View


@fact(
    "this member cannot read the DCS, and knows which server to follow",
    "this member reads the DCS, is paused or busy, or knows no server to follow",
)
def follows_without_dcs(view: View) -> bool:
    """A restart keeps the upstream that this agent has configured. A leader in failsafe mode is found again (cut.58)."""
    knows_upstream = upstreams.observe(view).upstream is not None or server.bound_by_promise(view)
    return situation(view) is Situation.CUT and knows_upstream and not cluster.paused(view)


GUARDS = (
    local_rule(
        "cut.25",
        "clients cannot commit here, and a member that reaches the DCS can take over: let the lease end",
        [failsafe.better_leader_waits, ~server.sync_was_bypassed, ~jobs.busy],
        actions.let_lease_end,
        waits.for_lease,
    ),
    local_rule(
        "cut.45",
        "this member was the last leader, and all members confirm that: resume in failsafe mode",
        [failsafe.members_vouch, ~failsafe.election_goes_first, ~server.failed_recently],
        actions.resume,
    ),
    # A server that is down is first started for reading (cut.50).
    local_rule(
        "cut.52",
        "this member was the last leader, and cannot resume yet: wait",
        [failsafe.last_leader, ~server.stopped, ~jobs.restart_requested],
        actions.await_resumption,
        waits.for_resumption,
    ),
    local_rule(
        "cut.58 race.21",
        "the leader continues in failsafe mode, and this standby has no upstream: follow it",
        [failsafe.upstream_missing, ~cluster.foreign_data],
        actions.follow_leader,
    ),
    local_rule(
        "cut.59",
        "replay waits for a restart with the primary's higher setting: restart the server",
        [server.replay_needs_restart, follows_without_dcs, ~server.failed_recently],
        server_jobs.restart,
    ),
)
