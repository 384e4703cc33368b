"""An upgrade in place: what the plan in the DCS means for this member, and what stands in its way. Pure.

Invariant. One version serves, and the plan comes to an end.

Proof. The leader stops its server before its data is upgraded. One compared write to the plan (UPGRADED) makes the new data
the cluster's, and no server starts on it before. A member that is promoted on the old data first closes the plan, also by a
compared write. So one of the two writes is refused. Until UPGRADED the old data is complete, here and on every standby,
because the shutdown was clean. After it every other member clones the new data. A member that finds the plan halfway
continues by the state of its own data.
"""

from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.actions import data as data_actions
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.facts import server as server_facts
from pgctl.ha.replication import divergence, own_data, remote_primary, upstreams
from pgctl.ha.retries import Retries
from pgctl.ha.types.effects import StartJob, WriteInitialize, WriteUpgrade
from pgctl.ha.types.jobs import Rebuild
from pgctl.ha.types.rule import Plan, fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import AUTOMATIC, IN_PLACE, LIVE, Step, UpgradePlan
from pgctl.model.members.member import state_phrase
from pgctl.model.overview import pictures
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import timelines
from pgctl.primitives.units import show_bytes
from pgctl.upgrade.rules import parts
from pgctl.upgrade.rules.jobs import DropUpgradeCopy, PrepareUpgrade, UpgradeData
from pgctl.verdict import availability

_ANY = 2**63
"""Bytes that a standby may lag while the upgrade waits for it."""


def open_plan(view: ReadView) -> UpgradePlan:
    """The plan of the upgrade in place that is under way; an empty one if there is none."""
    found = view.cluster.upgrade
    return found if found.open and found.method == IN_PLACE else UpgradePlan()


def blocker(view: ReadView) -> str | None:
    """Why a leader whose server runs cannot upgrade now; None if it can."""
    found, cluster = open_plan(view), view.cluster
    if not found.revocable:
        return None
    failure = view.ended.message if view.ended is not None and not view.ended.ok else None
    patient = cluster._replace(settings=cluster.settings._replace(maximum_lag_on_failover=_ANY))
    return general_blocker(view, found) or failure or _problems_of_others(view, patient)


def general_blocker(view: ReadView, found: UpgradePlan) -> str | None:
    """What prevents an upgrade to another major version, live or in place."""
    if found.leader != view.me:
        return f"{view.me} is the leader now, not {found.leader}"
    if remote_primary.standby_cluster(view) is not None:
        return "this is a standby cluster: its remote primary has to be upgraded first"
    if view.cluster.failover_request is not None:
        return "a switchover or failover is requested"
    return parts.stops_writes(view.cluster, found.copies, found.new_primary)


def lagging(view: ReadView) -> str | None:
    """The standbys that are far behind, as writes would wait until they have all WAL, and logical slots without a consumer,
    which pg_upgrade would refuse. None if there are none.
    """
    if not view.server.queried:
        return "the server cannot be asked for its logical slots"
    idle = [slot.name for slot in view.server.slots if slot.plugin and not slot.active and not slot.temporary]
    missing = f"no consumer is connected to the logical slot {', '.join(idle)}" if idle else ""
    return "; ".join(filter(None, (_problems_of_others(view, view.cluster), missing))) or None


def _problems_of_others(view: View, cluster: Cluster) -> str | None:
    picture = pictures.draw(cluster)
    found = {**_perhaps_behind(picture), **availability.problems_by_member(picture)}
    return "; ".join(problem for name, problems in found.items() if name != view.me for problem in problems) or None


def _perhaps_behind(picture: Picture) -> dict[str, list[str]]:
    """Returns the standbys whose lag is unknown, unless their keys rule out a large one. Writes would wait for them."""
    cluster = picture.cluster
    awaited = (each for each in picture.members.values() if each.expected is not Expected.DELAYED)
    unknown = (each.member for each in awaited if each.lag.receive is None)
    bounds = {each.name: cluster.status.optime - each.xlog_location for each in unknown if each.xlog_location}
    limit = cluster.settings.maximum_lag_on_failover
    return {name: [f"{name} may be {show_bytes(most)} behind"] for name, most in bounds.items() if most > limit}


