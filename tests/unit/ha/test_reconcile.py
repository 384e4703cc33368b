"""What is written again, or soon, although no key has changed."""

from dataclasses import replace

import pytest

from pgctl.ha import decide
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import WriteConf
from tests.scenarios import reader

FOLLOWING = "host b|member a primary|member b lsn 0/5000060|leader a|server standby lsn 0/5000060"


@pytest.mark.parametrize(
    ("two_passwords", "streams", "again"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_a_standby_that_does_not_stream_may_need_the_other_password(two_passwords: bool, streams: bool, again: bool) -> None:
    view = reader.read(f"{FOLLOWING}{' streaming' if streams else ''}".split("|"))
    view = replace(view, host=replace(view.host, two_passwords=two_passwords))
    told = decide.decide(view, CORE)
    assert any(isinstance(effect, WriteConf) for effect in told.effects)
    later = decide.decide(replace(view, memory=told.memory), CORE)
    assert any(isinstance(effect, WriteConf) for effect in later.effects) is again
    assert view.cluster is not None
    race = replace(view, memory=told.memory, cluster=view.cluster._replace(leader=None))
    assert not any(isinstance(effect, WriteConf) for effect in decide.decide(race, CORE).effects)


def test_a_slot_that_the_leader_creates_is_in_status_before_a_loop_wait_has_passed() -> None:
    def wait(slots: str) -> float:
        lines = f"host a|member a primary|member b|leader a leased|lease 27|server primary lsn 0/5000060{slots}"
        view = reader.read(lines.split("|"))
        settled = replace(view, memory=decide.decide(view, CORE).memory)
        return decide.decide(settled, CORE).wake_at - view.now

    assert wait("") == pytest.approx(decide.CYCLE_AFTER_NEW_SLOT)
    assert wait("|slot b at 0/5000060 active") == 10
