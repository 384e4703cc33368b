"""When a standby's replay counts as hanging, and what the member says then. The decisions are scenarios."""

from dataclasses import replace

import pytest

from pgctl.agent.api import health as api_health
from pgctl.agent.api import status as api_status
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha import update_memory
from pgctl.ha.replication import replay_progress
from pgctl.ha.reporting import member_key
from pgctl.ha.types.view import View
from pgctl.model.documents import member_document
from tests.unit.ha.holdup_views import answer, seen

STANDBY = "host b; member a primary; leader a; server standby lsn 0/60 replayed 0/50 streaming"


def probed(*probes: dict[str, object]) -> View:
    """The view after these changes of the server, ten seconds apart."""
    view = seen(STANDBY.replace("0/50", "0/40"))
    for changes in ({"replay_lsn": 0x50, **probes[0]}, *probes[1:]):
        view = replace(view, now=view.now + 10, server=replace(view.server, **changes))
        view = replace(view, memory=update_memory.update(view))
    return view


@pytest.mark.parametrize(
    ("probes", "hangs"),
    [
        pytest.param(({}, {}), False, id="not for long"),
        pytest.param(({}, {}, {}), True, id="a few bytes are enough"),
        pytest.param(({}, {}, {}, {"replay_lsn": 0x51}), False, id="any progress ends it"),
        pytest.param(({"lsn": 0x50}, {}, {}), False, id="nothing to replay"),
        pytest.param(({"replay_paused": True}, {}, {}), False, id="paused"),
        pytest.param(({"replay_paused": True}, {}, {}, {"replay_paused": False}), False, id="just resumed"),
        pytest.param(({"delayed_by": 3600}, {}, {}), False, id="delayed"),
        pytest.param(({"replay_blockers": ("a query",)}, {}, {}), False, id="a recovery conflict"),
        pytest.param(({"awaits_wal": True}, {}, {}, {}), False, id="half a record"),
        pytest.param(({"awaits_wal": True}, {}, {}, {"lsn": 0x70}), False, id="the other half has just come"),
        pytest.param(({"awaits_wal": True}, {"lsn": 0x70}, {}, {}), True, id="stopped while it waited"),
        pytest.param(({"replication_state": None}, {}, {}), False, id="half a record, and no source"),
        pytest.param(({}, {"replication_state": None}, {}), True, id="the leader was lost meanwhile"),
        pytest.param(({}, {"problem": "no answer"}, {}), False, id="not queried"),
        pytest.param(({}, {}, {}, {"problem": "no answer"}), True, id="not queried since"),
    ],
)
def test_replay_is_judged_by_its_progress(probes: tuple[dict[str, object], ...], hangs: bool) -> None:
    assert replay_progress.hangs(probed(*probes)) == hangs


@pytest.mark.parametrize("hangs", [True, False])
def test_the_key_the_status_and_the_health_checks_say_it(hangs: bool) -> None:
    view = probed({}, {}, {} if hangs else {"replay_lsn": 0x51})
    key = member_document.read_member("b", member_document.write_member(member_key.member(view)))
    assert key.replay_hangs == answer(view).replay_hangs == ("its replay hangs at 0/50" in "".join(key.problems)) == hangs
    snapshot = AgentSnapshot("test", view)
    report = api_status.summary(snapshot, view.now)
    checks = [
        api_health.passes_check(path, {}, snapshot, report, view.now) for path in ("/replica", "/read-only", "/health")
    ]
    assert checks == [not hangs, not hangs, True]