# --- actions ---------------------------------------------------------------------------------------------------------


def write(view: ReadView, changed: UpgradePlan) -> WriteUpgrade:
    return WriteUpgrade(changed, view.cluster.revision("upgrade"))


def _closed(view: ReadView, why: str) -> tuple[WriteUpgrade, ...]:
    """Closes a plan that can still be given up, if there is one."""
    closed = open_plan(view).abandoned(why)
    return () if closed is None else (write(view, closed),)


def give_up(view: ReadView) -> Plan:
    """Gives up the upgrade while the server runs."""
    why = blocker(view) or ""
    return reconcile.add(reconcile.leading(view), *_closed(view, why), reason=why, alarm=True)


def give_up_and_start(view: ReadView) -> Plan:
    """The old version's data is intact, and nothing was written meanwhile. The next cycle starts the server."""
    why = view.recall(Retries).last_failure or "the agent ended meanwhile"
    return Plan(_closed(view, why), view.memory, wake_in=0.0, reason=why, alarm=True)


def take_next_step(view: ReadView) -> Plan:
    """Finds the step by what is there: whether a data directory is prepared, whether the plan names it, and which data the
    server has.
    """
    found, ready = view.cluster.upgrade, view.server.prepared_upgrade
    if found.step == Step.UPGRADED:
        return close(view)
    if not ready:
        return _prepare(view)
    if why := lagging(view):
        return replace(reconcile.leading(view), wake_in=lead_actions.SOON, reason=f"it waits: {why}")
    return _upgrade(view) if (found.step, found.new) == (Step.UPGRADING, ready) else _announce(view)


def _prepare(view: ReadView) -> Plan:
    found = view.cluster.upgrade
    return reconcile.add(reconcile.leading(view), StartJob(PrepareUpgrade(to=found.to)), reason=f"to PostgreSQL {found.to}")


def _announce(view: ReadView) -> Plan:
    """Writes into the plan which data will be authoritative, before anything stops."""
    known = view.cluster.upgrade._replace(step=Step.UPGRADING, new=view.server.prepared_upgrade)
    return reconcile.add(reconcile.leading(view), write(view, known), wake_in=0.0, reason="its data directory is prepared")


def _upgrade(view: ReadView) -> Plan:
    """Runs pg_upgrade, and keeps the lease meanwhile."""
    timeout = view.settings.stop_timeout
    job = UpgradeData(by=view.cluster.upgrade.by, timeline=timeline_claim.next_timeline(view), timeout=timeout)
    return replace(lead_actions.start(view, job, keep_fence=True), reason=f"to PostgreSQL {view.cluster.upgrade.to}")


def write_upgraded(view: ReadView) -> WriteUpgrade:
    """The write that makes the new version's data the cluster's. `/history` is still the old version's."""
    return write(view, view.cluster.upgrade._replace(step=Step.UPGRADED, timeline=view.cluster.history.timeline))


def commit(view: ReadView) -> Plan:
    """From here on the new version's data is authoritative. A later cycle starts the server on it."""
    found = view.cluster.upgrade
    counted = write_upgraded(view)
    return Plan((counted, WriteInitialize(found.new, view.cluster.revision("initialize"))), view.memory, wake_in=0.0)


def prepared_in_vain(view: ReadView) -> bool:
    """Whether a data directory is left of an upgrade that was given up; not right after its removal failed."""
    return view.server.prepared_upgrade != "" and not view.cluster.upgrade.open and (view.ended is None or view.ended.ok)


def drop_prepared(view: ReadView) -> Plan:
    return reconcile.add(reconcile.leading(view), StartJob(DropUpgradeCopy()), reason="a data directory is left of it")


