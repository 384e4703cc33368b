"""Three members that poll each other every five seconds, in virtual time: which alerts they send."""

import json
from functools import cache

import pytest

from pgctl.model.event_history.events import Event, Reported, WriteDowntime
from pgctl.model.members.member import Tags
from pgctl.primitives.errors import StoreUnreachable
from pgctl.verdict import alerts
from pgctl.verdict.alerts import Alerting
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read

STOPPED = site.changed(healthy(), "c", state="stopped")
LEADERLESS = site.cluster("a", "b", "c", leader=None, event_history=healthy().event_history._replace(reported=Reported("a")))
LEADERLESS = LEADERLESS._replace(members=tuple(member._replace(replication_state=None) for member in LEADERLESS.members))


@pytest.fixture(autouse=True)
def one_verdict_for_each_reading(monkeypatch):
    """An hour of polls has only a few different readings, and the verdict depends on nothing else."""
    judge = alerts._verdict_to_report
    known = {}

    def recall_or_judge(reading):
        if id(reading) not in known:
            known[id(reading)] = (judge(reading), reading)  # which keeps its id from being used again
        return known[id(reading)][0]

    monkeypatch.setattr(alerts, "_verdict_to_report", recall_or_judge)


class Members:
    def __init__(self):
        self.states = {name: Alerting() for name in "abc"}
        self.now, self.texts, self.judges = 0.0, [], []
        assert self.live(20, healthy()) == [], "the failover of an hour ago is not news"

    def live(self, seconds, cluster, *, lost="", refused="", without_dcs="", at_once=False):
        """Returns (member, kind) of the alerts that were delivered. With `at_once` all ask before any has judged."""

        @cache  # the same answers come again and again
        def reading_of(published, has_dcs):
            own = json.loads(published)
            if has_dcs:
                return read(cluster, lost=lost, own=own)
            return read(
                None, seen=cluster, lost=lost, own=own, earlier_cluster=cluster, store_error=StoreUnreachable("no etcd")
            )

        sent = []
        for _ in range(seconds // 5):
            self.now += 5
            asked = dict(self.states) if at_once else self.states
            for name in (each for each in "cab" if each not in lost):
                published = json.dumps({each: {"alerts": alerts.to_mapping(state)} for each, state in asked.items()})
                reading = reading_of(published, name not in without_dcs)
                answers = [each for each in reading.answers if each.name == alerts.trusted_sender(self.states[name])]
                if answers and name not in without_dcs and alerts.confirms_calm(self.states[name], answers[0]):
                    continue
                self.judges.append(name)
                state, alert = alerts.step(self.states[name], name, reading, self.now)
                if alert is not None and name in refused:
                    state = alerts.after_failed_delivery(state, "the webhook answered 500", self.now)
                elif alert is not None:
                    state = alerts.after_delivery(state, alert, self.now)
                    sent.append((name, alert.kind))
                    self.texts.append(alert.text)
                self.states[name] = state
        return sent


def failed_over():
    cluster = site.cluster("a", "b", "c", leader="b", event_history=healthy().event_history)
    event = Event(site.at(1), "failover", "b", "a", "b", 4, refused=WriteDowntime(7.0, 9.0), why="the lease expired")
    return cluster._replace(event_history=cluster.event_history._replace(events=(*cluster.event_history.events, event)))


def test_trouble_and_its_end_are_reported_once_each():
    members = Members()
    assert members.live(600, STOPPED) == [("a", "degraded")]
    assert "c is stopped" in members.texts[0] and "journalctl -u pgctl-agent" in members.texts[0]
    assert members.live(600, healthy()) == [("a", "healthy")]


def test_only_the_sender_judges_a_healthy_cluster_and_the_others_step_in_without_delay():
    members = Members()
    members.judges.clear()
    assert members.live(60, healthy()) == [] and set(members.judges) == {"a"}
    assert members.live(25, healthy(), lost="a") == [("b", "down")]


def test_a_rolling_restart_is_not_reported_and_endless_restarts_are():
    members, turns = Members(), [site.changed(healthy(), name, state="restarting") for name in "cba"]
    assert [sent for cluster in (*turns, healthy()) for sent in members.live(10, cluster)] == []
    assert [sent for cluster in turns * 3 for sent in members.live(10, cluster)] != []


def test_a_moment_of_trouble_during_a_recovery_is_not_reported():
    members = Members()
    assert members.live(30, LEADERLESS) == [("a", "down")]
    assert members.live(30, healthy()) + members.live(5, STOPPED) + members.live(30, healthy()) == [("a", "healthy")]


def test_further_trouble_is_reported_and_less_is_not():
    members = Members()
    members.live(60, STOPPED)
    assert members.live(60, site.changed(STOPPED, "b", state="stopped")) == [("a", "degraded")]
    assert members.live(600, STOPPED) == []


def test_trouble_that_returns_to_a_degraded_cluster_is_reported_and_does_not_flap():
    members, both = Members(), site.changed(STOPPED, "b", problems=("its disk is full",))
    members.live(60, both)
    assert [sent for state in (STOPPED, both) * 4 for sent in members.live(90, state)] == [("a", "degraded")]


def test_a_warning_that_becomes_an_error_is_reported():
    def sent(state, free):
        reading = read(healthy(), own={"a": {"disk": {"data": {"free": free, "total": 100}}}})
        state, alert = alerts.step(alerts.step(state, "a", reading, 0)[0], "a", reading, 30)
        return alert and alerts.after_delivery(state, alert, 30)

    worse = sent(sent(Alerting(), 10), 2)
    assert worse and not sent(worse, 10)


def test_a_restart_of_all_agents_is_reported_and_that_of_one_is_not():
    members = Members()
    members.states["a"] = Alerting(restarted=True)
    assert members.live(120, healthy()) == []
    members.states = dict.fromkeys("abc", Alerting(restarted=True))
    assert members.live(600, healthy()) == [("a", "healthy")] and "power cut" in members.texts[0]


def test_a_short_interruption_is_not_reported():
    members = Members()
    assert [members.live(15, state) for state in (STOPPED, healthy()) * 5] == [[]] * 10


def test_trouble_that_comes_and_goes_does_not_flap():
    members = Members()
    sent = [kind for state in (STOPPED, healthy()) * 6 for _, kind in members.live(90, state)]
    assert sent == ["degraded", "healthy", "degraded"]
    assert members.live(900, healthy()) == [("a", "healthy")]


def test_another_member_reports_the_failover_and_the_returning_one_does_not_repeat_it():
    members, after = Members(), failed_over()
    assert members.live(120, after, lost="a") == [("b", "failover")]
    assert "failover from a to b" in members.texts[0] and "Writes paused for 7 s to 9 s." in members.texts[0]
    members.states["a"] = Alerting()
    assert members.live(120, after) == [("a", "healthy")]


def test_a_failover_that_ends_an_outage_is_followed_by_the_recovery():
    """A pager closes its incident on `healthy`."""
    members = Members()
    assert members.live(30, LEADERLESS) == [("a", "down")]
    assert members.live(600, failed_over()) == [("a", "failover"), ("a", "healthy")]


def test_an_agent_that_starts_right_after_a_failover_does_not_hide_it():
    members = Members()
    members.states["a"] = Alerting()
    assert members.live(60, failed_over()) == [("a", "failover")]


def test_a_failover_with_a_date_in_the_future_hides_no_later_one():
    members, cluster = Members(), failed_over()
    *earlier, last = cluster.event_history.events
    misdated = last._replace(at="2099-01-01T00:00:00+00:00")
    for events in ((*earlier, misdated), (*earlier, last._replace(timeline=5), misdated)):
        history = cluster.event_history._replace(events=events)
        assert members.live(120, cluster._replace(event_history=history)) == [("a", "failover")]


def test_a_point_in_time_recovery_is_not_sent_as_a_failover():
    cluster = failed_over()
    *earlier, last = cluster.event_history.events
    journal = cluster.event_history._replace(events=(*earlier, last._replace(restored_to="2030-01-01T14:05:00+00:00")))
    assert Members().live(120, cluster._replace(event_history=journal)) == []


def test_alerts_need_no_leader_and_no_dcs():
    members = Members()
    assert members.live(60, healthy(), without_dcs="abc") == [("a", "degraded")]
    assert members.live(60, LEADERLESS, without_dcs="abc") == [("a", "down")]


def test_a_member_that_reads_the_dcs_goes_first():
    assert Members().live(60, STOPPED, without_dcs="a") == [("b", "degraded")]


def test_members_agree_on_the_sender_while_the_dcs_returns():
    members = Members()
    assert members.live(20, LEADERLESS, without_dcs="abc") == []
    assert members.live(30, LEADERLESS, without_dcs="a", at_once=True) == [("a", "down")]


def test_a_member_that_finds_no_other_for_a_moment_does_not_repeat_an_alert():
    """When the DCS returns, the members' keys have expired."""
    members = Members()
    assert members.live(20, LEADERLESS) + members.live(5, LEADERLESS, lost="bc") == [("a", "down")]
    assert members.live(5, LEADERLESS, lost="ab") + members.live(30, LEADERLESS) == []


def test_another_member_tries_when_a_delivery_fails():
    assert Members().live(600, STOPPED, refused="a") == [("b", "degraded")]


def test_a_delivery_is_repeated_until_it_works():
    members = Members()
    assert members.live(1000, STOPPED, refused="abc") == []
    assert [kind for _, kind in members.live(600, STOPPED)] == ["degraded"]
    assert not any(state.failure for state in members.states.values())


def test_an_alert_that_becomes_due_does_not_take_the_level_of_a_moment():
    members = Members()
    restarting = site.changed(STOPPED, "a", state="restarting")
    assert members.live(20, STOPPED) + members.live(5, restarting) + members.live(30, STOPPED) == [("a", "degraded")]


def test_a_cluster_that_an_operator_has_stopped_is_no_error_and_one_that_has_crashed_in_maintenance_is():
    def down(*of_leader):
        cluster = LEADERLESS._replace(settings=LEADERLESS.settings._replace(pause=True))
        cluster = cluster._replace(event_history=cluster.event_history._replace(reported=Reported("a")))
        for name in "abc":
            cluster = site.changed(cluster, name, state="stopped")
        return site.changed(cluster, "a", recent_events=of_leader)

    members = Members()
    assert members.live(60, down(Event(site.at(1), "demotion", "a", noticed=True))) == [("a", "degraded")]
    assert "pgctl start" in members.texts[0] and "error" not in members.texts[0].lower()
    assert Members().live(60, down()) == [("a", "down")]


def test_a_member_that_was_recovered_to_get_a_table_back_is_no_error():
    for names in "ab", "abc":
        cluster = site.cluster(*names, leader="a", event_history=healthy().event_history)
        members = Members()
        restored = site.changed(cluster, "b", state="restored", replication_state=None, tags=Tags(nofailover=True))
        assert members.live(60, restored) == [("a", "degraded")]
        assert "error:" not in members.texts[0], members.texts[0]
