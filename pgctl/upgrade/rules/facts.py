"""Facts about an upgrade to another major version, in place or live. `ha.facts.server` says how to add one."""

from pgctl.ha.failover import failover_requests
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import Step
from pgctl.model.server.server_state import Phase
from pgctl.upgrade.rules import fallback, in_place, live, rollback
from pgctl.upgrade.rules.jobs import CopyUpgrade, HandOverUpgrade


def show_plan(view: ReadView) -> str:
    found = view.cluster.upgrade
    if not found.to:
        return "none was ever requested"
    return f"that to PostgreSQL {found.to} is {found.step}" + (f": {found.fault}" if found.fault else "")


@fact("an upgrade in place can still be given up", "no upgrade can be given up", show_plan)
def upgrade_revocable(view: ReadView) -> bool:
    return in_place.open_plan(view).revocable


@fact(
    "the data here is upgraded, but not yet the cluster's",
    "the data here is not that of an upgrade under way",
    show_plan,
)
def upgraded_here(view: ReadView) -> bool:
    return view.cluster.upgrade.awaits_commit(view.server.system_identifier)


# --- a live upgrade, and the rollback from one -------------------------------------------------------------------------


@fact("this member is to get the new major version first", "this member is not about to get a new major version", show_plan)
def to_be_upgraded_first(view: ReadView) -> bool:
    return live.is_first(view) and view.cluster.upgrade.step == Step.PUBLISHED


@fact(
    "the server here has the new major version, and follows the former one",
    "the server here does not follow a former major version",
    show_plan,
)
def follows_former_version(view: ReadView) -> bool:
    return live.is_first(view) and in_place.made_live(view)


@fact("a step of the live upgrade has failed here", "no step of a live upgrade has failed here")
def live_upgrade_failed(view: ReadView) -> bool:
    return (live.is_first(view) or live.clones_here(view)) and live.failure(view) is not None


@fact("the new major version is being cloned here", "no new major version is being cloned here")
def cloning_new_version(view: View) -> bool:
    return view.job is not None and isinstance(view.job.job, CopyUpgrade)


@fact(
    "the clone is needed, and another member is the leader",
    "the clone is no longer needed, there is no leader, or the server does not run",
    show_plan,
)
def clone_wanted(view: ReadView) -> bool:
    return live.clones_here(view) and view.cluster.leader is not None and view.server.phase is Phase.STANDBY


@fact("there is a clone of the new major version here", "there is no clone of the new major version here")
def has_clone_of_new_version(view: ReadView) -> bool:
    return live.has_clone(view)


@fact(
    "a clone of a new major version is due, has failed, or is left over",
    "no clone of a new major version is due here, and none is left over",
    show_plan,
)
def clone_needs_a_step(view: ReadView) -> bool:
    if live_upgrade_failed(view):
        return True
    if live.clones_here(view):
        known = view.me in view.cluster.upgrade.copied and live.has_clone(view)
        return view.server.phase is Phase.STANDBY and not known
    return live.clone_left_over(view)


@fact(
    "the server was shut down for the new version, which has all changes",
    "the server was not shut down for a new major version",
)
def handed_over_to_new_version(view: ReadView) -> bool:
    found = live.open_plan(view)
    return found.open and not found.fault and live.done(view, HandOverUpgrade)


@fact(
    "the upgraded data here is authoritative, but the former leader still holds the leader lock",
    "no member is releasing the leader lock for a new major version here",
    show_plan,
)
def about_to_lead_new_version(view: ReadView) -> bool:
    """This lasts only a moment: the former leader has stopped its server, and its data is no longer the cluster's."""
    found = live.open_plan(view)
    return found.step == Step.UPGRADED and found.new_primary == view.me and view.cluster.leader_name == found.leader


@fact(
    "the cluster can roll back to the former major version here",
    "the cluster cannot roll back to a former major version here",
    show_plan,
)
def keeps_former_version(view: ReadView) -> bool:
    found = view.cluster.upgrade
    return found.keeper == view.me and view.server.system_identifier == found.old


@fact(
    "a major upgrade is under way, or the rollback from one has ended or stalled",
    "no major upgrade is under way, and a rollback from one is possible",
    show_plan,
)
def upgrade_needs_a_step(view: ReadView) -> bool:
    """A switchover does not wait until what an upgrade has left is removed: the next leader does that."""
    found = view.cluster.upgrade
    if found.open and not (found.revocable and found.fault):
        return True
    left = found.open or rollback.is_over(view) or rollback.stalled(view) or in_place.prepared_in_vain(view)
    return left and not failover_requests.due(view)


@fact("the job under way is for an upgrade that no longer needs it", "no job of an upgrade has become needless", show_plan)
def upgrade_job_needless(view: ReadView) -> bool:
    return live.needless(view) is not None


# --- the fallback -------------------------------------------------------------------------------------------------------


@fact("the cluster was handed over to the data here, which is not claimed yet", "no data is to be claimed here", show_plan)
def upgrade_unclaimed(view: ReadView) -> bool:
    return view.cluster.upgrade.unclaimed and view.cluster.upgrade.new_primary == view.me


@fact("this member may acquire the leader lock next", "this member is not about to acquire the leader lock")
def may_acquire_lock(view: View) -> bool:
    return situation(view) in (Situation.RACE, Situation.RESTING)


@fact(
    "this member has handed over to another major version, which has had no leader for a while",
    "this member does not wait for another major version to get a leader",
    show_plan,
)
def new_version_lost(view: ReadView) -> bool:
    return fallback.awaited_in_vain(view)


@fact("the cluster falls back to the major version here", "the cluster does not fall back to this member", show_plan)
def falls_back_here(view: ReadView) -> bool:
    return fallback.under_way(view) and view.cluster.upgrade.new_primary == view.me


@fact("the cluster falls back to a member that is present", "the cluster falls back to no member that is present", show_plan)
def fallback_awaited(view: ReadView) -> bool:
    return fallback.under_way(view) and view.cluster.member(view.cluster.upgrade.new_primary) is not None