def close(view: ReadView) -> Plan:
    """Closes the plan, and writes `initialize` if the leader died between the two writes."""
    found = view.cluster.upgrade
    lags = view.cluster.initialize != found.new
    written = (WriteInitialize(found.new, view.cluster.revision("initialize")),) if lags else ()
    return reconcile.add(
        reconcile.leading(view),
        *written,
        write(view, found._replace(step=Step.DONE)),
        wake_in=0.0,
        reason="it is done",
    )


# --- members that are left with the other version's data, also after a live upgrade --------------------------------------


def _show_leader(view: ReadView) -> str:
    leader = view.cluster.leader_member
    return server_facts.show_leader(view) if leader is None else f"{leader.name} {state_phrase(leader.state)}"


@fact("the leader accepts writes, and can be cloned", "there is no leader yet that can be cloned", _show_leader)
def leader_serves(view: ReadView) -> bool:
    leader = view.cluster.leader_member
    return leader is not None and membership.is_leading(leader) and upstreams.upstream_of(view, leader) is not None


def made_live(view: ReadView) -> bool:
    """Whether the last live upgrade made this member's data from the cluster's."""
    found = view.cluster.upgrade
    return found.new_primary == view.me and found.old != "" and view.server.upgraded_from == found.old


def never_served(view: ReadView) -> bool:
    """Whether this member's data was made for a live upgrade that was given up: all of it came from the leader."""
    found = view.cluster.upgrade
    lost_unclaimed = found.fallback == AUTOMATIC and found.leader == view.me and view.server.system_identifier == found.old
    return lost_unclaimed or (made_live(view) and (found.step == Step.GIVEN_UP or found.revocable))


def handed_over_here(view: ReadView) -> bool:
    """Whether this member was the primary until the other version had all its data, in a live upgrade: nothing was written
    since.

    Not data that followed for a rollback: it may have what a failover has lost.
    """
    found, control = view.cluster.upgrade, view.server.control
    if (
        found.revocable
        or (found.method, found.leader) != (LIVE, view.me)
        or found.rollback_member == view.me
        or found.fallback
    ):
        return False
    stopped = not view.server.running and control is not None and control.state == "shut down"
    return stopped and found.old != "" and view.server.system_identifier == found.old


def _rollback_ended_here(view: ReadView) -> bool:
    """Whether an operator ended the rollback that was kept here: its data is no longer needed."""
    found = view.cluster.upgrade
    return found.leader == view.me and found.rollback_step == Step.GIVEN_UP and not found.fault


def _left_behind(view: ReadView) -> bool:
    """Whether the data may have WAL that a failover before the upgrade has given up, as a former primary that came back as
    a standby. The new version's server cannot be compared with it, but `/history` still has the old switch points.
    """
    server, end = view.server, own_data.wal_end(view)
    timeline = end.timeline if end is not None else server.control.last_timeline if server.control is not None else None
    if timeline is None or timeline >= view.cluster.upgrade.timeline:
        return False
    return end is None or not timelines.can_follow(view.cluster.history.line, timeline, end.lsn)


def clone_leader(view: ReadView) -> Plan:
    """Clones the leader, as other members may have data of the former version. Keeps the data of a former primary, which may
    have what no other member has.
    """
    leader = view.cluster.leader_member
    origin = upstreams.upstream_of(view, leader, slot=False) if leader is not None else None
    why = "its data is of a major version that the cluster has left"
    identifier = view.cluster.known_identifier or ""
    needless = never_served(view) or _rollback_ended_here(view)
    own_wal = (divergence.holds_own_wal(view) or _left_behind(view)) and not needless
    former = own_wal and handed_over_here(view)
    job = Rebuild(
        source=origin, conf=upstreams.standby_conf(view), why=why, own_wal=own_wal, identifier=identifier, former=former
    )
    job = irreversible.with_safe_source(view, data_actions.as_requested(view, job))
    return replace(lead_actions.start(view, job), reason=f"from {origin.name}" if origin else "")
