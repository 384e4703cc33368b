"""A member claims the number of its new timeline in the DCS before its promotion's point of no return.

Invariant: no two members of a cluster ever open a timeline of the same number.

The danger. PostgreSQL takes the next number that it has not heard of. If a member is promoted and dies before `/history`
records that, the others do not know its timeline, and the next promotion would use the same number. If two such timelines
begin at the same position, neither a standby nor pg_rewind can tell them apart.

Proof. Before a promotion a member *claims* a number: it writes it into `/promotion` by compare-and-set. The number is higher
than all that it knows: its own timeline, those that members report, the one in `/history`, and the last claim. The member
holds the leader lock meanwhile, so claims are made one after another, and the DCS rejects one that was delayed on its way.
The next promotion skips a number that was claimed and never used (`postgresql.operations.promote`). Members that run Patroni
ignore the key.

Numbers that another cluster has used in the backup repository are skipped too, because the files would collide there.
"""

from dataclasses import replace

from pgctl.ha.remembered import vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.slots import gaps
from pgctl.ha.types.effects import Answer, ClaimTimeline, Request, StartJob, WriteUpgrade
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.view import ReadView, View
from pgctl.model.wal.history import TimelineClaim


def claim_and_promote(view: ReadView) -> tuple[Request[Answer], ...]:
    """Claims the next timeline, and promotes the server to it. Without a known timeline PostgreSQL chooses the number."""
    timeline = next_timeline(view)
    # A restart before the promotion must keep the synchronous_standby_names that were put into effect for it.
    sync_names = view.server.sync_names if view.settings.synchronous else None
    job = Promote(
        timeline=timeline,
        lsn=view.server.lsn,
        former_lsn=vacancy.former_leader_lsn(view),
        stop_streams=gaps.streams_to_stop(view, ends_with_shutdown=False),
        stop_streams_after_shutdown=gaps.streams_to_stop(view, ends_with_shutdown=True),
        restart_conf=replace(upstreams.standby_conf(view), upstream=None, sync_names=sync_names),
    )
    # An open upgrade is abandoned first. The DCS accepts either this write or the one that commits the upgrade, never both.
    abandoned_upgrade = view.cluster.upgrade.abandoned(f"{view.me} became the leader with the data of the former version")
    close_upgrade = () if abandoned_upgrade is None else (WriteUpgrade(abandoned_upgrade, view.cluster.revision("upgrade")),)
    return (*close_upgrade, *claim(view, timeline), StartJob(job))


def claim(view: ReadView, timeline: int, *, without_lock: bool = False) -> tuple[ClaimTimeline, ...]:
    """Returns the write that claims this timeline for this member, or none if the timeline is 0 (unknown)."""
    write = ClaimTimeline(TimelineClaim(timeline, view.me, without_lock), view.cluster.revision("promotion"))
    return (write,) if timeline else ()


def next_timeline(view: View) -> int:
    """Returns the timeline for a promotion of this server, or 0 if its present timeline is unknown."""
    return free_timeline(view) if view.server.timeline else 0


def free_timeline(view: View) -> int:
    """Returns a timeline above all that are known to be used or claimed, or 0 if the DCS was not read.

    The server's own timeline may be unknown, as for data that is yet to be restored. Two clusters that form a pair across
    sites use alternate numbers, so the next number is skipped if it belongs to the other cluster.
    """
    cluster = view.cluster
    server_timeline = view.server.timeline or 0
    if cluster is None:
        return 0
    reported = [member.timeline or 0 for member in cluster.members] + [peer.timeline or 0 for peer in view.peers or ()]
    archived = (state.highest_timeline for state in cluster.backup)
    timeline = max(server_timeline, cluster.history.timeline, cluster.timeline_claim.timeline, *reported, *archived) + 1
    pair = view.settings.pair
    return timeline if pair is None or pair.may_open(timeline) else timeline + 1
