"""These facts are about getting writes back while the DCS is away (`outage.resumption`, `outage.failsafe_service`)."""

from pgctl.ha.outage import failsafe_service, resumption
from pgctl.ha.replication import divergence
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import View


@fact("this member was the last leader, and its lease has ended", "this member is not a last leader whose lease has ended")
def last_leader(view: View) -> bool:
    return resumption.is_wanted(view)


@fact("all members are back, and none has tried to take over", "another member may have led since", resumption.obstacle)
def members_vouch(view: View) -> bool:
    return resumption.obstacle(view) is None


@fact("members that reach the DCS have time left to elect another leader", "no election has to be awaited")
def election_goes_first(view: View) -> bool:
    return resumption.time_for_election(view) > 0


@fact("clients cannot commit here, and a member that reaches the DCS could be elected", "no other member would serve better")
def better_leader_waits(view: View) -> bool:
    return failsafe_service.electable_member(view) is not None


@fact(
    "this standby has no upstream, and can follow the leader in failsafe mode",
    "this standby has an upstream, or cannot follow a leader in failsafe mode",
)
def upstream_missing(view: View) -> bool:
    return failsafe_service.missing_upstream(view) is not None and divergence.has_diverged(view) is False
