"""The data here is of a major version that the cluster has left in an upgrade, or has not taken up yet.

One write to the DCS makes the upgraded data the cluster's. Standbys with a clone of it change over to that; all others clone
the leader, also a member that was down during the upgrade. All rules here but the last are those of `pgctl.upgrade`.
"""

from pgctl.ha.actions import waiting
from pgctl.ha.types.rule import rule

UPGRADE = (rule("upgrade.90", "the cluster has data of another version: wait for its leader", [], waiting.wait_soon),)
