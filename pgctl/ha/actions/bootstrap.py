"""These actions create a cluster or record it in the DCS, and deal with the data of another cluster.

The key `/initialize` holds the cluster's system identifier. While it is empty it is the *bootstrap lock*: the member that
wrote it is creating the cluster, and no other may.
"""

from dataclasses import replace

from pgctl.ha.actions import data as data_actions
from pgctl.ha.actions import reconcile, standby, waiting
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.facts import creation as creation_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.facts.creation import Creation
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import upstreams
from pgctl.ha.types.effects import DeleteInitialize, Quit, StartJob, WriteInitialize
from pgctl.ha.types.jobs import Bootstrap
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.primitives.errors import Failure


def bootstrap(view: ReadView) -> Plan:
    """Acquires the bootstrap lock, and then creates the cluster.

    Disarms the fence first: it would kill initdb and the new server, which have no leader yet.
    """
    acquire_lock = WriteInitialize("", view.cluster.revision("initialize"))
    conf = replace(upstreams.primary_conf(view), postgresql=_bootstrap_postgresql(view))
    job = StartJob(Bootstrap(conf=conf))
    return Plan(
        (acquire_lock, *reconcile.set_fence(view, armed=False), job), _remember_bootstrap_lock(view, holds_lock=True)
    )


def clone_remote(view: ReadView) -> Plan:
    """Acquires the bootstrap lock, and then clones the remote primary as a standby cluster's first member."""
    plan = data_actions.clone(view)
    acquire_lock = WriteInitialize("", view.cluster.revision("initialize"))
    return replace(plan, effects=(acquire_lock, *plan.effects), memory=_remember_bootstrap_lock(view, holds_lock=True))


def _remember_bootstrap_lock(view: View, *, holds_lock: bool) -> Memory:
    return view.memory.put(view.recall(Creation)._replace(bootstrapping=holds_lock))


def _bootstrap_postgresql(view: View) -> dict[str, object]:
    """Returns the `postgresql` section of the settings for a new cluster."""
    section = (view.host.bootstrap or {}).get("postgresql")
    return dict(section) if isinstance(section, dict) else {}


def drop_bootstrap_lock(view: ReadView) -> Plan:
    """Deletes the bootstrap lock after a failure, or when its member is gone, so that any member can try again."""
    delete_lock = DeleteInitialize(view.cluster.revision("initialize"))
    return Plan(
        (delete_lock,),
        _remember_bootstrap_lock(view, holds_lock=False),
        wake_in=waiting.SOON,
        reason=view.recall(Retries).last_failure,
    )


def wait_for_source(view: ReadView) -> Plan:
    """Waits for a leader to clone. If the cluster was never created, it says why this member does not create it."""
    never_created = view.cluster.initialize is None
    why = creation_facts.why_no_bootstrap(view)
    return replace(
        waiting.wait_soon(view),
        reason=f"the DCS does not know the cluster, and this member may not create it: {why}" if never_created else "",
    )


def await_record(view: ReadView) -> Plan:
    """Waits for a primary to record the cluster in the DCS.

    After two TTLs without a primary, a standby records its own system identifier. An election then decides on the leader.
    A standby on a later timeline goes first, because this one may have missed a major upgrade, which changes the identifier.
    """
    identifier = view.server.system_identifier
    if not (identifier and server_facts.standby(view) and creation_facts.identifier_lost(view)):
        return standby.follow_soon(view)
    if creation_facts.is_other_standby_on_later_timeline(view) or creation_facts.awaits_starting_member(view):
        return standby.follow_soon(view)
    write_identifier = WriteInitialize(identifier, view.cluster.revision("initialize"))
    why = "there was no primary for two leases, so the identifier of the data here becomes the cluster's"
    return Plan((write_identifier,), wake_in=0.0, reason=why)


def quit_alien(view: ReadView) -> Plan:
    """Ends the agent, because its data directory belongs to another cluster, and says how to keep either cluster."""
    hint = "Check scope and data_dir. If this member is to clone the leader, move its data away and start the agent."
    if not view.another_leads:
        hint += (
            f" If this data is to replace the cluster, stop all agents, run `pgctl remove {view.cluster.scope}`, which "
            "deletes its settings and history, and start this agent first."
        )
    failure = Failure("this data directory belongs to another cluster", cluster_facts.show_identifiers(view), hint)
    return Plan((Quit(failure.line),))
