"""The data directory belongs to another cluster: its system identifier is not the one in the DCS.

The agent was started with the wrong `scope`, data directory or DCS, or the cluster was created again while this member was
down. Guards first stop its server if that accepts writes, and release the leader lock. Correct the configuration. If you do
not need the data, remove the directory and start the agent again: it clones the leader.
"""

from pgctl.ha.actions import bootstrap
from pgctl.ha.types.rule import rule

ALIEN = (
    rule("alien.90", "the data is another cluster's: end the agent, and leave the data alone", [], bootstrap.quit_alien),
)
