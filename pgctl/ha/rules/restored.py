"""The data here is that of an earlier moment, or is ordered to be.

The server is recovered to that moment and stays there for reading. This member has no upstream, and cannot take the lead by
itself. `pgctl reinit` makes it a standby again. `pgctl recover` without `--only` gives it the lead, and the whole cluster
goes back.
"""

from pgctl.ha.actions import lead, recovery
from pgctl.ha.facts import recovery as recovery_facts
from pgctl.ha.facts import server
from pgctl.ha.rules import common
from pgctl.ha.types.rule import rule

RESTORED = (
    common.release_from_commits("restored.20"),
    rule(
        "restored.30",
        "the data of an earlier moment is ordered: restore it from the archive",
        [recovery_facts.recovery_ordered],
        recovery.recover,
    ),
    common.reinitialize("restored.40"),
    common.wait_after_failure("restored.50"),
    rule(
        "restored.55",
        "the data is not yet recovered to its moment: go on recovering",
        [recovery_facts.recovery_cut_short],
        recovery.finish,
    ),
    rule(
        "restored.57",
        "there is no leader, and the cluster is to go back to the data here: take the lead",
        [server.leaderless, recovery_facts.asked_to_go_back, server.standby],
        lead.take_lead,
    ),
    common.restart("restored.60"),
    rule("restored.70", "the server is down: start it", [server.server_down], recovery.start),
    rule("restored.90", "the data is of an earlier moment: leave the server there for reading", [], recovery.keep),
)
