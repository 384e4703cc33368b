"""The event journal, as a leader writes it: each event once, whatever is lost or started again in between."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.ha import decide, update_memory
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.reporting import event_history, own_events
from pgctl.ha.reporting.downtime import Outage
from pgctl.ha.reporting.event_history import RecordedConfig
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import CloseFailoverRequest, HoldLease, StartJob, WriteConfig, WriteEventHistory
from pgctl.ha.types.jobs import Bootstrap, Promote, Rebuild, Restart, StartPrimary, StartStandby, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, Lease, RestartRequest
from pgctl.model.event_history import completion, events, retention
from pgctl.model.event_history.events import Event, EventHistory, LostWal, Reported, WriteDowntime
from pgctl.model.features.upgrade import Step, UpgradePlan
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ControlData, Phase, ServerState, WalSender
from pgctl.model.stored import settings_events
from pgctl.model.stored.cluster import Cluster, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from tests.unit.ha.journals import AT, LED, after, begun, did, news, view, written


def test_a_failover_says_from_whom_by_which_rule_and_how_long_writes_were_refused_at_least_and_at_most() -> None:
    waiting = view(
        memory=Memory().put(Vacancy(former_leader="a", since=Instant(95.0)), Outage(Instant(88.0), Instant(95.0)))
    )
    leading = view(memory=did(waiting, Promote(), 1.5))
    assert news(leading) == [
        Event(
            "2023-11-14T22:15:01.500+00:00",
            "failover",
            "b",
            "a",
            "b",
            2,
            "race.85",
            why="because",
            refused=WriteDowntime(6.5, 13.5),
        )
    ]


def test_what_was_told_is_not_told_again_whoever_asks() -> None:
    waiting = view(memory=Memory().put(Vacancy(former_leader="a", since=Instant(95.0))))
    leading = view(memory=did(waiting, Promote(), 1.5))
    known = written(leading)
    assert event_history.update(after(leading, known), leading.memory)[0] == ()
    assert event_history.update(after(view(), known), Memory())[0] == (), "a fresh agent"


def test_a_fresh_agent_goes_on_from_its_own_key() -> None:
    event = Event("t", "failover", "b", "a", "b", 2, "race.85")
    own = Member(MemberName("b"), recent_events=(event,))
    started = view(members=(Member(MemberName("a")), own))
    memory = update_memory.update(started)
    assert memory.of(OwnEvents).recent_events == (event,)
    assert news(replace(started, memory=memory)) == [event]


def test_nobody_knows_how_it_came_so_no_more_is_said() -> None:
    found = news(view())
    assert [(event.what, event.source, event.target, event.rule, event.refused) for event in found] == [
        ("failover", "a", "b", "", None)
    ]


def test_a_switchover_carries_who_ordered_it_and_becomes_exact_when_the_former_leader_has_spoken() -> None:
    wanted = FailoverRequest("a", "b", by="alice")
    waiting = view(
        memory=Memory().put(Vacancy(former_leader="a", since=Instant(95.0)), Outage(Instant(90.0), Instant(95.0))),
        request=wanted,
    )
    leading = view(memory=did(waiting, Promote(), 1.0, rule="race.40"))
    first = written(leading)
    assert (first.events[-1].what, first.events[-1].by, first.events[-1].refused) == (
        "switchover",
        "alice",
        WriteDowntime(6.0, 11.0),
    )
    stopped = view(me="a", now=93.0, request=replace_leader(wanted))
    fell = did(stopped, Stop(handover=True), 1.0, rule="lead.70", writes_refused_at=93.5).of(OwnEvents).recent_events
    spoken = view(
        memory=leading.memory, known=first, members=(Member(MemberName("a"), recent_events=fell), Member(MemberName("b")))
    )
    found = written(spoken)
    assert [event.what for event in found.events] == ["bootstrap", "demotion", "switchover"]
    assert found.events[2].refused == WriteDowntime(7.5, 7.5)
    assert found.events[1].by == "alice"


def test_what_a_failover_lost_is_counted_by_the_former_leader():
    known, counted = LostWal(1000), LostWal(17802, 3)
    failover = Event("2023-11-14T22:10:00.000+00:00", "failover", "b", "a", "b", 2, lost=known)
    journal = EventHistory((*LED.events, failover), Reported("b", 2, members={"a": "", "b": ""}), True)
    rewound = Event("2023-11-14T22:12:00.000+00:00", "rewind", "a", "b", lost=counted)
    found = written(
        view(known=journal, members=(Member(MemberName("a"), recent_events=(rewound,)), Member(MemberName("b"))))
    )
    assert [event.lost for event in found.events] == [None, counted, counted]
    assert events.read(events.write(found)) == found


def test_a_promotion_knows_how_far_the_former_leader_had_written():
    """Also in synchronous mode, where a session may commit without waiting."""
    seen = view(members=(Member(MemberName("a"), xlog_location=Lsn(700), timeline=2), Member(MemberName("b"))))
    seen = replace(seen, memory=Memory().put(Vacancy(former_leader="a")))
    assert vacancy.former_leader_lsn(seen) == 700
    status = seen.cluster._replace(status=Status(optime=Lsn(900)))
    assert vacancy.former_leader_lsn(replace(seen, cluster=status)) == 900
    assert vacancy.former_leader_lsn(replace(seen, cluster=status._replace(sync=SyncState("a", ("b",))))) == 900


def replace_leader(wanted: FailoverRequest) -> FailoverRequest:
    return wanted._replace(leader="a")


def test_a_bootstrap_begins_the_journal_and_is_told_once() -> None:
    """Also where my own key is not there yet: the leader lock taken right after is part of it."""
    born = view(me="a", timeline=1, known=EventHistory(), members=())
    memory = did(born, Bootstrap(), 3.0, rule="empty.30")
    memory = begun(replace(born, memory=memory), "unrecorded.10", (HoldLease(),), "adopt")
    first = written(replace(born, memory=memory))
    assert sorted(event.what for event in first.events) == ["bootstrap", "joined"]
    reported = view(
        me="a",
        timeline=1,
        known=first,
        members=(Member(MemberName("a"), recent_events=memory.of(OwnEvents).recent_events),),
        memory=memory,
    )
    assert event_history.update(reported, memory)[0] == ()


def test_a_cluster_met_on_the_way_begins_a_journal_that_invents_nothing() -> None:
    found = written(view(timeline=7, known=EventHistory(), config={"ttl": 30}))
    assert [event.what for event in found.events] == ["recorded"]
    assert found.reported == Reported("b", 7, False, event_history.digest({"ttl": 30}), {"a": "", "b": ""})


def test_a_pause_that_was_met_on_the_way_gets_no_time() -> None:
    found = written(view(known=EventHistory(), pause=True))
    assert [event.what for event in found.events] == ["recorded"] and found.reported.pause


def test_leaders_that_kept_no_journal_are_told_from_the_timeline_history() -> None:
    lines = (
        HistoryLine(1, Lsn(5), "", "2023-11-14T22:05:00+00:00", "c"),
        HistoryLine(2, Lsn(9), "", "2023-11-14T22:09:00+00:00", "b"),
    )
    found = news(view(timeline=3, history=History(lines, True)))
    assert [(event.what, event.target, event.timeline) for event in found] == [("lead", "c", 2), ("failover", "b", 3)]
    taken_over = news(view(timeline=3, history=History(lines, True), pause=True))
    assert [(event.what, event.at) for event in taken_over[:2]] == [("lead", line.timestamp) for line in lines]
    assert "failover" not in [event.what for event in taken_over]


def test_a_cluster_that_was_demoted_does_not_tell_its_earlier_promotions_again() -> None:
    """It followed its remote back to timeline 1, and opens the third after that."""
    promoted = Event("2023-11-14T22:01:00.000+00:00", "promotion", "a", timeline=2)
    known = EventHistory((*LED.events, promoted), LED.reported, True)
    lines = (HistoryLine(1, Lsn(10), "no recovery target specified", "2023-11-14T22:01:00+00:00", "a"),)
    found = news(view(timeline=3, known=known, history=History(lines, True)))
    assert [event.timeline for event in found] == [3]


def test_a_standby_cluster_back_on_its_remotes_timeline_does_not_tell_its_first_lead_again() -> None:
    """It was promoted and demoted again, by the same member, whose own events still hold how it came to lead at first."""
    first = Event("2023-11-14T22:00:00.000+00:00", "lead", "b", "", "b", 1)
    promoted = Event("2023-11-14T22:10:00.000+00:00", "promotion", "b", "b", "b", 2)
    known = EventHistory((first, promoted), Reported("b", 2, members={"a": "", "b": promoted.at}), True)
    back = view(timeline=1, known=known, memory=Memory().put(OwnEvents(recent_events=(first, promoted))))
    back = replace(back, server=replace(back.server, phase=Phase.STANDBY))
    assert [(event.what, event.timeline) for event in news(back)] == [("timeline", 1)]


def test_another_leader_of_a_standby_cluster_on_its_remotes_timeline_was_not_promoted() -> None:
    """It took the leader lock over before it was rewound to that timeline, which is older than the one that was told of."""
    known = EventHistory((), Reported("a", 2, members={"a": "", "b": ""}), True)
    back = view(timeline=1, known=known)
    back = replace(back, server=replace(back.server, phase=Phase.STANDBY))
    assert [(event.what, event.source, event.timeline) for event in news(back)] == [("lead", "a", 1)]


def test_the_timeline_of_an_upgraded_leader_is_no_promotion() -> None:
    seen = view(me="a")
    cluster = seen.cluster._replace(upgrade=UpgradePlan(17, step=Step.DONE, leader="a", old="1", new="2"))
    upgraded = replace(seen, cluster=cluster, server=replace(seen.server, system_identifier="2"))
    assert [(event.what, event.timeline) for event in news(upgraded)] == [("timeline", 2)]
    assert [event.what for event in news(seen)] == ["promotion"]


def test_the_leader_names_an_author_of_settings_only_if_it_wrote_them_itself() -> None:
    paused = {"ttl": 30, "pause": True}
    known = LED._replace(reported=LED.reported._replace(leader="b", timeline=2, config=event_history.digest({"ttl": 20})))
    seen = view(known=known, config=paused, pause=True, memory=Memory().put(RecordedConfig(document={"ttl": 20})))
    assert [(event.what, event.by, event.why) for event in news(seen)] == [
        ("pause", "", ""),
        ("settings", "", "ttl 20 -> 30"),
    ]
    for document, author in (paused, "the agent of b"), ({"ttl": 31}, ""):
        memory = begun(seen, "", (WriteConfig(document, Revision(1)),), "")
        assert news(replace(seen, memory=memory))[-1].by == author


def test_a_second_change_of_settings_does_not_repeat_the_first() -> None:
    known = LED
    memory = Memory()
    for ttl in 20, 30, 40:
        (write,), memory = event_history.update(view(known=known, config={"ttl": ttl}, memory=memory), memory)
        known = write.event_history
    assert known.events[-1].why == "ttl 30 -> 40"


@pytest.mark.parametrize("leader_first", [True, False])
def test_a_change_of_settings_is_one_event_with_its_author_whoever_records_it_first(leader_first) -> None:
    before = view(known=written(view(config={"ttl": 20})), config={"ttl": 20})
    document = {"ttl": 30, "pause": True}
    _, memory = event_history.update(before, Memory())
    seen = view(known=before.cluster.event_history, config=document, pause=True, now=102, memory=memory)
    journal = written(seen) if leader_first else seen.cluster.event_history
    at = events.stamp(AT + 101)
    journal = settings_events.with_settings_change(journal, before.cluster, document, at, "alice")
    signed = (Event(at, "settings", by="alice", why="ttl 20 -> 30"), Event(at, "pause", by="alice"))
    assert journal.events == (*before.cluster.event_history.events, *signed)
    assert event_history.update(after(seen, journal), memory)[0] == ()


def test_members_come_and_go() -> None:
    known = LED._replace(reported=LED.reported._replace(leader="b", timeline=2))
    seen = view(known=known, members=(Member(MemberName("b")), Member(MemberName("c"))))
    assert [(event.what, event.member) for event in news(seen)] == [("joined", "c"), ("gone", "a")]


def test_a_restart_of_the_primary_says_how_long_it_took_and_who_asked() -> None:
    known = LED._replace(reported=LED.reported._replace(leader="b", timeline=2))
    asked = replace(view(known=known, memory=update_memory.update(view())), member_request=RestartRequest(1, by="alice"))
    memory = did(asked, Restart(conf=StartPrimary().conf), 2.0, rule="lead.80", writes_refused_at=100.5)
    found = news(view(known=known, memory=memory))
    assert [(event.what, event.by, event.refused, event.rule) for event in found] == [
        ("restart", "alice", WriteDowntime(1.5, 1.5), "lead.80")
    ]


def test_a_deed_that_keeps_failing_is_told_once() -> None:
    seen = view(me="a")
    once = did(seen, StartStandby(), 1.0, ok=False)
    twice = did(replace(seen, memory=once), StartStandby(), 1.0, ok=False)
    assert [event.failed for event in twice.of(OwnEvents).recent_events] == ["it broke"]


def test_a_long_failure_is_cut() -> None:
    seen = view(me="a")
    memory = begun(seen, "down.70", (StartJob(StartStandby()),), "because")
    job = JobState(StartStandby(), seen.now, True, False, "x" * 5000)
    (event,) = update_memory.update(replace(seen, memory=memory, job=job)).of(OwnEvents).recent_events
    assert len(event.failed) == own_events.MAX_MESSAGE_LENGTH


def test_an_order_that_could_not_be_honoured_is_told_with_its_reason() -> None:
    wanted = FailoverRequest("b", "z", by="alice")
    seen = view(request=wanted)
    memory = begun(seen, "lead.60", (CloseFailoverRequest(wanted, Revision(1), "z is not a member"),), "")
    assert [(event.what, event.target, event.by, event.why) for event in memory.of(OwnEvents).recent_events] == [
        ("unfulfilled", "z", "alice", "z is not a member")
    ]


@pytest.mark.parametrize(
    ("me", "former", "told"), [("a", "b", ["a had become the leader before it was due"]), ("b", "a", [])]
)
def test_a_scheduled_switchover_that_a_failover_has_overtaken_is_told(me, former, told) -> None:
    wanted = FailoverRequest(former, None, datetime.fromtimestamp(AT, UTC))
    memory = begun(view(me=me, request=wanted), "lead.90", (CloseFailoverRequest(wanted, Revision(1), ""),), "")
    assert [event.why for event in memory.of(OwnEvents).recent_events] == told


def test_each_requested_restart_that_falls_back_is_told_as_a_failure() -> None:
    seen = replace(view(), member_request=RestartRequest(1, by="alice"))
    job = JobState(Restart(), seen.now, True, True, "it keeps its settings")
    for _ in range(2):
        memory = begun(seen, "lead.80", (StartJob(Restart()),), "")
        seen = replace(seen, memory=update_memory.update(replace(seen, memory=memory, job=job)))
    assert [event.failed for event in seen.recall(OwnEvents).recent_events] == [job.message] * 2


def test_the_journal_comes_last_of_all_that_a_leader_does() -> None:
    decision = decide.decide(replace(view(), lease=replace(view().lease, held=True, deadline=Instant(130.0))), CORE)
    assert isinstance(decision.effects[-1], WriteEventHistory)
    assert decision.rule == "lead.90"


@pytest.mark.parametrize(
    ("before", "after_", "said"),
    [
        ({"ttl": 20}, {"ttl": 30}, ("ttl 20 -> 30",)),
        ({}, {"postgresql": {"parameters": {"work_mem": "8MB"}}}, ('postgresql.parameters.work_mem unset -> "8MB"',)),
        ({"synchronous_mode": "quorum"}, {"synchronous_mode": True}, ('synchronous_mode "quorum" -> true',)),
        ({"hba": ["a", "b"]}, {"hba": ["a", "passwd=x y"]}, ('hba lost ["b"] and gained ["passwd=(hidden) y"]',)),
        ({"hba": ["a"]}, {"hba": ["a", "passwd=x"]}, ('hba gained ["passwd=(hidden)"]',)),
        ({"pg_hba": ["a", "b"]}, {"pg_hba": ["b", "a"]}, ('pg_hba ["a","b"] -> ["b","a"]',)),
        ({"notify": {"url": "https://x/1"}}, {}, ('notify.url "https://hidden.invalid" -> unset',)),
        ({"archive_command": "put -p x"}, {}, ("archive_command",)),
        ({"standby_cluster": {"password": "x"}}, {}, ("standby_cluster.password",)),
        ({"failsafe_mode": True}, {}, ("failsafe_mode true -> unset",)),
        ({"pause": True}, {"pause": False}, ()),
    ],
)
def test_changes_of_settings_have_both_values_and_no_secret(
    before: Mapping[str, object], after_: Mapping[str, object], said: tuple[str, ...]
) -> None:
    assert settings_events.changed_settings(before, after_) == said


def test_a_full_journal_drops_the_oldest_and_minor_events_first() -> None:
    kept = retention.trimmed([Event(str(at), "joined" if at % 3 else "failover") for at in range(30)], 10)
    assert len(kept) == 10 and [event.what for event in kept].count("failover") >= 5


def test_the_address_of_a_member_outlasts_its_key() -> None:
    members = (Member(MemberName("a"), conn_url="postgres://u:p@[fd00::1]:5433/db"), Member(MemberName("b")))
    known = written(view(members=members))
    alone = view(known=events.read(events.write(known)), members=members[1:])
    alone = replace(alone, cluster=alone.cluster._replace(status=Status(retain_slots=("a", "b"))))
    assert written(alone).reported.addresses == {"a": "[fd00::1]:5433"}


def test_a_promotion_that_is_told_late_stands_where_it_belongs() -> None:
    """a was promoted and cut off before it could tell; b leads since, and a is back."""
    late = Event("2023-11-14T22:10:00.000+00:00", "failover", "a", "c", "a", 2)
    mine = Event("2023-11-14T22:14:00.000+00:00", "failover", "b", "a", "b", 3)
    known = EventHistory((*LED.events, mine), Reported("b", 3, members={"a": "", "b": ""}), True)
    seen = view(timeline=3, known=known, members=(Member(MemberName("a"), recent_events=(late,)), Member(MemberName("b"))))
    assert [(event.what, event.target) for event in written(seen).events] == [
        ("bootstrap", ""),
        ("failover", "a"),
        ("failover", "b"),
    ]


@pytest.mark.parametrize(
    ("at", "state", "refused"),
    [
        (101.5, "sync", WriteDowntime(1.4, 1.4)),
        (103.0, "sync", WriteDowntime(1.3, 3.0)),
        (106.0, "async", WriteDowntime(6.0, None)),
    ],
)
def test_the_downtime_of_a_restart_lasts_until_a_synchronous_standby_has_connected(at, state, refused):
    def observed(now, own, sync_state, job=None):
        seen = view(now=now, memory=Memory().put(own, Outage(Instant(99.0), was_serving=True)))
        senders = (WalSender("", "a", None, "streaming", sync_state, 1),)
        return own_events.observe(replace(seen, job=job, server=replace(seen.server, sync_names="a", senders=senders)))

    restart = Restart(conf=ServerConfig(standby=False))
    own = own_events.record_effects(view(), "lead.80", (StartJob(restart),), "asked")
    own = observed(100.4, own, "async", JobState(restart, 99.5, True, True, writes_refused_at=100.0, ended_at=100.3))
    own = observed(101.3, own, "async")
    assert own.recent_events == ()
    assert [event.refused for event in observed(at, own, state).recent_events] == [refused]


@pytest.mark.parametrize(("restored_to", "lost"), [("", LostWal(900, 2)), ("2023-11-14T20:00:00+00:00", None)])
def test_data_that_were_recovered_beside_the_cluster_are_no_loss(restored_to, lost):
    seen = replace(view(), server=ServerState(Phase.STANDBY, restored_to=restored_to))
    memory = begun(seen, "", (StartJob(Rebuild()),), "")
    ended = replace(view(memory=memory), job=JobState(Rebuild(), seen.now, True, True, lost=LostWal(900, 2)))
    assert [event.lost for event in own_events.observe(ended).recent_events] == [lost]


@pytest.mark.parametrize(
    ("change", "between", "counts"),
    [
        ("failover", ("lead", "b"), True),
        ("failover", ("recover", "a"), False),
        ("failover", ("restart", "a", "", "", 2), False),
        ("switchover", ("joined", "c"), False),
    ],
)
def test_a_loss_belongs_to_a_failover_only_if_the_data_were_those_of_the_former_primary(change, between, counts):
    known = EventHistory((Event("1", change, "b", "a", "b", 2), Event("2", *between)), Reported("b", 2), True)
    former = Member("a", recent_events=(Event("3", "reinitialize", "a", lost=LostWal(900, 2)),))
    assert (written(view(known=known, members=(former,))).events[0].lost is not None) is counts


@pytest.mark.parametrize(
    ("order", "counts"),
    [
        ("failover start", True),
        ("failover switchover", True),
        ("failover next", False),  # the event of its start may be lost
        ("failover switchover-after-gap", False),
        ("failover start next", False),
        ("start failover next", False),
    ],
)
def test_a_former_primary_that_may_have_followed_counts_no_loss_of_a_later_failover(order, counts):
    kinds = {"failover": ("failover", "b", "a", "b", 2), "start": ("start", "a"), "next": ("failover", "c", "b", "c", 3)}
    kinds |= {"switchover": ("switchover", "c", "b", "c", 3), "switchover-after-gap": ("switchover", "b", "c", "b", 4)}
    told = tuple(Event(str(at), *kinds[name]) for at, name in enumerate(order.split()))
    former = Member("a", recent_events=(Event("9", "rewind", "a", lost=LostWal(900, 2)),))
    found = written(view(known=EventHistory(told, Reported("b", 2), True), members=(former,)))
    assert (found.events[order.split().index("failover")].lost is not None) is counts


@pytest.mark.parametrize(
    ("job", "writes_refused_at", "rule"), [(Stop(handover=True), 100.5, "lead.70"), (StartStandby(), None, "shutdown")]
)
def test_a_job_that_the_agents_exit_interrupts_has_not_failed(job, writes_refused_at, rule):
    memory = begun(view(), "lead.70", (StartJob(job),), "")
    cancelled = JobState(job, 100.0, True, False, "it was cancelled", writes_refused_at=writes_refused_at)
    last = replace(view(now=102, memory=memory), server=ServerState(Phase.DOWN), job=cancelled)
    own = own_events.at_exit(last, JobState(Stop(), 101.0, True, True, writes_refused_at=101.0), interrupted=True)
    assert [(event.rule, event.failed) for event in own.recent_events] == [(rule, "")]


@pytest.mark.parametrize(
    ("ok", "writes_refused_at", "what"), [(False, None, "demotion"), (False, 100.5, "stop"), (True, 100.5, "demotion")]
)
def test_the_agents_exit_is_no_demotion_while_a_restart_has_the_primary_down(ok, writes_refused_at, what):
    memory = Memory().put(own_events.OwnEvents(last_running_phase=Phase.PRIMARY))
    restart = JobState(Restart(), 100.0, True, ok, writes_refused_at=writes_refused_at)
    last = replace(view(now=102, memory=memory), server=ServerState(Phase.DOWN), job=restart)
    own = own_events.at_exit(last, JobState(Stop(), 101.0, True, True, writes_refused_at=101.0), interrupted=not ok)
    assert own.recent_events[-1].what == what


@pytest.mark.parametrize(("rule", "by", "least"), [("", "", 0.5), ("", "alice", 7.0), (events.AT_AGENT_EXIT, "", 7.0)])
def test_a_start_counts_from_an_earlier_stop_only_if_the_server_was_meant_to_stay_down(rule, by, least):
    stop = Event(events.stamp(1000), "demotion", "b", rule=rule, noticed=not rule)
    start = Event(events.stamp(1007), "start", "b", by=by, refused=WriteDowntime(0.5, None))
    cluster = Cluster("prod", members=(Member(MemberName("b"), recent_events=(stop, start)),))
    journal = event_history.with_missing_events(replace(view(), host=replace(view().host, name="a")), cluster, "")
    assert [event.refused.min_s for event in journal.events if event.what == "start"] == [least]


@pytest.mark.parametrize(("checkpoint", "least"), [((1, 500), 240.0), ((1, 900), 1.4), (None, 1.4)])
@pytest.mark.parametrize(("what", "member", "started_at"), [("promotion", "b", 1239), ("failover", "c", 1250)])
def test_a_downtime_counts_from_an_old_stop_if_the_primary_has_not_run_since(what, member, started_at, checkpoint, least):
    stop = Event(events.stamp(1000), "demotion", "b", rule=events.AT_AGENT_EXIT, shutdown_checkpoint=(1, 500))
    start = Event(events.stamp(started_at), "start", "b", shutdown_checkpoint=checkpoint)
    promotion = Event(events.stamp(1240), what, member, source="b", refused=WriteDowntime(1.4, None))
    reports = (stop, start, promotion)
    members = (Member(name, recent_events=tuple(each for each in reports if each.member == name)) for name in "bc")
    cluster = Cluster("prod", members=tuple(members))
    journal = event_history.with_missing_events(replace(view(), host=replace(view().host, name="a")), cluster, "")
    assert [event.refused for event in journal.events if event.what == what] == [WriteDowntime(least, None)]


def test_a_downtime_does_not_count_from_a_stop_before_the_history_began():
    stop = Event(events.stamp(1000), "demotion", "b")
    beginning = Event(events.stamp(1010), "recorded", "b", target="b", timeline=2)
    failover = Event(events.stamp(1050), "failover", "c", source="b", refused=WriteDowntime(1.4, None))
    members = (Member(MemberName("b"), recent_events=(stop,)), Member(MemberName("c"), recent_events=(failover,)))
    cluster = Cluster("prod", members=members, event_history=EventHistory((stop, beginning), known=True))
    journal = event_history.with_missing_events(replace(view(), host=replace(view().host, name="a")), cluster, "")
    assert [event.refused for event in journal.events if event.refused] == [WriteDowntime(1.4, None)]


def test_a_requested_start_counts_from_the_requested_stop_however_old():
    stop = Event(events.stamp(1000), "demotion", "b", by="alice")
    start = Event(events.stamp(1240), "start", "b", by="alice", refused=WriteDowntime(1.4, None))
    cluster = Cluster("prod", members=(Member(MemberName("b"), recent_events=(stop, start)),))
    journal = event_history.with_missing_events(replace(view(), host=replace(view().host, name="a")), cluster, "")
    assert [event.refused for event in journal.events if event.what == "start"] == [WriteDowntime(240, 240)]


@pytest.mark.parametrize(("what", "least"), [("demotion", 7.0), ("stop", 0.5)])
def test_a_promotion_does_not_count_from_the_stop_of_a_standby(what, least):
    stop = Event(events.stamp(1000), what, "b", rule=events.AT_AGENT_EXIT)
    promotion = Event(events.stamp(1007), "promotion", "b", refused=WriteDowntime(0.5, None))
    cluster = Cluster("prod", members=(Member(MemberName("b"), recent_events=(stop, promotion)),))
    journal = event_history.with_missing_events(replace(view(), host=replace(view().host, name="a")), cluster, "")
    assert [event.refused.min_s for event in journal.events if event.what == "promotion"] == [least]


@pytest.mark.parametrize(("state", "recorded"), [("in production", []), ("shut down", [("demotion", "", True)])])
def test_a_job_that_finds_the_primary_down_is_not_said_to_have_stopped_it(state, recorded):
    """A crash is told by the next start. Somebody else's stop is told with the time at which it was noticed."""
    serving = view(memory=update_memory.update(view()))
    memory = begun(serving, "paused.60", (StartJob(Stop()),), "")
    down = ServerState(Phase.DOWN, control=ControlData(state, "1", Lsn(0), 2))
    for job in JobState(Stop(), 100.0), JobState(Stop(), 100.0, ended=True, ok=True):
        memory = memory.put(own_events.observe(replace(view(now=105, memory=memory, pause=True), server=down, job=job)))
    assert [(event.what, event.rule, event.noticed) for event in memory.of(OwnEvents).recent_events] == recorded


