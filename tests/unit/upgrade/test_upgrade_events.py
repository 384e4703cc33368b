"""How major upgrades appear in the event history."""

from dataclasses import replace

from pgctl.ha import update_memory
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.reporting import event_history
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import HoldLease
from pgctl.ha.types.jobs import StartPrimary
from pgctl.ha.types.memory import Memory
from pgctl.model.event_history.events import WriteDowntime
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import ABSENT_STANDBY, Phase
from pgctl.primitives.units import Instant
from pgctl.upgrade.rules.jobs import HandOverUpgrade, UpgradeData
from tests.unit.ha.journals import after, begun, did, news, view, written


def test_a_live_upgrade_is_told_with_its_version_and_its_pause() -> None:
    plan = UpgradePlan(17, LIVE, Step.UPGRADED, "a", by="alice", new_primary="b")
    waiting = view(memory=Memory().put(Vacancy(former_leader="a", since=Instant(99.5))))
    waiting = replace(waiting, cluster=waiting.cluster._replace(upgrade=plan))
    memory = begun(waiting, "race.20", (HoldLease(),), "because")
    opening = view(memory=memory, now=101.0)  # in this cycle the server is opened to clients
    memory = update_memory.update(replace(opening, server=replace(opening.server, sync_names=ABSENT_STANDBY)))
    first = written(replace(opening, memory=memory))
    told = first.events[-1]
    assert (told.what, told.source, told.target, told.by, told.why) == ("upgrade", "a", "b", "alice", "to PostgreSQL 17")
    assert told.refused == WriteDowntime(1.5, None)
    assert event_history.update(after(view(memory=memory, now=102.0), first), memory)[0] == ()
    fell = did(view(me="a", now=98.0), HandOverUpgrade(), 1.0, writes_refused_at=99.25).of(OwnEvents).recent_events
    spoken = view(memory=memory, known=first, members=(Member(MemberName("a"), recent_events=fell), Member(MemberName("b"))))
    assert [(event.what, event.refused) for event in written(spoken).events[1:]] == [
        ("demotion", None),
        ("upgrade", WriteDowntime(1.75, 1.75)),
    ]
    assert did(view(me="a"), HandOverUpgrade(), 1.0).of(OwnEvents).recent_events == (), "it ended before clients had to wait"
    back = replace(waiting, cluster=waiting.cluster._replace(upgrade=plan._replace(to=15, rollback_member="b")))
    (event,) = begun(back, "race.20", (HoldLease(),), "because").of(OwnEvents).recent_events
    assert event.why == "back to PostgreSQL 15"


def test_an_upgrade_in_place_lasts_until_the_new_version_serves() -> None:
    ordered = view(me="a", memory=update_memory.update(view(me="a")))
    ordered = replace(
        ordered,
        server=replace(ordered.server, phase=Phase.DOWN),
        cluster=ordered.cluster._replace(upgrade=UpgradePlan(17, by="alice")),
    )
    memory = did(ordered, UpgradeData(by="alice"), 8.0, rule="lead.55", writes_refused_at=101.0)
    assert memory.of(OwnEvents).recent_events == ()
    serving = did(view(me="a", now=109.0, memory=memory), StartPrimary(), 1.0, rule="lead.20")
    told = news(view(me="a", now=110.0, memory=serving))
    assert [(event.what, event.by, event.refused) for event in told] == [("upgrade", "alice", WriteDowntime(9.0, 9.0))]
