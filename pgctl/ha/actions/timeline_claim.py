"""A member claims the number of its new timeline in the DCS before its promotion's point of no return.

Invariant: no two members of a cluster ever open a timeline of the same number.

Proof. PostgreSQL takes the next number that it has not heard of. A member that is promoted and dies before `/history` says
so leaves a timeline unknown to the others: the next one to be promoted would open the same number again, and two timelines
of the same number cannot be told apart, neither by a standby nor by pg_rewind, if both began at the same position. So a
member that is promoted first writes down, compared with what it has read, a number that is higher than every one it knows
of: its own, those that members say, that of `/history`, and the last claim. The lease is held meanwhile, so claims are made
one after another; one that was delayed on its way is refused by the comparison. A number that was claimed and never used is
skipped by the next promotion (`postgresql.operations.promote`). Members that run Patroni ignore the key.

Numbers that another cluster has used in the backup repository are skipped too, because the files would collide there.
"""

from pgctl.ha import vacancy
from pgctl.ha.slots import slot_changes
from pgctl.ha.types.effects import Answer, ClaimTimeline, Request, SetSlots, StartJob, WriteUpgrade
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.view import ReadView, View
from pgctl.model.wal.history import TimelineClaim


def claim_and_promote(view: ReadView) -> tuple[Request[Answer], ...]:
    """Claims the next timeline, and promotes the server to it. Without a known timeline PostgreSQL chooses the number."""
    timeline = next_timeline(view)
    job = Promote(timeline=timeline, lsn=view.server.lsn, former_lsn=vacancy.former_leader_lsn(view))
    # Of this write and the one that makes an upgrade's data the cluster's, the DCS accepts only one.
    abandoned_upgrade = view.cluster.upgrade.abandoned(f"{view.me} became the leader with the data of the former version")
    close_upgrade = () if abandoned_upgrade is None else (WriteUpgrade(abandoned_upgrade, view.cluster.revision("upgrade")),)
    slots = slot_changes.plan_before_promotion(view)
    return (*close_upgrade, *claim(view, timeline), *((SetSlots(slots),) if slots.drop else ()), StartJob(job))


def claim(view: ReadView, timeline: int) -> tuple[ClaimTimeline, ...]:
    """Claims a number, if there is one to claim."""
    return (ClaimTimeline(TimelineClaim(timeline, view.me), view.cluster.revision("promotion")),) if timeline else ()


def next_timeline(view: View) -> int:
    """Returns the timeline for a promotion of this server, or 0 if its present timeline is unknown."""
    return free_timeline(view) if view.server.timeline else 0


def free_timeline(view: View) -> int:
    """Returns a timeline above all that are known to be used or claimed, or 0 if the DCS was not read.

    The server's own timeline may be unknown, as for data that is yet to be restored.
    """
    cluster = view.cluster
    own = view.server.timeline or 0
    if cluster is None:
        return 0
    others = [member.timeline or 0 for member in cluster.members] + [peer.timeline or 0 for peer in view.peers or ()]
    archived = (state.highest_timeline for state in cluster.backup)
    free = max(own, cluster.history.timeline, cluster.timeline_claim.timeline, *others, *archived) + 1
    pair = view.settings.pair
    return free if pair is None or pair.may_open(free) else free + 1
