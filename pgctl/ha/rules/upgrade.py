"""The data here are of a major version that the cluster has left in an upgrade, or has not taken up yet.

One write to the store makes the upgraded data the cluster's. Standbys with a copy of them change over to it; all others copy
the leader, also a member that was away during the upgrade.
"""

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import live_upgrade as live_actions
from pgctl.ha.actions import upgrade as upgrade_actions
from pgctl.ha.actions import way_back as way_back_actions
from pgctl.ha.facts import server as server_facts
from pgctl.ha.facts import upgrade as upgrade_facts
from pgctl.ha.rules import common
from pgctl.ha.types.rule import rule

UPGRADE = (
    common.give_up_upgrade("upgrade.03"),
    rule(
        "upgrade.05",
        "the server here has the new major version: follow the primary until it may lead",
        [upgrade_facts.follows_former_version],
        live_actions.follow,
    ),
    rule(
        "upgrade.07",
        "the server here has the former major version: follow the new one, so that the cluster can go back",
        [upgrade_facts.keeps_former_version],
        way_back_actions.keep,
    ),
    rule(
        "upgrade.20",
        "the data here have been upgraded, and there is no leader: take the lead",
        [upgrade_facts.upgraded_here, server_facts.leaderless],
        lead_actions.take_leader_key,
    ),
    # With any other data of another version a guard has released the lock.
    rule(
        "upgrade.40",
        "this member leads, and its data have been upgraded: make them the cluster's",
        [server_facts.has_leader_key],
        upgrade_actions.commit,
    ),
    common.wait_after_failure("upgrade.60"),
    rule(
        "upgrade.65",
        "there is a copy of the new version's data here: change over to it, and follow the leader",
        [upgrade_facts.has_copy_of_new_version, upgrade_facts.leader_serves],
        live_actions.change_over,
    ),
    rule(
        "upgrade.70",
        "the cluster has data of another version: copy them from the leader",
        [upgrade_facts.leader_serves],
        upgrade_actions.copy_from_leader,
    ),
    rule("upgrade.90", "the cluster has data of another version: wait for its leader", [], lead_actions.wait_soon),
)
