"""An operator restored a backup into the data directory, and no other member leads.

The recovery runs as configured, closed to clients. This member holds the lease meanwhile, and then leads on a new timeline;
the others are rewound or copied. If the recovery fails, the server's log says why: often the archive lacks WAL. Without a
target another member leads then, if one can. Otherwise correct the settings in `postgresql.auto.conf`, or remove
`recovery.signal` to start the data as it is.
"""

from pgctl.ha.actions import backup, lead
from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.facts import leadership, server
from pgctl.ha.rules import common
from pgctl.ha.types.rule import rule

BACKUP = (
    rule(
        "backup.05",
        "no member that `/sync` names has come up, and another has newer data than the backup: let it lead",
        [backup_facts.outlived],
        backup.let_others_lead,
    ),
    rule(
        "backup.10",
        "there is no leader, and a backup was restored here: take the lead, to recover it",
        [server.leaderless, backup_facts.meant_to_lead, leadership.free_to_lead],
        backup.acquire_lock_to_recover,
    ),
    rule(
        "backup.25",
        "the backup cannot be recovered to the end of its WAL, and another member can take over: give up the lead",
        [server.holds_lock, backup_facts.recovery_hopeless, leadership.successor_available],
        lead.give_way,
    ),
    common.wait_after_failure("backup.30"),
    rule(
        "backup.35",
        "the lease is about to end: wait until it is renewed or lost",
        [server.holds_lock, server.lease_nearly_out],
        lead.wait_soon,
    ),
    rule(
        "backup.40",
        "this member leads, and a backup was restored here: recover it as configured",
        [server.holds_lock, backup_facts.recovery_due],
        backup.recover,
    ),
    rule(
        "backup.90",
        "a backup was restored here: wait until it is recovered, or another member leads",
        [],
        backup.wait,
    ),
)
