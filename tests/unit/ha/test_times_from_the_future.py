"""A time that was stored while a clock was ahead decides nothing once the clock is right."""

import pytest

from pgctl.ha.failover import preferred, serving
from pgctl.ha.replication import kept_settings
from pgctl.ha.reporting import member_key
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.event_history.events import Event, EventHistory, stamp
from pgctl.model.members.member import Member, SettingsCopy
from pgctl.model.server.server_state import LastBackup, Phase, ServerState
from pgctl.model.stored import join_tokens
from pgctl.model.stored.cluster import Cluster, Leader
from pgctl.model.stored.drains import MAX_DURATION_S, Drain

NOW = 1_900_000_000
CLUSTER = Cluster("prod", Leader("a", 1), (Member("a"), Member("b")))
pytestmark = pytest.mark.parametrize(("at", "counts"), [(NOW - 9, True), (NOW + 9, True), (NOW + 365 * 86400, False)])


def view_of(cluster=CLUSTER, **server):
    return View(5000, NOW, MemberConfig("b", "", "", ""), ServerState(Phase.STANDBY, **server), cluster)


def test_a_change_of_the_leader_limits_further_ones(at, counts):
    event = Event(stamp(at), "switchover", "a", by=preferred.REQUESTED_BY, rule=serving.FAILOVER_RULE)
    view = view_of(CLUSTER._replace(event_history=EventHistory(events=(event,))))
    assert serving.recent_failovers(view) == preferred._attempts_within_a_day(view) == counts


def test_a_copy_of_the_settings_replaces_the_leaders(at, counts):
    leader = Member("a", settings_copy=SettingsCopy(CLUSTER.revision("config"), NOW - 9000))
    view = view_of(CLUSTER._replace(members=(leader,), config={"ttl": 30}), kept_settings={"ttl": 40}, kept_settings_at=at)
    assert bool(kept_settings.newer_settings(view)) == counts


def test_a_backup_is_recent(at, counts):
    assert (member_key._backup_problem(view_of(last_backup=LastBackup(at))) is None) == counts


def test_a_token_admits_a_host(at, counts):
    assert (join_tokens.refusal(join_tokens.JoinToken("s", at + join_tokens.LIFETIME), "", NOW) is None) == counts


def test_a_drain_has_an_end(at, counts):
    assert Drain("alice", at, at + MAX_DURATION_S).is_misdated(NOW) != counts
