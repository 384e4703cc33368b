"""Has the rules of a point-in-time recovery.

Each is inserted into one of the core's tables. The id `restored.30` means the table `restored`, at position 30. The
table `restored` decides for a member that recovers, or whose data are at a recovery target. `lead` decides for the leader.

A recovery ends by beginning a new timeline. So the member first *claims* a free timeline number in the DCS.
"""

from dataclasses import replace
from datetime import datetime

from pgctl.backup.rules import catalog, gate, served
from pgctl.backup.rules.jobs import Recover, RecoverBeside, RecoverRequest
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile, server_jobs, timeline_claim, waiting
from pgctl.ha.facts import server
from pgctl.ha.failover import candidates
from pgctl.ha.replication import upstreams
from pgctl.ha.rules import guards, restored, waits
from pgctl.ha.rules.tables import Extension
from pgctl.ha.types.effects import RefuseRequest, StartJob
from pgctl.ha.types.rule import Plan, fact, local_rule, rule
from pgctl.ha.types.view import ReadView, View


@fact("point-in-time recovery is requested", "no point-in-time recovery is requested")
def recovery_requested(view: View) -> bool:
    return isinstance(view.member_request, RecoverRequest)


@fact("the recovery was requested of the leader", "the recovery was requested of a standby")
def requested_as_leader(view: View) -> bool:
    return isinstance(view.member_request, RecoverRequest) and view.member_request.as_leader


@fact("the cluster is to continue from the data here", "the cluster is not to continue from the data here")
def chosen_for_recovery(view: ReadView) -> bool:
    """An operator has asked that this member become the leader with its recovered data, and nothing here prevents that."""
    request = view.cluster.failover_request
    is_requested = request is not None and request.candidate == view.me and request.restored_to != ""
    return is_requested and candidates.own_blocker_on_request(view) is None


@fact("the data has not reached its recovery target", "the data has reached its recovery target")
def recovery_unfinished(view: View) -> bool:
    """A recovery stays unfinished if the agent ended during it, or if the archive lacked WAL."""
    return view.server.unfinished


@fact("a recovery is requested, or unfinished", "no recovery is requested, or unfinished")
def recovery_pending(view: View) -> bool:
    return recovery_requested(view) or recovery_unfinished(view)


@fact("a recovery still checks the archive for this standby", "no recovery checks the archive for this standby")
def checks_archive(view: View) -> bool:
    """The job sets the member's state before it stops the server, and only later runs one that is out of recovery."""
    running = view.running
    return running is not None and type(running.job) is Recover and running.job.line is not None and running.state is None


def cancel_for_promotion(view: View) -> Plan:
    """Cancels the recovery. Its checks may take hours, and until it ends no guard stops the server."""
    return server_jobs.cancel_job(view, "the server was promoted meanwhile")


def recover(view: ReadView) -> Plan:
    """Starts the recovery. It claims a timeline for the restored data, so that no other member opens the same number."""
    request = view.member_request
    assert isinstance(request, RecoverRequest)
    timeline = timeline_claim.free_timeline(view)
    job = Recover(
        to=request.to,
        line=catalog.current_history(view.cluster),
        served=served.served_timelines(view.cluster),
        timeline=timeline,
        leader=served.leader_upstream(view),
        conf=restored.conf(view),
        other_members=_other_members(view) if gate.has_commits(view) else None,
    )
    return replace(_claim_timeline_and_start(view, job), reason=f"to {request.to.isoformat()}")


def _other_members(view: ReadView) -> tuple[str, ...]:
    """Returns the names of the other members, with the leader's first."""
    names = (member.name for member in view.cluster.members if member.name != view.me)
    return tuple(sorted(names, key=lambda name: name != view.cluster.leader_name))


def refuse_recovery(view: ReadView) -> Plan:
    """Refuses the request, because a recovery in the member's new role would replace other data than were announced."""
    why = f"{view.me} {'has become' if view.leads else 'is no longer'} the leader since the recovery was requested"
    routine = reconcile.leader_routine(view) if view.leads else waiting.wait_soon(view)
    return reconcile.extend_plan(routine, RefuseRequest(why), reason=why)


def recover_beside(view: ReadView) -> Plan:
    """Starts the recovery in a second directory. The server stays the primary until the data is restored."""
    request = view.member_request
    assert isinstance(request, RecoverRequest)
    if not request.as_leader:
        return refuse_recovery(view)
    job = RecoverBeside(
        to=request.to,
        line=catalog.current_history(view.cluster),
        served=served.served_timelines(view.cluster),
        timeline=timeline_claim.free_timeline(view),
        leader=served.leader_upstream(view),
        conf=upstreams.primary_conf(view),
    )
    claim_effects = timeline_claim.claim(view, job.timeline)
    return reconcile.extend_plan(
        reconcile.leader_routine(view), *claim_effects, StartJob(job), reason=f"to {request.to.isoformat()}"
    )


def finish(view: ReadView) -> Plan:
    """Continues the recovery. It claims a timeline again, because another member may have been promoted since."""
    to = datetime.fromisoformat(view.server.restored_to)
    return _claim_timeline_and_start(
        view, Recover(to=to, timeline=timeline_claim.free_timeline(view), conf=restored.conf(view))
    )


def _claim_timeline_and_start(view: ReadView, job: Recover) -> Plan:
    plan = server_jobs.start_job(view, job)
    claim = timeline_claim.claim(view, job.timeline, without_lock=not view.leads)
    return replace(plan, effects=(*claim, *plan.effects))


GUARDS = (
    local_rule(
        "job.32",
        "somebody has promoted the standby that is to be recovered: cancel the recovery",
        [checks_archive, guards.accepts_writes],
        cancel_for_promotion,
    ),
)

RULES = (
    rule(
        "restored.25",
        "point-in-time recovery was requested while this member was the leader: refuse it",
        [requested_as_leader],
        refuse_recovery,
    ),
    rule(
        "restored.30",
        "point-in-time recovery is requested: restore the data from the archive",
        [recovery_requested],
        recover,
    ),
    # Before restored.57: the cluster must not continue from data that is short of its recovery target.
    rule(
        "restored.55",
        "the data has not reached its recovery target: continue the recovery",
        [recovery_unfinished],
        finish,
    ),
    rule(
        "restored.57",
        "there is no leader, and the cluster is to continue from the data here: acquire the leader lock",
        [server.leaderless, chosen_for_recovery, server.standby],
        lead_actions.take_over,
    ),
    local_rule(
        "restored.58",
        "the recovery must claim a timeline, and the DCS cannot be read: wait",
        [recovery_pending],
        waiting.wait_soon,
        waits.for_dcs,
    ),
    # In restored.30 a standby stops its server to recover. The only member of a cluster has nobody to serve in its place,
    # so it stays the primary until the data is restored in a second directory.
    rule(
        "lead.82",
        "point-in-time recovery is requested: if that was meant for the leader, restore beside the server, and change over",
        [recovery_requested],
        recover_beside,
    ),
)

EXTENSION = Extension(RULES, guards=GUARDS, cases=gate.CASES)
