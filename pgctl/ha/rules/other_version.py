"""The data here are of a major version that the cluster has left in an upgrade, or has not taken up yet.

One write to the store makes the upgraded data the cluster's. Standbys with a copy of them change over to it; all others copy
the leader, also a member that was away during the upgrade.
"""

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.types.rule import rule

UPGRADE = (rule("upgrade.90", "the cluster has data of another version: wait for its leader", [], lead_actions.wait_soon),)
