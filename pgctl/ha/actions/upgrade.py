"""Actions of an upgrade in place. `ha.upgrades` has the order of its steps, and why they are safe."""

from dataclasses import replace

from pgctl.ha import upgrades, way_back
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import timeline_claim, upkeep
from pgctl.ha.replication import divergence
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.retries import Retries
from pgctl.ha.types.effects import StartJob, WriteInitialize
from pgctl.ha.types.jobs import PrepareUpgrade, Rebuild, UpgradeData
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import View
from pgctl.model.upgrade import Step


def give_up(view: View) -> Plan:
    """Gives up the upgrade while the server runs."""
    why = upgrades.hindrance(view)
    return upkeep.add(upkeep.leading(view), *upgrades.give_up(view, why), reason=why, alarm=True)


def give_up_and_start(view: View) -> Plan:
    """The old version's data are whole, and nothing was written meanwhile. The next cycle starts the server."""
    why = view.recall(Retries).last_failure or "the agent ended meanwhile"
    return Plan(upgrades.give_up(view, why), view.memory, wake_in=0.0, reason=why, alarm=True)


def take_next_step(view: View) -> Plan:
    """Finds the step by what is there: whether data are prepared, whether the plan names them, and which data the server
    has.
    """
    found, ready = view.stored.upgrade, view.server.prepared_upgrade
    if found.step == Step.UPGRADED:
        return close(view)
    if not ready:
        return _prepare(view)
    if why := upgrades.lagging(view):
        return replace(upkeep.leading(view), wake_in=lead_actions.SOON, reason=f"it waits: {why}")
    return _upgrade(view) if (found.step, found.new) == (Step.UPGRADING, ready) else _announce(view)


def _prepare(view: View) -> Plan:
    found = view.stored.upgrade
    return upkeep.add(upkeep.leading(view), StartJob(PrepareUpgrade(to=found.to)), reason=f"to PostgreSQL {found.to}")


def _announce(view: View) -> Plan:
    """Writes into the plan which data will count, before anything stops."""
    known = view.stored.upgrade._replace(step=Step.UPGRADING, new=view.server.prepared_upgrade)
    return upkeep.add(upkeep.leading(view), upgrades.write(view, known), wake_in=0.0, reason="its data are prepared")


def _upgrade(view: View) -> Plan:
    """Runs pg_upgrade, and keeps the lease meanwhile."""
    timeout = view.settings.stop_timeout
    job = UpgradeData(timeline=timeline_claim.next_timeline(view), timeout=timeout)
    return replace(lead_actions.start(view, job, keep_fence=True), reason=f"to PostgreSQL {view.stored.upgrade.to}")


def commit(view: View) -> Plan:
    """From here on the new version's data count. A later cycle starts the server on them."""
    found = view.stored.upgrade
    counted = upgrades.write(view, found._replace(step=Step.UPGRADED))
    return Plan((counted, WriteInitialize(found.new, view.stored.revision("initialize"))), view.memory, wake_in=0.0)


def close(view: View) -> Plan:
    """Closes the plan, and writes `initialize` if the leader died between the two writes."""
    found = view.stored.upgrade
    lags = view.stored.initialize != found.new
    written = (WriteInitialize(found.new, view.stored.revision("initialize")),) if lags else ()
    return upkeep.add(
        upkeep.leading(view),
        *written,
        upgrades.write(view, found._replace(step=Step.DONE)),
        wake_in=0.0,
        reason="it is done",
    )


def copy_from_leader(view: View) -> Plan:
    """Copies the leader, as other members may have data of the former version. Keeps the data of a former primary, which may
    have what no other member has.
    """
    leader = view.stored.leader_member
    origin = upstreams.upstream_of(view, leader, slot=False) if leader is not None else None
    why = "its data are of a major version that the cluster has left"
    identifier = view.stored.known_identifier or ""
    needless = upgrades.never_served(view) or way_back.finished_here(view)
    own_wal = divergence.holds_own_wal(view) and not needless
    former = own_wal and upgrades.handed_over_here(view)
    job = Rebuild(
        source=origin, conf=upstreams.standby_conf(view), why=why, own_wal=own_wal, identifier=identifier, former=former
    )
    return replace(lead_actions.start(view, job), reason=f"from {origin.name}" if origin else "")
