"""Records in the DCS that a member is being drained for maintenance, that its drain is complete, or that it has ended.

The agent does not judge whether the cluster can spare the member; the command `pgctl drain` does that.
"""

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.dcs.store import Rejected
from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.model.values import addresses
from pgctl.rest.operations import DRAINS_CHANGED, BeginDrain, NamedMember


def begin(executor: CommandExecutor, command: Command[BeginDrain], view: View) -> Reply:
    """Begins a drain, or gives an existing one a new expiry time.

    Only the member's own agent may begin a drain, which proves that its release supports drains. Any agent may extend one.
    """
    request = command.body
    cluster = executor.read_cluster()
    now = executor.clock.wall()
    drain = cluster.drains.get(request.member)
    if drain is None:
        if request.member != view.me:
            return Reply(409, f"only the agent of {request.member} can begin its drain")
        # `beside` lists the drains that the client knew of when it judged that the cluster can spare this member.
        if unexpected_drains := cluster.drains.keys() - set(request.beside):
            return Reply(DRAINS_CHANGED, f"{', '.join(sorted(unexpected_drains))} is drained already")
        address = addresses.host_port(view.host.conn_url)
        drain = Drain(command.requested_by, now, host=address[0] if address else "", nofailover=view.host.never_leads)
    if request.dry_run:
        return Reply(200, "nothing was changed")
    # A member that has become the leader again is no longer completely drained.
    stays_complete = drain.complete and cluster.leader_name != request.member
    renewed_for = request.seconds if request.member in cluster.drains else 0
    drain = drain._replace(until=now + request.seconds, complete=stays_complete, seconds=renewed_for)
    return _write_drain(executor, cluster, request.member, drain, command.requested_by)


def complete(executor: CommandExecutor, command: Command[NamedMember], _view: View) -> Reply:
    """Marks a drain as complete, provided that another member is the leader and this one is not a synchronous standby."""
    name = command.body.member
    cluster = executor.read_cluster()
    if name not in cluster.drains:
        return Reply(409, f"{name} is not being drained")
    if cluster.leader_name in (None, name) or (cluster.synchronous and cluster.sync.lists(name)):
        return Reply(409, f"the cluster still needs {name}")
    return _write_drain(executor, cluster, name, cluster.drains[name]._replace(complete=True), command.requested_by)


def end(executor: CommandExecutor, command: Command[NamedMember], _view: View) -> Reply:
    return _write_drain(executor, executor.read_cluster(), command.body.member, None, command.requested_by)


def _write_drain(executor: CommandExecutor, cluster: Cluster, name: str, drain: Drain | None, by: str) -> Reply:
    """Stores the member's drain, or deletes it if `drain` is None, and returns the reply."""
    if isinstance(executor.store.change_drain(cluster, name, drain, budget=executor.budget(), by=by), Rejected):
        return Reply(DRAINS_CHANGED, "another drain has begun or ended meanwhile")
    return Reply(200, f"{name} is {drain or 'not drained'}")
