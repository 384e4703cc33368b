"""A DCS that has lost a promotion, as after it was restored from a snapshot: how to know, and what holds instead. Pure.

Such a DCS names a former leader in the leader key and in `/sync`, and takes the real timeline for a foreign one. So each
member keeps the last line of `/history` beside its data, once its data is on that timeline, and tells it to the others.

Invariant: a member that knows of a later promotion than the DCS does, by its own record or by an answer, decides as if the
DCS had it. `/history` and the timeline claim then count from that promotion. Which standbys were synchronous since is not
known, so `/sync` names only the member that was promoted: that is always safe (`sync.planner`). A leader key that names
another member is from the snapshot, and its holder releases it. The promoted member may still believe in its lease, so the
others wait for that to end (`vacancy`).

If a leader stays all the same, it was started on the old data while no member that knew better answered. The cluster then
continues with it, and the later data is set aside, never rewound.

Nothing is written back here. The next leader writes all of these keys as it always does, and its claim ends this state. A
DCS without `/status` has lost all keys, which is another situation (`ha.emptied_dcs`).
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import data_assessment
from pgctl.model.features.upgrade import Step
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, TimelineClaim, updated_history
from pgctl.primitives.units import Instant


class Outdated(NamedTuple):
    """Since when another member has been the leader in spite of a lost promotion."""

    led_since: Instant | None = None


def observe(view: View) -> Outdated:
    return Outdated(view.began(view.recall(Outdated).led_since) if view.lost_promotion and view.another_leads else None)


def promotion_to_record(view: ReadView) -> History | None:
    """What to keep beside the data; None leaves that as it is. In a standby cluster no member was promoted."""
    history = view.cluster.history
    if remote_primary.standby_cluster(view) is not None:
        return History() if view.server.last_promotion.known else None
    own = view.server.history if view.server.phase is Phase.PRIMARY else None
    if own is not None and history.timeline < own.timeline and view.cluster.timeline_claim == (own.timeline, view.me):
        history = updated_history(history, own, view.me, "")  # it accepts writes, and may never read `/history` back
    named = bool(history.lines and history.lines[-1].leader) and history.timeline == view.server.timeline
    reliable = not view.lost_promotion and view.cluster.upgrade.step != Step.UPGRADED
    return History(history.lines[-1:], True) if named and reliable else None


def with_lost_promotion(view: View) -> View:
    """The view with the latest promotion that the DCS has lost, if there is one."""
    if not was_read(view):
        return view
    cluster, server = view.cluster, view.server
    if (
        not cluster.status.optime
        or cluster.upgrade.step == Step.UPGRADED
        or remote_primary.standby_cluster(view) is not None
    ):
        return view
    told = [
        (server.system_identifier, server.last_promotion),
        *((each.identifier, each.last_promotion) for each in view.peers or ()),
    ]
    ours = (history for identifier, history in told if not data_assessment.is_foreign(cluster, identifier))
    last = max(ours, key=lambda history: history.timeline, default=History())
    won = view.leads and view.lease.held and server.phase in (Phase.PRIMARY, Phase.STANDBY)
    recorded = max(cluster.history.timeline, cluster.timeline_claim.timeline, 1)
    if last.timeline <= recorded or (won and server.phase is Phase.PRIMARY):
        return view
    promoted = last.lines[-1].leader
    sync = SyncState(promoted) if cluster.settings.synchronous and not won else cluster.sync
    cluster = cluster._replace(history=last, timeline_claim=TimelineClaim(last.timeline, promoted), sync=sync)
    return replace(view, cluster=cluster, lost_promotion=promoted)


def describe(view: View) -> str | None:
    """What the DCS has lost; None if nothing."""
    if not view.lost_promotion or not was_read(view):
        return None
    lost = f"the promotion of {view.lost_promotion} to timeline {view.cluster.history.timeline}"
    return f"the DCS has lost {lost}, as after a restore from a snapshot"


def holds_outdated_lock(view: View) -> bool:
    """Whether the leader key names this member only because the DCS has lost the promotion of another."""
    won = view.lease.held and view.server.phase is Phase.STANDBY
    return view.lost_promotion not in ("", view.me) and view.leads and not won and view.server.phase is not Phase.PRIMARY


def leader_in_doubt(view: View) -> bool:
    """Whether the other member's leader key may still be the one from the snapshot, which ends within a ttl."""
    return bool(view.lost_promotion) and view.since(view.recall(Outdated).led_since) <= 2 * view.settings.ttl
