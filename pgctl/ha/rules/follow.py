"""Another member is the leader: the server here is its standby.

A healthy standby is always here. The agent points it at the leader, and carries out requests: a restart, or a
reinitialization. It rewinds or replaces data that can no longer follow. An operator only has to act if a rule says so.
"""

from pgctl.ha.actions import data, server_jobs, standby
from pgctl.ha.facts import cluster, leadership, server
from pgctl.ha.rules import common, waits
from pgctl.ha.types.rule import rule

FOLLOW = (
    rule("follow.15", "the server is overdue to end: stop it", [server.overdue_to_end], server_jobs.stop_now),
    # Before the rules that stop the server: commits on the primary would hang meanwhile.
    common.release_from_commits("follow.18"),
    common.reinitialize("follow.20"),
    common.restart("follow.30"),
    # The back-off after a failure delays the agent's own repairs below, but not the operator's requests above.
    common.wait_after_failure("follow.35"),
    common.rewind("follow.40"),
    rule(
        "follow.50",
        "the data can no longer follow the leader: reinitialize this member",
        [cluster.cannot_follow, server.rebuild_allowed, cluster.leader_can_be_cloned],
        data.rebuild,
    ),
    rule(
        "follow.60",
        "the data can no longer follow the leader: an operator must reinitialize this member",
        [cluster.cannot_follow],
        data.wait_for_operator,
        waits.for_reinit,
    ),
    rule(
        "follow.70",
        "replay waits for a restart with the primary's higher setting: restart the server",
        [server.replay_needs_restart],
        server_jobs.restart,
    ),
    rule(
        "follow.80",
        "permanent logical slots are missing here: restart the server with copies of them",
        [server.slots_need_restart],
        data.copy_slots,
    ),
    rule(
        "follow.82",
        "replay waits for a query, and commits or a switchover wait for replay: end the query",
        [server.replay_blocked, leadership.replay_awaited],
        standby.unblock_replay,
    ),
    rule("follow.90", "another member is the leader: follow it", [], standby.follow),
)
