"""What is read besides, of a standby that does not come up."""

import pytest

from pgctl.ha import readings
from pgctl.ha.types.view import View
from tests.scenarios import reader


def starting(state: str, *more: str) -> View:
    return reader.read(["host b", "member a primary timeline 2", "leader a", f'server starting control "{state}"', *more])


def test_a_standby_that_does_not_come_up_is_compared_and_its_wal_looked_for() -> None:
    found = starting("in archive recovery")
    assert readings.upstream_history(found) is not None and readings.missing_wal(found) is None
    search = readings.missing_wal(starting("in archive recovery", "history 2 1 0/9000000"))
    assert search is not None and (search.leader.name, search.lsn) == ("a", 0)


@pytest.mark.parametrize("state", ["in crash recovery", "in production", "shut down"])
def test_a_primary_that_crashed_recovers_first(state: str) -> None:
    assert readings.upstream_history(starting(state)) is None
    assert readings.missing_wal(starting(state)) is None


def test_a_copy_that_lacks_its_first_wal_has_the_primarys_state() -> None:
    lines = ["host b", "member a primary timeline 1", "leader a", 'server starting control "in production" timeline 1']
    assert readings.upstream_history(reader.read(lines)) is not None
    assert readings.missing_wal(reader.read([*lines, "history 1"])) is not None


def test_an_ordered_restart_in_pause_asks_whether_the_data_can_follow() -> None:
    down = ["host a", "cluster pause", "member b primary", "leader b", 'server down control "in production"']
    assert readings.upstream_history(reader.read(down)) is None
    assert readings.upstream_history(reader.read([*down, "order restart"])) is not None


def test_a_stopped_standby_is_compared_even_on_the_leaders_timeline_because_that_may_have_been_reset() -> None:
    down = 'server down control "in archive recovery" ends 0/5000060 timeline'
    for timeline in (1, 2):
        view = reader.read(["host b", "member a primary timeline 2", "leader a", f"{down} {timeline}"])
        assert readings.upstream_history(view) is not None


@pytest.mark.parametrize(
    "cluster", [["member a primary timeline 2", "leader a"], ["cluster remote 10.9.9.9", "leader b leased"]]
)
def test_of_a_standby_that_receives_nothing_its_position_is_compared_as_well(cluster: list[str]) -> None:
    view = reader.read(["host b", *cluster, "server standby timeline 2 lsn 0/5000060", "lease 27"])
    asked = readings.upstream_history(view)
    assert asked is not None and asked.replayed == 0x5000060


@pytest.mark.parametrize(("replayed", "compared"), [("0/5000060", False), ("0/5000100", True)])
def test_a_standby_that_streams_is_compared_if_it_has_replayed_more_than_it_receives(replayed: str, compared: bool) -> None:
    server = f"server standby streaming timeline 2 lsn 0/5000060 replayed {replayed}"
    view = reader.read(["host b", "member a primary timeline 2", "leader a", server])
    assert (readings.upstream_history(view) is not None) is compared
