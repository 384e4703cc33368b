"""The data here is of another major version than the cluster's, because an upgrade is under way or has passed it by.

One write to the DCS commits an upgrade, and from then on the upgraded data is authoritative. A standby that has a clone of
that data switches to it. Every other member clones the leader, including one that was down during the upgrade. All rules
here but the last come from `pgctl.upgrade`.
"""

from pgctl.ha.actions import waiting
from pgctl.ha.rules import waits
from pgctl.ha.types.rule import rule

UPGRADE = (
    rule(
        "upgrade.90", "the cluster has data of another version: wait for its leader", [], waiting.wait_soon, waits.for_leader
    ),
)
