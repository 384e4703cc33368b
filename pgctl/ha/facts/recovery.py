"""Facts about data of an earlier moment. `facts.server` says how to add one."""

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import candidates
from pgctl.ha.types.jobs import Recover
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import RecoverOrder, View


def apart(view: View) -> bool:
    """Whether this member stands outside the cluster, because it has or is to get the data of an earlier moment.

    A member that holds the lease was asked to lead with that data, and is promoted like any other.
    """
    return not server_facts.has_leader_key(view) and (bool(view.server.restored_to) or recovery_ordered(view))


@fact("the data of an earlier moment is ordered", "no data of an earlier moment is ordered")
def recovery_ordered(view: View) -> bool:
    return isinstance(view.order, RecoverOrder)


@fact("the data of an earlier moment is restored beside the server", "nothing is restored beside the server")
def restoring_beside(view: View) -> bool:
    return view.job is not None and isinstance(view.job.job, Recover) and view.job.job.beside


@fact("the cluster is to go back to the data here", "the cluster is not asked to go back to the data here")
def asked_to_go_back(view: View) -> bool:
    request = view.stored.failover_request
    asked = request is not None and request.candidate == view.me and request.restored_to != ""
    return asked and candidates.own_blocker_on_request(view) is None


@fact("the data is not yet recovered to its moment", "the data is recovered to its moment")
def recovery_cut_short(view: View) -> bool:
    """The agent ended meanwhile, or the archive lacked WAL."""
    return view.server.unfinished
