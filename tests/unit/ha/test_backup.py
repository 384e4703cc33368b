"""A backup that an operator restored into the data directory."""

from dataclasses import replace

import pytest

from pgctl.ha import decide
from pgctl.ha.facts import backup
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import Phase, RestoredBackup, ServerState
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.primitives.units import Instant, Wall
from tests.scenarios import reader, timeline_words


@pytest.mark.parametrize(("state", "recovered"), [("running", False), ("stopped", True), (None, True)])
def test_the_key_of_a_leader_that_was_stopped_is_none_to_follow(state: str | None, recovered: bool) -> None:
    """All agents were stopped, and this one is back within the old lease: its recovery is not dropped."""
    members = (Member(MemberName("a"), state=state, role="primary"),) if state else ()
    cluster = Cluster("demo", Leader(MemberName("a"), Revision(1)), members)
    server = ServerState(Phase.DOWN, to_recover=RestoredBackup("recovery_target_time = '2030-01-01'"))
    view = View(Instant(1), Wall(1), MemberConfig(MemberName("b"), "", "", ""), server, cluster)
    assert backup.to_be_recovered(view) is recovered


def test_a_member_that_was_seen_is_remembered_when_its_key_ends(monkeypatch):
    monkeypatch.setattr(reader, "READERS", reader.READERS | timeline_words.READERS)
    restored = ["host b", 'server down control "in production"', 'to-recover "the end of its WAL"', "memory leaderless 1"]
    seen = decide.decide(reader.read([*restored, "member a"]), CORE)
    later = decide.decide(replace(reader.read(restored), memory=seen.memory), CORE)
    assert (later.rule, decide.decide(reader.read(restored), CORE).rule) == ("backup.90", "backup.10")
