"""A *fallback* returns the cluster to the former version when the new primary of a live upgrade is lost. This is pure.

`upgrade` is the plan of the upgrade in the DCS. Its `leader` is the former leader, which has stopped for `new_primary`, and
`old` is the system identifier of the former leader's data. Before the new primary may accept writes, it *claims* its data:
it sets `claimed` in the plan.

Invariant. A fallback loses no acknowledged write, unless an operator has asked for it.

Proof. The former leader stopped with every commit. The new primary accepts writes only with the leader lock, and claims its
data before it acquires that lock. The former leader falls back by itself only from a plan without that claim. Both writes to
the plan are conditional, so the DCS refuses one of them. The fallback reverses the plan, which makes the former version's
data authoritative in one write. The other members then leave the promotion to the former leader, which has the most WAL.

The premises are those of `ha.replication.yielding`, and that the new primary claims its data.
"""

from dataclasses import replace

from pgctl.ha.actions import server_jobs, waiting
from pgctl.ha.facts import server as server_facts
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered import vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.types.effects import WriteSync
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView
from pgctl.model.features.upgrade import AUTOMATIC
from pgctl.model.stored.sync import SyncState
from pgctl.upgrade.rules import in_place, live
from pgctl.upgrade.rules.jobs import FallBack

LEADERLESS_FOR = 10.0
"""A fallback waits for so many seconds without a leader, in which a member with the new version may still take over."""


def is_new_version_lost(view: ReadView) -> bool:
    """Whether this member has the data that it handed over, and the other version has had no leader for a while."""
    upgrade = view.cluster.upgrade
    has_handed_over = upgrade.can_fall_back and upgrade.leader == view.me and view.server.system_identifier == upgrade.old
    return has_handed_over and view.cluster.leader is None and vacancy.duration(view) >= LEADERLESS_FOR


def is_under_way(view: ReadView) -> bool:
    return view.cluster.upgrade.open and view.cluster.upgrade.fallback != ""


def blocker(view: ReadView) -> str | None:
    """Returns why an operator cannot make the cluster fall back to this member, or None if that is possible."""
    upgrade = view.cluster.upgrade
    if view.cluster.leader is not None:
        return f"{view.cluster.leader_name} is the leader"
    if view.settings.pause:
        return "the cluster is in maintenance mode"
    if vacancy.duration(view) < LEADERLESS_FOR:
        return "a member with the same version may still take over; try again in some seconds"
    if not is_new_version_lost(view):
        return f"{view.me} does not have the data of the former version"
    return f"{upgrade.new_primary} still accepts writes in failsafe mode" if failsafe.is_any_member_bound(view) else None


# --- actions ---------------------------------------------------------------------------------------------------------


def begin(view: ReadView) -> Plan:
    """Has the former leader fall back if that loses nothing. Otherwise it waits, and says how an operator can fall back."""
    upgrade = view.cluster.upgrade
    # A plan that is itself a fallback is not reversed again automatically.
    if upgrade.unclaimed and not upgrade.fallback:
        why = f"{upgrade.new_primary} did not take over with PostgreSQL {upgrade.to}, and has accepted no write"
        write = in_place.write_plan(view, upgrade.fallen_back(AUTOMATIC, why))
        return Plan((write,), view.memory, wake_in=0.0, reason=why, alarm=True)
    advice = f"`pgctl upgrade {view.cluster.scope} --back` falls back to PostgreSQL {upgrade.former}, and loses them"
    return replace(waiting.wait_soon(view), reason=f"{upgrade.new_primary} may have accepted writes: {advice}", alarm=True)


def claim(view: ReadView) -> Plan:
    """Has the new primary note in the plan that it may accept writes from now on.

    After a fallback the plan is reversed, so the "new primary" is the former leader. The job `FallBack` first ends its
    server's subscriptions to the lost primary.
    """
    upgrade = view.cluster.upgrade
    # The data are ready after an ordinary handover, and after a fallback once the job has run.
    if not upgrade.fallback or live.has_succeeded(view, FallBack):
        # The former leader names this member in `/sync` right after the handover, unless it is interrupted.
        is_unnamed = not upgrade.fallback and view.settings.synchronous and not view.cluster.sync.leads(view.me)
        naming = (WriteSync(SyncState(view.me), view.cluster.revision("sync")),) if is_unnamed else ()
        return Plan((*naming, in_place.write_plan(view, upgrade._replace(claimed=True))), view.memory, wake_in=0.0)
    if server_facts.failed_recently(view):
        return waiting.wait_for_retry(view)
    # The job runs the server closed to clients, without WAL archiving, and without synchronous standbys.
    conf = replace(upstreams.primary_conf(view), closed=True, archive=False, sync_names="")
    return server_jobs.start_job(view, FallBack(conf=conf), upgrade.fault)
