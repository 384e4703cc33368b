"""The effects of rows about a backup that an operator restored. One function for each action: (view) → plan."""

from dataclasses import replace

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.failover import successors
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import RecoverBackup
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import View
from pgctl.ha.vacancy import Vacancy


def acquire_lock_to_recover(view: View) -> Plan:
    return replace(lead_actions.acquire_lock(view), reason=str(view.server.to_recover))


def recover(view: View) -> Plan:
    """The recovery opens a new timeline. The claim makes its number this cluster's, so no other member opens the same."""
    timeline = timeline_claim.free_timeline(view)
    conf = replace(upstreams.primary_conf(view), timelines=upstreams.known_timelines(view))
    job = RecoverBackup(timeline=timeline, conf=conf)
    claim = timeline_claim.claim(view, timeline)
    return Plan((*claim, *reconcile.fence(view, armed=True), StartJob(job)), reason=f"to {view.server.to_recover}")


def let_others_lead(view: View) -> Plan:
    names = successors.substitutes_for_backup(view)
    known = all(view.stored.sync.lists(name) for name in names)
    return wait(view) if known else reconcile.add(wait(view), lead_actions.name_successors(view, names))


def wait(view: View) -> Plan:
    memory = view.memory.put(view.recall(Vacancy)._replace(others_unready_at=backup_facts.others_unready_at(view)))
    return replace(lead_actions.wait_soon(view), memory=memory, reason=str(view.server.to_recover))
