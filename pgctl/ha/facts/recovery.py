"""Facts about data of an earlier moment. `facts.server` says how to add one."""

from pgctl.ha.failover import candidates
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import RecoverOrder, View


@fact("the data of an earlier moment is ordered", "no data of an earlier moment is ordered")
def recovery_ordered(view: View) -> bool:
    return isinstance(view.order, RecoverOrder)


@fact("the cluster is to go back to the data here", "the cluster is not asked to go back to the data here")
def asked_to_go_back(view: View) -> bool:
    request = view.stored.failover_request
    asked = request is not None and request.candidate == view.me and request.restored_to != ""
    return asked and candidates.own_blocker_on_request(view) is None


@fact("the data is not yet recovered to its moment", "the data is recovered to its moment")
def recovery_cut_short(view: View) -> bool:
    """The agent ended meanwhile, or the archive lacked WAL."""
    return view.server.unfinished
