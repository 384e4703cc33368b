"""The history files of a standby: none may lead to a false history, whoever put it there."""

import pytest

from pgctl.model.server import history_files
from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import WalEnd
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory, WalRange

FIRST = TimelineHistory(1)
SECOND = TimelineHistory(2, (Switch(1, Lsn(100)),))
THIRD = TimelineHistory(3, (*SECOND.switches, Switch(2, Lsn(200))))
FILES = {2: SECOND, 3: THIRD}


@pytest.mark.parametrize("known", [None, KnownTimelines(THIRD, 3)])
@pytest.mark.parametrize(("end", "kept"), [(WalEnd(1, 100), [2, 3]), (WalEnd(1, 101), []), (WalEnd(2, 201), [2])])
def test_a_standby_starts_without_the_timelines_that_it_has_passed(known, end, kept):
    assert sorted(history_files.for_start(FILES, end, known)) == kept


def test_a_timeline_that_was_given_up_keeps_its_number_but_cannot_be_followed():
    third = TimelineHistory(3, (Switch(1, Lsn(150)),))
    assert history_files.for_start({2: SECOND, 3: third}, WalEnd(1, 120), None) == {2: TimelineHistory(2), 3: third}


@pytest.mark.parametrize(
    ("end", "archived", "restarts_with"),
    [
        (WalEnd(3, 300), (), None),
        (WalEnd(1, 50), (2, 3), None),
        (WalEnd(1, 50), (2,), SECOND),
        (WalEnd(1, 50), (), FIRST),
        (WalEnd(1, 101), (2, 3), FIRST),
        (WalEnd(2, 200), (), SECOND),
    ],
)
def test_a_promotion_gives_up_the_timelines_that_it_cannot_reach(end, archived, restarts_with):
    assert history_files.for_promotion(FILES, end, lambda history: history.timeline in archived) == restarts_with


def test_a_history_that_names_a_parent_it_never_reached_misleads_nobody():
    """As after a recovery that stopped on timeline 1, at 50, and had timeline 2 for its target."""
    recovered = TimelineHistory(3, (*SECOND.switches, Switch(2, Lsn(50))))
    assert timelines.can_follow(recovered, 1, Lsn(50)) and not timelines.can_follow(recovered, 1, Lsn(51))
    assert timelines.diverged_ranges(FIRST, recovered) == (WalRange(1, Lsn(50)),)
    assert timelines.misleads_rewind(FIRST, recovered)
    assert not timelines.misleads_rewind(SECOND, recovered) and not timelines.misleads_rewind(FIRST, THIRD)
