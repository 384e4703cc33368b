"""An operator restored a backup into the data directory, and no other member is the leader.

The recovery runs as configured, closed to clients. This member holds the leader lock meanwhile, and then is the primary on a
new timeline; the others are rewound or reinitialized. If the recovery fails, the server's log says why: often the archive
lacks WAL. If a recovery without a recovery target keeps failing, another member takes over, if one can. In any other case,
correct the settings in `postgresql.auto.conf`, or remove `recovery.signal` to start the data as it is.
"""

from dataclasses import replace

from pgctl.ha.actions import lead, reconcile, timeline_claim, waiting
from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.facts import leadership, server
from pgctl.ha.failover import takeover
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.rules import common, waits
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import RecoverBackup
from pgctl.ha.types.rule import Plan, rule
from pgctl.ha.types.view import ReadView


def acquire_lock_to_recover(view: ReadView) -> Plan:
    """Acquires the leader lock, and gives as the reason how far the backup is to be recovered."""
    return replace(lead.acquire_lock(view), reason=str(view.server.to_recover))


def recover(view: ReadView) -> Plan:
    """Recovers the backup as configured.

    The recovery opens a new timeline. Its number is claimed first, so that no other member opens the same.
    """
    timeline = timeline_claim.free_timeline(view)
    conf = replace(upstreams.primary_conf(view), timelines=upstreams.known_timelines(view))
    job = RecoverBackup(timeline=timeline, conf=conf)
    claim = timeline_claim.claim(view, timeline)
    return Plan((*claim, *reconcile.set_fence(view, armed=True), StartJob(job)), reason=f"to {view.server.to_recover}")


def let_others_go_first(view: ReadView) -> Plan:
    """Waits for a member with newer data than the backup to take over.

    In synchronous mode a member is eligible only if `/sync` lists it, and none of the listed members has come up. So this
    member writes the members with the most WAL into `/sync`, as substitutes for the listed ones.
    """
    substitutes = takeover.substitutes_for_backup(view)
    if all(view.cluster.sync.lists(name) for name in substitutes):
        return wait(view)
    return reconcile.extend_plan(wait(view), lead.name_candidates(view, substitutes))


def wait(view: ReadView) -> Plan:
    """Leaves the backup as it is, so that the other members have time to take over.

    Their time only begins once they are ready, for example after their own crash recovery. So this remembers the last
    moment at which one of them was not ready.
    """
    vacancy = view.recall(Vacancy)._replace(others_unready_at=backup_facts.others_unready_at(view))
    return replace(waiting.wait_soon(view), memory=view.memory.put(vacancy), reason=str(view.server.to_recover))


BACKUP = (
    # The backup is `outlived`: another member has data from after it was taken. This rule comes before backup.10, which
    # would recover the backup as the leader, and so lose that data.
    rule(
        "backup.05",
        "no member that `/sync` names has come up, and another has newer data than the backup: let it take over",
        [backup_facts.outlived],
        let_others_go_first,
        waits.for_newer_data,
    ),
    # The backup becomes the cluster's data if an operator wants that, if this is the only member, or if no other took over.
    rule(
        "backup.10",
        "there is no leader, and a backup was restored here: acquire the leader lock, to recover it",
        [server.leaderless, backup_facts.meant_to_lead, leadership.free_to_lead],
        acquire_lock_to_recover,
    ),
    rule(
        "backup.25",
        "the backup cannot be recovered to the end of its WAL, and another member can take over: release the leader lock",
        [server.holds_lock, backup_facts.recovery_hopeless, leadership.candidate_available],
        lead.give_way,
    ),
    common.wait_after_failure("backup.30"),
    # The recovery ends as a primary, which the fence would stop at once.
    rule(
        "backup.35",
        "the lease is about to end: wait until it is renewed or lost",
        [server.holds_lock, server.lease_nearly_out],
        waiting.wait_soon,
        waits.for_lease,
    ),
    rule(
        "backup.40",
        "this member is the leader, and a backup was restored here: recover it as configured",
        [server.holds_lock, backup_facts.recovery_due],
        recover,
    ),
    rule(
        "backup.90",
        "a backup was restored here: wait until it is recovered, or another member is the leader",
        [],
        wait,
        waits.for_newer_data,
    ),
)
