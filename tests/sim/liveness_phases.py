"""The phases in which a history waits for commits. The mode `liveness` has two: after its fault, and after its acts."""

import math
import re
import shlex

from pgctl.model.stored.cluster import Cluster
from tests.sim import recovery_model, stored
from tests.sim.checks import liveness
from tests.sim.command_line import Run
from tests.sim.failure_modes import RECOVERS_WITHIN
from tests.sim.generators import Plan
from tests.sim.record import CommitsAwaited, KeySet, LastingFault, WritesBegan
from tests.sim.world import World


def await_reaction(world: World, plan: Plan) -> None:
    """Runs until the cluster has reacted to its lasting faults."""
    if plan.downtime == math.inf:
        world.run(world.now + plan.ttl)  # the leader's lease still lasts
    else:
        _await_commits(world, plan, plan.downtime)


def await_recovery(world: World, plan: Plan) -> None:
    """Runs until the cluster has recovered from the passing events, which are over."""
    if plan.downtime == math.inf:
        struck_at = next(event.at for event in world.record.events if isinstance(event, LastingFault))
        world.run(world.now + RECOVERS_WITHIN)
        world.note(CommitsAwaited(world.now, struck_at + plan.ttl, math.inf))
    else:
        _await_commits(world, plan, RECOVERS_WITHIN + max(server.recovers_for for server in world.servers.values()))


def await_any_commit(world: World, plan: Plan) -> None:
    """Runs through a brief plan, and until a client commits or has waited longer than `liveness.commits_resume` allows."""
    ends = (act.at + (act.lasts if act.lasts < math.inf else 0.0) for act in plan.acts)
    world.run(world.now + max(plan.after, max(ends) + 1.0))
    until = world.now + 2 * stored.ttl(world.shared_store) + 32
    acknowledged = len(world.record.acknowledged)
    while len(world.record.acknowledged) == acknowledged and world.now < until:
        world.run(world.now + 1.0)


def fail_over_as_advised(world: World) -> None:
    """Runs the failover that `pgctl status` advises, if it advises one."""
    if advised := re.search(r"`pgctl (failover [^`]*)`", _run_to_its_end(world, "status")):
        _run_to_its_end(world, *shlex.split(advised[1]), "--force")


def was_recovery_forgotten(world: World) -> bool:
    """Returns whether the DCS was emptied after a restored member had acquired the leader lock, and before its promotion."""
    holders = [event.holder for event in world.record.events if isinstance(event, KeySet) and event.holder]
    has_lost_keys = stored.holder(world.shared_store) is None and stored.sync(world.shared_store).leader is None
    return has_lost_keys and bool(holders) and recovery_model.target_of(world.nodes[holders[-1]]) != ""


def has_upgrade_lost_its_data(world: World, cluster: Cluster) -> bool:
    """Returns whether the cluster has no leader, and the member that an upgrade has made its primary is from a snapshot."""
    plan = cluster.upgrade
    primary = world.nodes.get(plan.new_primary or plan.leader)
    return (
        cluster.leader is None and cluster.known_identifier == plan.new and primary is not None and bool(primary.forgotten)
    )


def was_handover_forgotten(world: World) -> bool:
    """Returns whether an emptied DCS has left no leader, because the data on both sides of a handover yield."""
    yielded_to = {server.yields_to for server in world.servers.values()} - {""}
    return stored.holder(world.shared_store) is None and "upgrade" not in world.shared_store.rows and len(yielded_to) > 1


def choose_version_as_advised(world: World) -> None:
    """Lets the version that has accepted writes last serve again, in the way that `pgctl status` advises."""
    if "delete pgctl.yields.json" not in " ".join(_run_to_its_end(world, "status").split()):
        fail_over_as_advised(world)
        return
    last_served = [event.identifier for event in world.record.events if isinstance(event, WritesBegan)][-1]
    for server in world.servers.values():
        if server.identifier == last_served:
            server.yields_to = ""


def give_up_version_as_advised(world: World) -> None:
    """Returns to the version before an upgrade, if `pgctl status` advises a way."""
    said = " ".join(_run_to_its_end(world, "status").split())
    if advised := re.search(r"`pgctl (upgrade [^`]*--back)`", said):
        _run_to_its_end(world, *shlex.split(advised[1]), "--force")
    elif "`, and then delete pgctl.yields.json" in said:
        _run_to_its_end(world, "remove", world.scope, "--yes")
        for server in world.servers.values():
            server.yields_to = ""


def _run_to_its_end(world: World, *words: str) -> str:
    run = Run(world, words)
    while run.alive:
        world.run(world.now + 0.2)
    return run.output.getvalue()


def _await_commits(world: World, plan: Plan, downtime: float) -> None:
    """Runs until clients have committed for two leases without a break, or have waited for longer than they may."""
    since = world.now
    steady = 2 * plan.ttl

    def allowed() -> float:
        return downtime + sum(max(0.0, min(end, world.now) - max(begin, since)) for begin, end in world.slow_steps)

    world.run(since + steady)
    while liveness.downtime(world.record, world.now - steady, world.now):
        if liveness.downtime(world.record, since, world.now) > allowed():
            break
        world.run(world.now + 2.0)
    world.note(CommitsAwaited(world.now, since, allowed()))
