"""The rules of a point-in-time recovery. Each joins the table of the situation that its id names."""

from dataclasses import replace
from datetime import datetime

from pgctl.backup.rules import catalog
from pgctl.backup.rules.jobs import Recover, RecoverBeside, RecoverRequest
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.facts import server
from pgctl.ha.failover import candidates
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.rules import restored
from pgctl.ha.rules.tables import Extension
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.rule import Plan, fact, rule
from pgctl.ha.types.view import View


@fact("the data of an earlier moment is ordered", "no data of an earlier moment is ordered")
def recovery_requested(view: View) -> bool:
    return isinstance(view.member_request, RecoverRequest)


@fact("the cluster is to go back to the data here", "the cluster is not asked to go back to the data here")
def chosen_for_recovery(view: View) -> bool:
    request = view.stored.failover_request
    asked = request is not None and request.candidate == view.me and request.restored_to != ""
    return asked and candidates.own_blocker_on_request(view) is None


@fact("the data is not yet recovered to its moment", "the data is recovered to its moment")
def recovery_unfinished(view: View) -> bool:
    """The agent ended meanwhile, or the archive lacked WAL."""
    return view.server.unfinished


def recover(view: View) -> Plan:
    """Claims a timeline for the restored data, so that no other member opens the same number."""
    request, leader = view.member_request, upstreams.leader_upstream(view)
    assert isinstance(request, RecoverRequest)
    timeline = timeline_claim.free_timeline(view)
    job = Recover(
        to=request.to,
        line=catalog.present_line(view.stored),
        timeline=timeline,
        leader=leader,
        conf=restored.conf(view),
    )
    return replace(_claimed(view, job), reason=f"to {request.to.isoformat()}")


def recover_beside(view: View) -> Plan:
    """The server goes on leading until the data is there."""
    request, own = view.member_request, view.stored.member(view.me)
    assert isinstance(request, RecoverRequest)
    job = RecoverBeside(
        to=request.to,
        line=catalog.present_line(view.stored),
        timeline=timeline_claim.free_timeline(view),
        leader=upstreams.upstream_of(view, own, slot=False) if own else None,
        conf=upstreams.primary_conf(view),
    )
    claim = timeline_claim.claim(view, job.timeline)
    return reconcile.add(reconcile.leading(view), *claim, StartJob(job), reason=f"to {request.to.isoformat()}")


def finish(view: View) -> Plan:
    """Claims a number again, as another member may have been promoted since."""
    to = datetime.fromisoformat(view.server.restored_to)
    return _claimed(view, Recover(to=to, timeline=timeline_claim.free_timeline(view), conf=restored.conf(view)))


def _claimed(view: View, job: Recover) -> Plan:
    plan = lead_actions.start(view, job)
    return replace(plan, effects=(*timeline_claim.claim(view, job.timeline), *plan.effects))


RULES = (
    rule(
        "restored.30",
        "the data of an earlier moment is ordered: restore it from the archive",
        [recovery_requested],
        recover,
    ),
    rule(
        "restored.55",
        "the data is not yet recovered to its moment: go on recovering",
        [recovery_unfinished],
        finish,
    ),
    rule(
        "restored.57",
        "there is no leader, and the cluster is to go back to the data here: take the lead",
        [server.leaderless, chosen_for_recovery, server.standby],
        lead_actions.take_over,
    ),
    rule(
        "lead.82",
        "the data of an earlier moment is ordered, and this member is alone: restore it beside the server, and change over",
        [recovery_requested],
        recover_beside,
    ),
)

EXTENSION = Extension(RULES)