@pytest.mark.parametrize("state", ["shut down", "in production"])
@pytest.mark.parametrize(("missed_deadline", "is_fenced"), [(104.0, True), (99.0, False), (None, False)])
def test_the_fence_is_named_although_the_lease_was_renewed_during_its_stop(state, missed_deadline, is_fenced):
    """A deadline that was missed before the primary last accepted writes explains nothing."""
    down = ServerState(Phase.DOWN, control=ControlData(state, "1", Lsn(0), 2))
    seen = view(now=105, memory=update_memory.update(view(now=100)))
    seen = replace(seen, server=down, lease=Lease(True, Instant(135)), missed_deadline=missed_deadline)
    rules = [event.rule for event in update_memory.update(seen).of(OwnEvents).recent_events]
    assert (events.AFTER_LEASE in rules) is is_fenced


@pytest.mark.parametrize(
    ("noticed", "synchronous", "least"), [(False, False, 12.0), (True, False, 16.0), (False, True, 16.0)]
)
def test_a_primary_that_outlived_its_leader_lock_shortens_the_certain_downtime(noticed, synchronous, least):
    stop = Event(events.stamp(1000), "demotion", "a", rule="race.13", noticed=noticed)
    failover = Event(
        events.stamp(1012), "failover", "b", "a", "b", 2, refused=WriteDowntime(16.0, 27.0), synchronous=synchronous
    )
    members = (Member(MemberName("a"), recent_events=(stop,)), Member(MemberName("b"), recent_events=(failover,)))
    journal = event_history.with_missing_events(view(me="c"), Cluster("prod", members=members), "")
    assert [event.refused for event in journal.events if event.what == "failover"] == [WriteDowntime(least, 27.0)]


