"""A handover waits for as long as the other version makes progress."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgctl.model.wal import lsns
from pgctl.primitives.errors import ServerError
from pgctl.upgrade.postgresql import subscriber, unreplicated
from pgctl.upgrade.postgresql.handover import Handover

HOUR = 3600


class Publisher:
    """A session and its clock. The subscriber is 100 bytes behind, and confirms one in an hour, up to `reaches`."""

    def __init__(self, reaches):
        self.hours = 0
        self.reaches = reaches

    def now(self):
        return self.hours * HOUR

    def sleep(self, _seconds):
        self.hours += 1

    def rows(self, *_):
        return [(lsns.show(min(self.hours, self.reaches)),)]

    def row(self, *_):
        return (lsns.show(100),)


@pytest.fixture(autouse=True)
def nothing_to_copy(monkeypatch):
    monkeypatch.setattr(unreplicated, "copy_all_but_sequences", Mock())


class WithoutSchema(Handover):
    def _read_schema_stamps(self, until):
        return {}


def test_catching_up_may_take_longer_than_the_deadline():
    server = Publisher(reaches=100)
    WithoutSchema(server, {"shop": server}, {}, server).wait_for_low_lag(24 * HOUR)
    assert server.hours == 100


def test_the_deadline_counts_from_the_last_progress():
    server = Publisher(reaches=50)
    with pytest.raises(ServerError, match="did not get all changes"):
        WithoutSchema(server, {"shop": server}, {}, server).wait_for_low_lag(24 * HOUR)
    assert server.hours == 50 + 25


@pytest.mark.parametrize(("hours", "said"), [(0, "^no answer"), (1, "longer than the 5 s for which clients .* no answer")])
def test_a_handover_that_keeps_clients_waiting_for_too_long_says_so(hours, said):
    def fail_after_a_while(*_):
        server.hours += hours
        raise ServerError("no answer")

    server = Publisher(reaches=100)
    server.row = fail_after_a_while
    with pytest.raises(ServerError, match=said):
        Handover(server, {"shop": server}, {}, server).transfer_last_changes(5)


def test_a_time_limit_of_the_shutdown_refuses_the_handover():
    server = Publisher(reaches=100)
    server.rows = lambda query, *_: [(1,)] if "wal_sender_shutdown_timeout" in query else []
    with pytest.raises(ServerError, match="the shutdown would not wait"):
        Handover(server, {"shop": server}, {}, server).transfer_last_changes(5)


@pytest.mark.parametrize(
    ("is_clean", "worker_ends_in_hour", "refusal"),
    [(True, 0, ""), (True, 1, ""), (True, 100, "still at work"), (False, 0, "did not shut down cleanly")],
)
def test_a_subscription_stays_until_the_last_commits_are_delivered(monkeypatch, is_clean, worker_ends_in_hour, refusal):
    monkeypatch.setattr(subscriber, "unsubscribe", Mock())
    server = Publisher(reaches=100)
    following = SimpleNamespace(rows=lambda *_: [(7 if server.hours < worker_ends_in_hour else 8,)])
    control = SimpleNamespace(cleanly_stopped=is_clean)
    handover = Handover(server, {}, {"shop": following}, server, read_control=lambda: control, _last_workers=frozenset({7}))
    with pytest.raises(ServerError, match=refusal) if refusal else nullcontext():
        handover.drop_subscriptions(2 * HOUR)
    assert subscriber.unsubscribe.called == (not refusal)
    assert server.hours == min(worker_ends_in_hour, 3)
