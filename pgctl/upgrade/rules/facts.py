"""These are the facts that the rules of a major upgrade test. `ha.facts.server` says how to add one.

`view.cluster.upgrade` is the *plan* of the last upgrade, as the DCS stores it. The plan is `open` until the upgrade is done
or given up, and `revocable` until the new version's data is authoritative. Its `fault` is the error that ends the upgrade,
and its `keeper` is the member that keeps the former version for a rollback. An upgrade has one of two methods: *in place*,
with pg_upgrade on the stopped leader, or *live*, with logical replication.

In a live upgrade one standby, the `new_primary`, gets the new version first, and other standbys may *clone* it beside their
own data. The leader then *hands over*: it stops, and releases the leader lock. The new primary *claims* its data, by a note
in the plan, before it accepts writes. If it is lost, the cluster can *fall back* to the former leader and version.
"""

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import failover_requests
from pgctl.ha.replication import yielding
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import IN_PLACE, LIVE, Step
from pgctl.model.server.server_state import Phase
from pgctl.upgrade.rules import fallback, in_place, live, rollback
from pgctl.upgrade.rules.jobs import CopyUpgrade, HandOverUpgrade


def show_plan(view: ReadView) -> str:
    """Returns the state of the last upgrade, as a detail for a fact that does not hold."""
    upgrade = view.cluster.upgrade
    if not upgrade.to:
        return "none was ever requested"
    return f"that to PostgreSQL {upgrade.to} is {upgrade.step}" + (f": {upgrade.fault}" if upgrade.fault else "")


@fact("the server was stopped for an upgrade that can still be given up", "no upgrade can be given up", show_plan)
def upgrade_revocable(view: ReadView) -> bool:
    """A live upgrade survives a crash of the primary, but not a handover that has failed: each attempt stops the writes."""
    upgrade = view.cluster.upgrade
    return upgrade.revocable and (upgrade.method == IN_PLACE or (in_place.has_stop_failed(view) and not upgrade.fault))


@fact(
    "the data here is upgraded, but not yet the cluster's",
    "the data here is not that of an upgrade under way",
    show_plan,
)
def upgraded_here(view: ReadView) -> bool:
    """Holds after pg_upgrade has converted the data here, until the plan declares that data authoritative."""
    return view.cluster.upgrade.awaits_commit(view.server.system_identifier)


# --- a live upgrade, and the rollback from one -------------------------------------------------------------------------


@fact("this member is to get the new major version first", "this member is not about to get a new major version", show_plan)
def to_be_upgraded_first(view: ReadView) -> bool:
    """Holds on the new primary once the leader has created its publications, so that no change can be missed."""
    upgrade = view.cluster.upgrade
    return live.is_new_primary(view) and upgrade.step == Step.PUBLISHED and not upgrade.is_rollback


@fact(
    "the server here has the new major version, and follows the former one",
    "the server here does not follow a former major version",
    show_plan,
)
def follows_former_version(view: ReadView) -> bool:
    """Holds on the new primary from the conversion of its data until the handover."""
    return live.is_new_primary(view) and view.cluster.upgrade.was_converted_from_old(view.server.upgraded_from)


@fact("a step of the live upgrade has failed here", "no step of a live upgrade has failed here")
def live_upgrade_failed(view: ReadView) -> bool:
    return (live.is_new_primary(view) or live.should_clone(view)) and live.job_failure(view) is not None


@fact("the new major version is being cloned here", "no new major version is being cloned here")
def cloning_new_version(view: View) -> bool:
    return view.job is not None and isinstance(view.job.job, CopyUpgrade)


@fact(
    "the clone is needed, and another member is the leader",
    "the clone is no longer needed, there is no leader, or the server does not run",
    show_plan,
)
def clone_wanted(view: ReadView) -> bool:
    return live.should_clone(view) and view.cluster.leader is not None and view.server.phase is Phase.STANDBY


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
    if live.should_clone(view):
        # A step is due until the clone exists, and the plan says so.
        is_cloned_and_recorded = view.me in view.cluster.upgrade.copied and live.has_clone(view)
        return view.server.phase is Phase.STANDBY and not is_cloned_and_recorded
    return live.has_leftover_clone(view)