def test_a_lock_that_is_acquired_again_upon_an_outdated_reading_is_told_once() -> None:
    first = begun(view(), "race.20", (HoldLease(),), "no leader")
    second = begun(view(memory=first), "race.20", (HoldLease(),), "no leader")
    assert [event.what for event in second.of(OwnEvents).recent_events] == ["lead"]


@pytest.mark.parametrize(("followed", "least"), [(1, 30.0), (2, 1.0)])
def test_a_stop_begins_no_downtime_if_another_timeline_came_in_between(followed: int, least: float) -> None:
    stop = Event("2023-11-14T22:00:00.000+00:00", "demotion", "b", noticed=True)
    start = Event("2023-11-14T22:00:01.000+00:00", "start", "b", timeline=followed, shutdown_checkpoint=(1, 80))
    promotion = Event("2023-11-14T22:00:30.000+00:00", "promotion", "b", "b", "b", 3, refused=WriteDowntime(1.0, 40.0))
    assert completion._narrowed_downtime(promotion, (stop, start)) == (least, 40.0)


def test_a_stop_that_was_noticed_after_its_failover_begins_no_later_downtime() -> None:
    failover = Event("2023-11-14T21:59:50.000+00:00", "failover", "a", "b", "a", 2, refused=WriteDowntime(1.0, 2.0))
    stop = Event("2023-11-14T22:00:00.000+00:00", "demotion", "b", noticed=True)
    promotion = Event("2023-11-14T22:00:30.000+00:00", "promotion", "b", "", "b", 3, refused=WriteDowntime(1.0, 40.0))
    assert completion._narrowed_downtime(promotion, (failover, stop)) == (1.0, 40.0)


def test_a_stop_before_a_resumption_begins_no_later_downtime() -> None:
    stop = Event("2023-11-14T22:00:00.000+00:00", "demotion", "b", noticed=True)
    resumption = Event("2023-11-14T22:00:01.000+00:00", "start", "b", rule="cut.45")
    promotion = Event("2023-11-14T22:00:30.000+00:00", "promotion", "b", "b", "b", 2, refused=WriteDowntime(1.0, 40.0))
    assert completion._narrowed_downtime(promotion, (stop,)) == (30.0, 40.0)
    assert completion._narrowed_downtime(promotion, (stop, resumption)) == (1.0, 40.0)
