"""A leader without the DCS keeps the settings that it has last read, so no wait for it follows the present ones alone."""

from dataclasses import replace

import pytest

from pgctl.ha.actions import reconcile
from pgctl.ha.failover import candidates, succession
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import LeaderTtl
from pgctl.ha.types.effects import FailsafeAnswers, WriteFailsafe, WriteStatus
from pgctl.model.stored.failsafe import Promise
from tests.scenarios import reader

LEADER = ["host a", "cluster failsafe a,b ttl 9", "leader a", "server primary lsn 0/5000000", "lease 8"]


def with_published_ttl(view, ttl):
    return replace(view, cluster=view.cluster._replace(status=view.cluster.status._replace(failsafe_ttl=ttl)))


def remembering(view, part):
    return replace(view, memory=view.memory.put(part))


@pytest.mark.parametrize(
    ("settings", "published", "wait"),
    [("failsafe a,b ttl 9", 40, 40), ("ttl 9", 40, 40), ("failsafe a,b ttl 9", 0, 9), ("ttl 9", 0, 0)],
)
def test_after_a_boot_a_member_waits_for_the_ttl_of_the_last_leader(settings, published, wait):
    view = with_published_ttl(reader.read(["host b", f"cluster {settings}", "server standby lsn 0/5000000"]), published)
    assert failsafe.promise_left(replace(view, promise=Promise(view.now))) == wait
    assert failsafe.wait_after_boot(view, Promise(view.now), view.now) == wait


def test_a_leader_publishes_its_ttl_before_the_list():
    status_write, list_write = reconcile.write_failsafe_key(with_published_ttl(reader.read(LEADER), 0))
    assert isinstance(status_write, WriteStatus) and status_write.status.failsafe_ttl == 9
    assert isinstance(list_write, WriteFailsafe)


def test_a_leader_relies_on_no_longer_promises_than_it_has_published():
    view = with_published_ttl(reader.read(LEADER), 5)
    view = replace(remembering(view, failsafe.observe(view)), failsafe_answers=FailsafeAnswers(view.now, (), ()))
    assert failsafe.members_to_ask(view).ping.ttl == 5
    assert failsafe.extend_lease(view)[0].deadline == view.now + 5


def test_a_leader_is_new_after_failsafe_mode_was_off():
    view = reader.read(["host a", "leader a", "server primary lsn 0/5000000", "lease 8"])
    assert failsafe.observe(remembering(view, Topology({"a": "http://a"}, ttl=9))) == Topology()


@pytest.mark.parametrize(("listed", "asked"), [("a", ["a"]), ("ab", [])])
def test_an_unlisted_member_asks_the_listed_ones_although_failsafe_mode_is_off(listed, asked):
    view = reader.read(["host b", "server standby lsn 0/5000000"])
    view = replace(view, cluster=view.cluster._replace(failsafe=dict.fromkeys(listed, "http://a")))
    assert [name for name, _url in candidates.electorate(view)] == asked


@pytest.mark.parametrize(("leader", "lowered_ago", "ttl"), [(["leader a"], 79, 40), (["leader a"], 81, 9), ([], 81, 40)])
def test_the_former_ttl_counts_until_a_leader_has_had_time_to_read_the_new_one(leader, lowered_ago, ttl):
    view = reader.read(["host b", "cluster ttl 9", *leader, "server standby lsn 0/5000000"])
    view = remembering(view, LeaderTtl(40, view.now - lowered_ago))
    assert vacancy.former_ttl(remembering(view, vacancy.observe_ttl(view))) == ttl


def test_a_lock_that_vanishes_early_is_waited_out_by_the_former_ttl():
    lines = ["host b", "cluster ttl 9", "server standby lsn 0/5000000", "memory former a leaderless 10 vanished 10"]
    view = reader.read([*lines, "peer a unreachable"])
    assert succession.lease_left(view) == 0
    assert succession.lease_left(remembering(view, LeaderTtl(40, view.now - 12))) == 30
