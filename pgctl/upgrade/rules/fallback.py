"""The fallback to the former version, when the member that a live upgrade has handed over to is lost. Pure.

Invariant. A fallback loses no acknowledged write, unless an operator has asked for it.

Proof. The former leader stopped with every commit. `first` accepts writes only with the leader lock, and claims its data in
the plan before it acquires that. The former leader falls back by itself only from a plan without that claim. Both writes are
compared with what was read, so one of them is refused. The fallback turns the plan, which makes the former version's data
authoritative in one write. The other members then leave the promotion to the former leader, which has the most WAL.
"""

from dataclasses import replace

from pgctl.ha import vacancy
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import failsafe
from pgctl.ha.replication import upstreams
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView
from pgctl.model.features.upgrade import AUTOMATIC
from pgctl.upgrade.rules import in_place, live
from pgctl.upgrade.rules.jobs import FallBack

AFTER = 10.0
"""Seconds without a leader, in which `first` or a standby with its version could have taken over."""


def awaited_in_vain(view: ReadView) -> bool:
    """Whether this member has the data that it handed over, and the other version has had no leader for a while."""
    found = view.cluster.upgrade
    handed = found.can_fall_back and found.leader == view.me and view.server.system_identifier == found.old
    return handed and view.cluster.leader is None and vacancy.duration(view) >= AFTER


def under_way(view: ReadView) -> bool:
    return view.cluster.upgrade.open and view.cluster.upgrade.fallback != ""


def blocker(view: ReadView) -> str | None:
    """Why an operator cannot have this member take the cluster back; None if that is possible."""
    found = view.cluster.upgrade
    if view.cluster.leader is not None:
        return f"{view.cluster.leader_name} is the leader"
    if view.settings.pause:
        return "the cluster is in maintenance mode"
    if vacancy.duration(view) < AFTER:
        return "a member with the same version may still take over; try again in some seconds"
    if not awaited_in_vain(view):
        return f"{view.me} does not have the data of the former version"
    return f"{found.new_primary} still accepts writes in failsafe mode" if failsafe.promised(view) else None


# --- actions ---------------------------------------------------------------------------------------------------------


def begin(view: ReadView) -> Plan:
    """For the former leader: falls back if that loses nothing, and else says how an operator can."""
    found = view.cluster.upgrade
    if found.unclaimed and not found.fallback:
        why = f"{found.new_primary} did not take over with PostgreSQL {found.to}, and has accepted no write"
        return Plan((in_place.write(view, found.fallen_back(AUTOMATIC, why)),), view.memory, 0.0, why, alarm=True)
    how = f"`pgctl upgrade {view.cluster.scope} --back` falls back to PostgreSQL {found.former}, and loses them"
    return replace(lead_actions.wait_soon(view), reason=f"{found.new_primary} may have accepted writes: {how}", alarm=True)


def claim(view: ReadView) -> Plan:
    """For `first`. In a fallback its server has to be made independent of the lost one before."""
    found = view.cluster.upgrade
    if not found.fallback or live.done(view, FallBack):
        return Plan((in_place.write(view, found._replace(claimed=True)),), view.memory, wake_in=0.0)
    if server_facts.failed_recently(view):
        return lead_actions.wait_for_retry(view)
    conf = replace(upstreams.primary_conf(view), closed=True, archive=False, sync_names="")
    return lead_actions.start(view, FallBack(conf=conf), found.fault)