@fact(
    "the server was shut down for the new version, which has all changes",
    "the server was not shut down for a new major version",
)
def handed_over_to_new_version(view: ReadView) -> bool:
    """Holds right after the job has stopped the server, and while the handover has no answer and nothing else happens."""
    upgrade = live.open_plan(view)
    if upgrade.step != Step.FOLLOWING or upgrade.fault or not view.leads:
        return False
    is_undisturbed = not server_facts.lease_unconfirmed(view) and server_facts.cleanly_stopped(view)
    return live.has_succeeded(view, HandOverUpgrade) or (handover_in_doubt(view) and is_undisturbed)


@fact("a handover from here may still reach the DCS", "no handover from here may still reach the DCS", show_plan)
def handover_in_doubt(view: ReadView) -> bool:
    """A job, or the stop of a server that somebody has started by hand, comes first."""
    return yielding.is_handover_in_doubt(view) and not view.busy and view.server.phase is not Phase.PRIMARY


@fact(
    "the upgraded data here is authoritative, but the former leader still holds the leader lock",
    "no member is releasing the leader lock for a new major version here",
    show_plan,
)
def about_to_lead_new_version(view: ReadView) -> bool:
    """This lasts only a moment: the former leader has stopped its server, and its data is no longer the cluster's."""
    upgrade = view.cluster.upgrade
    has_just_handed_over = upgrade.method == LIVE and upgrade.open and upgrade.step == Step.UPGRADED
    former_leader_holds_lock = view.cluster.leader_name == upgrade.leader
    return has_just_handed_over and upgrade.new_primary == view.me and former_leader_holds_lock


@fact(
    "the cluster can roll back to the former major version here",
    "the cluster cannot roll back to a former major version here",
    show_plan,
)
def keeps_former_version(view: ReadView) -> bool:
    upgrade = view.cluster.upgrade
    identifier_before_upgrade = upgrade.old
    return upgrade.keeper == view.me and view.server.system_identifier == identifier_before_upgrade


@fact(
    "a major upgrade is under way, or the rollback from one has ended or stalled",
    "no major upgrade is under way, and a rollback from one is possible",
    show_plan,
)
def upgrade_needs_a_step(view: ReadView) -> bool:
    """Holds if the leader has to advance an upgrade, or to clean up after an upgrade or its rollback.

    A switchover or failover that is due goes before a cleanup, because the next leader can clean up too.
    """
    upgrade = view.cluster.upgrade
    is_being_given_up = upgrade.revocable and upgrade.fault != ""
    is_advancing = upgrade.open and not is_being_given_up
    if is_advancing:
        return True
    needs_cleanup = is_being_given_up or _has_leftovers_to_remove(view)
    return needs_cleanup and not failover_requests.is_due(view)


def _has_leftovers_to_remove(view: ReadView) -> bool:
    """Returns whether the leader still keeps something for a rollback that has ended or stalled, or for a failed upgrade."""
    is_left_of_upgrade = in_place.has_unused_prepared_data(view) or live.has_slots_without_plan(view)
    return is_left_of_upgrade or rollback.needs_ending(view) or rollback.is_stalled(view)


@fact("the job under way is for an upgrade that no longer needs it", "no job of an upgrade has become needless", show_plan)
def upgrade_job_needless(view: ReadView) -> bool:
    return live.reason_to_cancel_job(view) is not None


# --- the fallback -------------------------------------------------------------------------------------------------------


@fact("the cluster was handed over to the data here, which is not claimed yet", "no data is to be claimed here", show_plan)
def upgrade_unclaimed(view: ReadView) -> bool:
    return view.cluster.upgrade.unclaimed and view.cluster.upgrade.new_primary == view.me


@fact("this member may acquire the leader lock next", "this member is not about to acquire the leader lock")
def may_acquire_lock(view: View) -> bool:
    return situation(view) is Situation.RACE  # the new primary ignores a pause


@fact(
    "this member has handed over to another major version, which has had no leader for a while",
    "this member does not wait for another major version to get a leader",
    show_plan,
)
def new_version_lost(view: ReadView) -> bool:
    return fallback.is_new_version_lost(view)


@fact("the cluster falls back to the major version here", "the cluster does not fall back to this member", show_plan)
def falls_back_here(view: ReadView) -> bool:
    return fallback.is_under_way(view) and view.cluster.upgrade.new_primary == view.me


@fact("the cluster falls back to a member that is present", "the cluster falls back to no member that is present", show_plan)
def fallback_awaited(view: ReadView) -> bool:
    return fallback.is_under_way(view) and view.cluster.member(view.cluster.upgrade.new_primary) is not None
