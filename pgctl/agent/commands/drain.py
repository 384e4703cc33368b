"""Writes and removes the mark of a drain. The command `pgctl drain` judges whether the cluster can spare the member."""

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.dcs.store import Rejected
from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.model.values import addresses
from pgctl.rest.operations import DRAINS_CHANGED, BeginDrain, NamedMember


def begin(executor: CommandExecutor, command: Command[BeginDrain], view: View) -> Reply:
    """Marks this member, which proves that its agent knows drains. Any agent gives an existing mark a new time."""
    request = command.body
    cluster = executor.read_cluster()
    now = executor.clock.wall()
    drain = cluster.drains.get(request.member)
    if drain is None:
        if request.member != view.me:
            return Reply(409, f"only the agent of {request.member} can begin its drain")
        if unseen := cluster.drains.keys() - set(request.beside):
            return Reply(DRAINS_CHANGED, f"{', '.join(sorted(unseen))} is drained already")
        place = addresses.host_port(view.host.conn_url)
        drain = Drain(command.requested_by, now, host=place[0] if place else "", nofailover=view.host.never_leads)
    if request.dry_run:
        return Reply(200, "nothing was changed")
    stays_complete = drain.complete and cluster.leader_name != request.member
    drain = drain._replace(until=now + request.seconds, complete=stays_complete)
    return _store(executor, cluster, request.member, drain, command.requested_by)


def complete(executor: CommandExecutor, command: Command[NamedMember], _view: View) -> Reply:
    name = command.body.member
    cluster = executor.read_cluster()
    if name not in cluster.drains:
        return Reply(409, f"{name} is not being drained")
    if cluster.leader_name in (None, name) or (cluster.synchronous and cluster.sync.lists(name)):
        return Reply(409, f"the cluster still needs {name}")
    return _store(executor, cluster, name, cluster.drains[name]._replace(complete=True), command.requested_by)


def end(executor: CommandExecutor, command: Command[NamedMember], _view: View) -> Reply:
    return _store(executor, executor.read_cluster(), command.body.member, None, command.requested_by)


def _store(executor: CommandExecutor, cluster: Cluster, name: str, drain: Drain | None, by: str) -> Reply:
    if isinstance(executor.store.change_drain(cluster, name, drain, budget=executor.budget(), by=by), Rejected):
        return Reply(DRAINS_CHANGED, "another drain has begun or ended meanwhile")
    return Reply(200, f"{name} is {drain or 'not drained'}")
