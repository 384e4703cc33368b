"""This module remembers the primary's slots, subscriptions and standbys, because a crashed server cannot be queried.

`giving_way` judges by them what a failover would lose. The module does no I/O.
"""

from typing import NamedTuple

from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import View, as_last_read
from pgctl.model.members.member import BackendCrashes, State
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.server.server_state import Phase, Postmaster


class LastPrimary(NamedTuple):
    """The agent remembers this from the last cycle in which its primary answered."""

    report: MemberReport = NO_REPORT
    """This has only the fields that `promotion_losses` reads. They are None until this agent has seen them."""
    followers: frozenset[str] = frozenset()
    """These members have run on the primary's timeline, so none of them is still being rewound."""
    postmaster: Postmaster | None = None
    """This is the primary's postmaster process. It is None once the server has been seen down or starting."""


def observe(view: View) -> LastPrimary:
    """Returns the memory of the primary for this cycle. It is forgotten once the server is a standby."""
    server = view.server
    last = view.recall(LastPrimary)
    last_view = as_last_read(view)
    if last_view is None or server.phase is Phase.STANDBY:
        return LastPrimary()
    if server.phase in (Phase.DOWN, Phase.STARTING):
        return last._replace(postmaster=None)
    if not server.queried:
        return last
    report = MemberReport(unmanaged_slots=wanted_slots.unmanaged_names(view), async_subscriptions=server.async_subscriptions)
    running = (member for member in last_view.cluster.members if member.state == State.RUNNING)
    followers = {member.name for member in running if member.timeline == server.timeline}
    return LastPrimary(report, last.followers | followers, server.postmaster)


def observe_crashes(view: View) -> BackendCrashes:
    """Returns the count of the primary's backend crashes for this cycle.

    A backend has crashed if the server is starting again under the same postmaster. A new agent continues with the count in
    its member key. The count is reset once no member has had a crash lately.
    """
    crashes = view.recall(BackendCrashes)
    cluster = view.last_read
    if cluster is None:
        return crashes
    is_first_reading = view.memory.cluster is None
    if is_first_reading and (stored_member := cluster.member(view.me)) is not None:
        crashes = stored_member.backend_crashes
    if crashes.times and not crashes.is_recent(view.wall) and not cluster.backend_crash_counts(view.wall):
        crashes = BackendCrashes()
    last_postmaster = view.recall(LastPrimary).postmaster
    postmaster = view.server.postmaster
    postmaster_survived = (
        last_postmaster is not None
        and postmaster is not None
        and (last_postmaster.pid, last_postmaster.started) == (postmaster.pid, postmaster.started)
    )
    if postmaster_survived and view.server.phase is Phase.STARTING:
        return BackendCrashes(crashes.times + 1, round(view.wall, 3))
    return crashes
