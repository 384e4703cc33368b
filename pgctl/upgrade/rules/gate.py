"""Has the case of each job of a major upgrade for the gate `ha.irreversible`. Pure.

A case returns why its job must not begin now, or None. The plan in the DCS says which data are authoritative.
"""

from pgctl.ha import irreversible
from pgctl.ha.irreversible import Cases, after_reading, harmless
from pgctl.ha.types.view import ReadView
from pgctl.model.features.upgrade import Step
from pgctl.upgrade.rules import fallback, jobs, live


def _why_not_upgrade_data(view: ReadView, _job: jobs.UpgradeData) -> str | None:
    """pg_upgrade links the files into the new data. Only the plan lets the next agent tell which of the two to use."""
    upgrade = view.cluster.upgrade
    is_recorded = upgrade.stops_for_pg_upgrade(view.me) and upgrade.new == view.server.prepared_upgrade
    return None if view.leads and is_recorded else "the plan does not name the data that are prepared here"


def _why_not_convert_standby(view: ReadView, _job: jobs.BuildUpgrade) -> str | None:
    """The job deletes the standby's former data. It logs in to the leader before it changes anything."""
    if not live.is_new_primary(view):
        return "the plan does not give this member the new version first"
    return irreversible.why_needed_as_copy(view, may_stay_listed=True)


def _why_not_subscribe(view: ReadView, job: jobs.FollowUpgrade) -> str | None:
    """The server runs out of recovery beside the leader's, so no client must be able to write."""
    if not (job.conf.closed or job.conf.read_only):
        return "the subscriber would accept writes"
    is_subscriber = live.is_new_primary(view) or view.cluster.upgrade.keeper == view.me
    return None if is_subscriber else "the plan does not make this member a subscriber"


def _why_not_fall_back(view: ReadView, job: jobs.FallBack) -> str | None:
    """The job drops the subscriptions, and so gives up the changes that they have not received."""
    if not job.conf.closed:
        return "the former version would accept writes without the leader lock"
    is_planned = fallback.is_under_way(view) and view.cluster.upgrade.new_primary == view.me
    return None if is_planned else "the plan does not fall back to this member"


def _why_not_hand_over(view: ReadView, _job: jobs.HandOverUpgrade) -> str | None:
    upgrade = live.open_plan(view)
    is_due = upgrade.step == Step.FOLLOWING and not upgrade.fault
    return None if view.leads and is_due else "no other major version follows this member"


def _why_keep_publications(view: ReadView, _job: jobs.UnpublishUpgrade) -> str | None:
    """The job drops the slots through which another version gets its changes."""
    upgrade = view.cluster.upgrade
    is_followed = upgrade.keeper or (upgrade.open and not upgrade.fault)
    return "a server of another major version still needs its slots" if is_followed else None


def _why_not_change_over(view: ReadView, _job: jobs.ChangeOver) -> str | None:
    """The former data are kept until the upgrade is finished."""
    return None if view.another_leads and live.has_clone(view) else "there is no clone of another leader's data here"


CASES: Cases = {
    jobs.UpgradeData: after_reading(_why_not_upgrade_data),
    jobs.BuildUpgrade: after_reading(_why_not_convert_standby),
    jobs.FollowUpgrade: after_reading(_why_not_subscribe),
    jobs.FallBack: after_reading(_why_not_fall_back),
    jobs.HandOverUpgrade: after_reading(_why_not_hand_over),
    jobs.UnpublishUpgrade: after_reading(_why_keep_publications),
    jobs.ChangeOver: after_reading(_why_not_change_over),
    jobs.PublishUpgrade: harmless,
    jobs.WatchUpgrade: harmless,
    # These three touch only the directory beside the data, on which no server has accepted a write.
    jobs.PrepareUpgrade: harmless,
    jobs.CopyUpgrade: harmless,
    jobs.DropUpgradeCopy: harmless,
}
