"""When the leader lock may return to the preferred leader, and what stands against it."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.ha import update_memory
from pgctl.ha.failover import preferred
from pgctl.ha.failover.preferred import Preferred
from pgctl.ha.types.view import View
from pgctl.model.documents import tags
from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.members.member import Member, MemberName, State
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall
from tests.unit.agent import snapshots

AT = snapshots.END
DAY = 86400


def sender(at: int, state: str = "streaming") -> WalSender:
    return WalSender("replicator", "b", "10.0.0.2", state, "async", 0, Lsn(at), Lsn(at), Lsn(at))


def leading(*events: Event, state: str = State.RUNNING, walsender: WalSender | None = None, **stored: object) -> View:
    """I, a, lead, and b is preferred and has been eligible for long."""
    b = Member(MemberName("b"), state=state, tags=tags.read({"preferred_leader": True}))
    cluster = snapshots.cluster(
        "a", members=(Member(MemberName("a")), b), event_history=EventHistory(events, known=True), **stored
    )
    server = replace(snapshots.primary(), senders=(walsender or sender(AT),))
    view = View(Instant(1000.0), Wall(10 * DAY), snapshots.host(), server, cluster)
    return replace(view, memory=view.memory.put(Preferred("b", Instant(0.0))))


def looked(view: View) -> View:
    """With this look in the memory."""
    return replace(view, memory=update_memory.update(view))


def event(days_ago: float, by: str = preferred.REQUESTED_BY, **fields: object) -> Event:
    at = datetime.fromtimestamp((10 - days_ago) * DAY, UTC).isoformat()
    return Event(at, "switchover", "b", "a", "b", by=by)._replace(**fields)


def test_a_member_that_has_been_fit_for_long_may_have_the_leader_lock_back() -> None:
    assert preferred.why_not_now(looked(leading())) is None


SYNCHRONOUS = {"settings": Settings(synchronous_mode=SyncMode.ON), "sync": SyncState("a", ("c",))}


def test_it_need_not_be_synchronous_as_the_switchover_makes_it_so_unless_it_is_tagged_nosync() -> None:
    view = looked(leading(**SYNCHRONOUS))
    assert preferred.why_not_now(view) is None
    a, b = view.cluster.members
    tagged = view.cluster._replace(members=(a, b._replace(tags=b.tags._replace(nosync=True))))
    assert preferred.why_not_now(looked(replace(view, cluster=tagged))) == "b is not synchronous"


@pytest.mark.parametrize(
    ("view", "why"),
    [
        (leading(state=State.STARTING), "b is starting"),
        (leading(walsender=sender(AT, "catchup")), "b does not stream from the leader"),
        (leading(walsender=replace(sender(AT - preferred.MAX_REPLAY_LAG - 1), flush_lsn=AT)), "b has 1.0 MB to replay"),
    ],
)
def test_a_break_begins_the_wait_anew(view: View, why: str) -> None:
    broken = looked(view)
    assert preferred.why_not_now(broken) == why
    again = looked(replace(leading(), memory=broken.memory, now=Instant(1001.0)))
    assert preferred.why_not_now(again) == "b has been eligible for 0 s, of 5 min to wait"


def test_the_leader_lock_does_not_return_again_and_again() -> None:
    """Within a day; orders that came to nothing count, too, and those of others do not."""
    tries = (event(0.9), event(0.5), event(0.1, what="unfulfilled"))
    assert preferred.why_not_now(leading(*tries)) == "it was tried 3 times within a day"
    assert preferred.why_not_now(leading(event(1.1), *tries[1:])) is None
    assert preferred.why_not_now(leading(event(0.5, by="alice"), *tries[1:])) is None


def test_whom_an_operator_has_chosen_by_name_keeps_the_leader_lock() -> None:
    """A switchover without a candidate was not a choice."""
    chosen = event(0.5, by="alice", source="b", target="a", rule="race.40")
    assert preferred.why_not_now(leading(chosen)) == "an operator has chosen a"
    assert preferred.why_not_now(leading(chosen._replace(rule="race.85"))) is None
    assert preferred.why_not_now(leading(chosen, event(0.4, by="", what="failover", rule="race.85", target="a"))) is None


def test_a_member_that_never_leads_is_not_preferred() -> None:
    view = leading()
    assert view.cluster is not None
    written = {"preferred_leader": True, "nofailover": True}
    assert tags.contradictions(written) == ("preferred_leader has no effect on a member that is never promoted",)
    barred = Member(MemberName("b"), tags=tags.read(written))
    assert preferred.candidate(replace(view, cluster=view.cluster._replace(members=(barred,)))) is None
