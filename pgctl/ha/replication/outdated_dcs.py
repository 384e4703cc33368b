"""This module detects that the DCS has lost a promotion, as after a restore from a snapshot, and corrects the view.

Such a DCS names a former leader in the leader key and in `/sync`, and takes the real timeline for a foreign one. So each
member keeps the last line of `/history` beside its data, once its data is on that timeline, and reports it to the others.
`view.lost_promotion` is the name of the member whose promotion the DCS has lost, and is empty if it has lost none.

Invariant: a member that knows of a later promotion than the DCS does, from its own record or from another member's answer,
decides as if the DCS had it:

- `/history` and the timeline claim count from that promotion.
- It is not known which standbys have been synchronous since, so `/sync` names only the member that was promoted. That is
  always safe (`sync.planner`).
- A leader key that names another member is from the snapshot, and its holder releases it.
- The promoted member may still believe in its lease, so the others wait for that lease to end (`vacancy`).

The *timeline claim* is the record in the DCS by which a member reserves the next timeline's number before its promotion.

Another member may remain the leader nevertheless, if its server was started on the old data while no member that knew of
the promotion answered. The cluster then continues with that leader, and the later data is set aside, never rewound.

Nothing is written back here. The next leader writes all of these keys as it always does, and its timeline claim ends this
state. A DCS without `/status` has lost all keys, which is another situation (`ha.remembered.emptied_dcs`).

The premises are these. They are the operator's, and `docs/reference/data-safety.md` names them.

* A member that has recorded the last promotion answers, and the candidate runs pgctl.
* The DCS was away for a `ttl`. The wait for the promoted member counts by the snapshot's `ttl`, which may be lower.
* If `/sync` has changed since the snapshot without a promotion, the primary lives to write it again. No member can tell
  that `/sync` is old, so otherwise only the answer of a standby with more WAL shows it.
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


class OutdatedLock(NamedTuple):
    """Remembers since when another member has held the leader lock although the DCS has lost a promotion."""

    held_since: Instant | None = None


def observe(view: View) -> OutdatedLock:
    if view.lost_promotion and view.another_leads:
        return OutdatedLock(held_since=view.began(view.recall(OutdatedLock).held_since))
    return OutdatedLock()


def promotion_to_record(view: ReadView) -> History | None:
    """Returns the last line of `/history` to store beside the data, or None to leave the stored one as it is.

    A standby cluster clears the record, because none of its members was promoted.
    """
    history = view.cluster.history
    if remote_primary.standby_cluster(view) is not None:
        return History() if view.server.last_promotion.known else None
    own_history = view.server.history if view.server.phase is Phase.PRIMARY else None
    if own_history is not None and _is_claimed_and_unrecorded(view, own_history.timeline):
        # This member already accepts writes, and may never read its own promotion back from `/history`.
        history = updated_history(history, own_history, view.me, "")
    names_promoted_member = bool(history.lines and history.lines[-1].leader)
    ends_on_own_timeline = history.timeline == view.server.timeline
    # `with_lost_promotion` replaces `/history` in the view. After a major upgrade, `/history` may be the former version's.
    is_reliable = not view.lost_promotion and view.cluster.upgrade.step != Step.UPGRADED
    if names_promoted_member and ends_on_own_timeline and is_reliable:
        return History(history.lines[-1:], known=True)
    return None


def _is_claimed_and_unrecorded(view: ReadView, timeline: int) -> bool:
    """Returns whether this member has claimed `timeline` for its promotion, and `/history` does not show it yet."""
    claim = view.cluster.timeline_claim
    return view.cluster.history.timeline < timeline and (claim.timeline, claim.member) == (timeline, view.me)


def with_lost_promotion(view: View) -> View:
    """Returns the view as if the DCS had the latest promotion that any member has recorded.

    A primary that holds the leader lock keeps its view as it is: the cluster continues with its data.
    """
    if not was_read(view):
        return view
    cluster = view.cluster
    server = view.server
    dcs_is_empty = not cluster.status.optime
    # An emptied DCS is another situation. After a major upgrade or in a standby cluster, no recorded promotion applies.
    if dcs_is_empty or cluster.upgrade.step == Step.UPGRADED or remote_primary.standby_cluster(view) is not None:
        return view
    latest = _latest_recorded_promotion(view)
    holds_lock = view.leads and view.lease.held
    timeline_in_dcs = max(cluster.history.timeline, cluster.timeline_claim.timeline, 1)  # every cluster begins on 1
    if latest.timeline <= timeline_in_dcs or (holds_lock and server.phase is Phase.PRIMARY):
        return view
    promoted_member = latest.lines[-1].leader
    # A standby that holds the lock has won an election since, and keeps the `/sync` that it has read.
    has_won_election = holds_lock and server.phase is Phase.STANDBY
    sync = SyncState(promoted_member) if cluster.settings.synchronous and not has_won_election else cluster.sync
    cluster = cluster._replace(history=latest, timeline_claim=TimelineClaim(latest.timeline, promoted_member), sync=sync)
    return replace(view, cluster=cluster, lost_promotion=promoted_member)


def _latest_recorded_promotion(view: ReadView) -> History:
    """Returns the latest promotion of this cluster that this member, or one that has answered, keeps beside its data."""
    records = [(view.server.system_identifier, view.server.last_promotion)]
    records += [(peer.identifier, peer.last_promotion) for peer in view.peers or ()]
    promotions = (promotion for identifier, promotion in records if not data_assessment.is_foreign(view.cluster, identifier))
    return max(promotions, key=lambda promotion: promotion.timeline, default=History())


def describe(view: View) -> str | None:
    """Returns a sentence that says which promotion the DCS has lost, or None if it has lost none."""
    if not view.lost_promotion or not was_read(view):
        return None
    promotion = f"the promotion of {view.lost_promotion} to timeline {view.cluster.history.timeline}"
    return f"the DCS has lost {promotion}, as after a restore from a snapshot"


def holds_outdated_lock(view: View) -> bool:
    """Returns whether the leader key names this member only because the DCS has lost the promotion of another."""
    another_was_promoted = view.lost_promotion not in ("", view.me)
    has_won_election = view.lease.held and view.server.phase is Phase.STANDBY
    return another_was_promoted and view.leads and not has_won_election and view.server.phase is not Phase.PRIMARY


def may_leader_key_be_outdated(view: View) -> bool:
    """Returns whether another member's leader key may still be the one from the snapshot.

    That key expires within a ttl, so a lock that has been held for more than twice as long is a real one.
    """
    return bool(view.lost_promotion) and view.since(view.recall(OutdatedLock).held_since) <= 2 * view.settings.ttl
