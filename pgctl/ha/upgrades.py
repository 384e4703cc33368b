"""An upgrade in place: what the plan in the store means for this member, and what stands in its way. Pure.

Law. One version serves, and the plan comes to an end.

Proof. The leader stops its server before its data are upgraded. One compared write to the plan (UPGRADED) makes the new data
the cluster's, and no server starts on them before. A member that is promoted on the old data first closes the plan, also by
a compared write. So one of the two writes is refused. Until UPGRADED the old data are complete, here and on every standby,
because the shutdown was clean. After it every other member copies the new data. A member that finds the plan halfway goes on
by the state of its own data.
"""

from pgctl.ha.replication import remote_primary
from pgctl.ha.types.effects import WriteUpgrade
from pgctl.ha.types.view import View
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.model.orders import live_upgrade
from pgctl.model.upgrade import IN_PLACE, LIVE, Step, UpgradePlan

_ANY = 2**63
"""Bytes that a standby may lag while the upgrade waits for it."""
LONGEST = 600
"""Characters of a reason that are stored. Every cycle reads them, and the log has the whole text."""


def open_plan(view: View) -> UpgradePlan:
    """The plan of the upgrade in place that is under way; an empty one if there is none."""
    found = view.stored.upgrade
    return found if found.open and found.way == IN_PLACE else UpgradePlan()


def never_served(view: View) -> bool:
    """Whether this member's data were made for a live upgrade that was given up: all of them came from the leader."""
    found = view.stored.upgrade
    return made_live(view) and (found.step == Step.GIVEN_UP or found.revocable)


def handed_over_here(view: View) -> bool:
    """Whether this member's data led until the other version had all of them, in a live upgrade: nothing was written since.

    Not data that followed for a way back: they may have what a failover has lost.
    """
    found, control = view.stored.upgrade, view.server.control
    if found.revocable or (found.way, found.leader) != (LIVE, view.me) or found.back == view.me:
        return False
    stopped = not view.server.running and control is not None and control.state == "shut down"
    return stopped and found.old != "" and view.server.system_identifier == found.old


def made_live(view: View) -> bool:
    """Whether the last live upgrade made this member's data from the cluster's."""
    found = view.stored.upgrade
    return found.first == view.me and found.old != "" and view.server.upgraded_from == found.old


def write(view: View, changed: UpgradePlan) -> WriteUpgrade:
    return WriteUpgrade(changed, view.stored.revision("upgrade"))


def give_up(view: View, why: str) -> tuple[WriteUpgrade, ...]:
    """Closes a plan that can still be given up, if there is one."""
    found = open_plan(view)
    return (write(view, found._replace(step=Step.GIVEN_UP, fault=why[:LONGEST])),) if found.revocable else ()


def hindrance(view: View) -> str:
    """Why a leader whose server runs cannot upgrade now; empty if it can."""
    found, cluster = open_plan(view), view.stored
    if not found.revocable:
        return ""
    if view.job is not None and view.job.ended and not view.job.ok:
        return view.job.message
    patient = cluster._replace(settings=cluster.settings._replace(maximum_lag_on_failover=_ANY))
    return general_hindrance(view, found) or _problems_of_others(view, patient)


def lagging(view: View) -> str:
    """The standbys that are far behind, as writes would wait until they have all WAL, and logical slots without a consumer,
    which pg_upgrade would refuse. Empty if there are none.
    """
    idle = [slot.name for slot in view.server.slots if slot.plugin and not slot.active and not slot.temporary]
    missing = f"no consumer is connected to the logical slot {', '.join(idle)}" if idle else ""
    return "; ".join(filter(None, (_problems_of_others(view, view.stored), missing)))


def _problems_of_others(view: View, cluster: Cluster) -> str:
    found = health.problems_by_member(cluster)
    return "; ".join(problem for name, problems in found.items() if name != view.me for problem in problems)


def general_hindrance(view: View, found: UpgradePlan) -> str:
    """What prevents an upgrade to another major version, live or in place."""
    if found.leader != view.me:
        return f"{view.me} leads now, not {found.leader}"
    if remote_primary.section(view) is not None:
        return "this is a standby cluster: its remote primary has to be upgraded first"
    if view.stored.failover_request is not None:
        return "a switchover or failover is requested"
    return live_upgrade.stops_writes(view.stored, found.copies)
