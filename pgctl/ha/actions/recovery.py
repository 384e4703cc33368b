"""Actions on data of an earlier moment. One function for each action: (view) → plan."""

from dataclasses import replace
from datetime import datetime

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import timeline_claim, upkeep
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Recover, RecoverBeside, StartStandby
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import RecoverOrder, View
from pgctl.model.orders import backups
from pgctl.model.server_config import ServerConfig


def recover(view: View) -> Plan:
    """Claims a timeline for the restored data, so that no other member opens the same number."""
    order, leader = view.order, upstreams.leader_upstream(view)
    assert isinstance(order, RecoverOrder)
    timeline = timeline_claim.free_timeline(view)
    job = Recover(
        to=order.to,
        line=backups.present_line(view.stored),
        timeline=timeline,
        leader=leader,
        conf=_conf(view),
    )
    return replace(_claimed(view, job), reason=f"to {order.to.isoformat()}")


def recover_beside(view: View) -> Plan:
    """The server goes on leading until the data is there."""
    order, own = view.order, view.stored.member(view.me)
    assert isinstance(order, RecoverOrder)
    job = RecoverBeside(
        to=order.to,
        line=backups.present_line(view.stored),
        timeline=timeline_claim.free_timeline(view),
        leader=upstreams.upstream_of(view, own, slot=False) if own else None,
        conf=upstreams.primary_conf(view),
    )
    claim = timeline_claim.claim(view, job.timeline)
    return upkeep.add(upkeep.leading(view), *claim, StartJob(job), reason=f"to {order.to.isoformat()}")


def finish(view: View) -> Plan:
    """Claims a number again, as another member may have been promoted since."""
    to = datetime.fromisoformat(view.server.restored_to)
    return _claimed(view, Recover(to=to, timeline=timeline_claim.free_timeline(view), conf=_conf(view)))


def _claimed(view: View, job: Recover) -> Plan:
    plan = lead_actions.start(view, job)
    return replace(plan, effects=(*timeline_claim.claim(view, job.timeline), *plan.effects))


def start(view: View) -> Plan:
    return lead_actions.start(view, StartStandby(conf=_conf(view)), view.server.restored_to)


def keep(view: View) -> Plan:
    """Leaves the server at its moment for reading, and keeps its configuration up to date."""
    effects = (*upkeep.fence(view, armed=False), *upkeep.conf(view, _conf(view)), *upkeep.publish(view))
    return Plan(effects, reason=view.server.restored_to)


def _conf(view: View) -> ServerConfig:
    """A server without an upstream. How far it recovers is beside its data (`postgresql.config.recovery_target`)."""
    return replace(upstreams.standby_conf(view), upstream=None)
