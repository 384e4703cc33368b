"""An automatic clone neither destroys the only sound copy, nor is it repeated to no purpose."""

from dataclasses import replace

import pytest

from pgctl.ha import irreversible
from pgctl.ha.actions import data
from pgctl.ha.facts import server
from pgctl.ha.remembered import retries
from pgctl.ha.replication import upstreams
from pgctl.ha.types.effects import PublishMember, StartJob
from pgctl.ha.types.jobs import Rebuild, Rewind
from pgctl.ha.types.view import JobState
from pgctl.model.wal.timelines import Parting
from pgctl.primitives.errors import Failure
from tests.scenarios import reader

CLUSTER = ["host b", "member a primary timeline 1", "leader a", "server standby timeline 1 lsn 0/50 rewind", "history 1"]
TAGGED = "member c clonefrom streams timeline 1"


def after_reset(*lines):
    view = reader.read([*CLUSTER, *lines])
    return replace(view, upstream_history=view.upstream_history._replace(parted=Parting.WAL_RESET))


def observed(view):
    return replace(view, job=None, memory=view.memory.put(retries.observe(view)))


def cloned(view):
    return observed(replace(view, job=JobState(Rebuild(), view.now, ended=True, ok=True)))


def test_after_a_reset_the_agent_leaves_the_choice_to_an_operator():
    view = after_reset()
    assert not (server.rebuild_allowed(view) or server.rewindable(view) or server.rewind_due(view))
    for job in (data.rebuild_job(view), Rewind(source=upstreams.clone_source(view))):
        assert "pg_resetwal" in irreversible.objection(view, StartJob(job), irreversible.CASES)
    (published,) = (each for each in data.wait_for_operator(view).effects if isinstance(each, PublishMember))
    (problem,) = published.member.problems
    message, _, hint = Failure.parse(problem)
    assert "pg_resetwal" in message and "--candidate b" in hint and "pgctl reinit" in hint


def test_after_a_reset_a_requested_clone_sets_the_data_aside_unless_their_loss_is_accepted():
    view = after_reset("order reinit")
    job = data.rebuild_job(view)
    assert irreversible.objection(view, StartJob(job), irreversible.CASES) is None
    assert job.must_set_aside and not job.may_delete_first and job.conf.create_replica_methods == ("basebackup",)
    assert job.conf.upstream is not None and not job.conf.held_back
    assert replace(job, loss_accepted=True).may_delete_first


@pytest.mark.parametrize(("members", "source"), [
    ([TAGGED], "c"),
    (["member c clonefrom timeline 1"], "a"),
    (["member c clonefrom streams timeline 2"], "a"),
    ([f"{TAGGED} replicatefrom d", "member d streams timeline 1"], "c"),
    ([f"{TAGGED} replicatefrom d", "member d timeline 1"], "a"),
    ([f"{TAGGED} replicatefrom d", "member d streams timeline 1 replicatefrom c"], "a"),
])  # fmt: skip
def test_a_source_follows_the_leader(members, source):
    assert upstreams.clone_source(reader.read([*CLUSTER, *members])).name == source


def test_a_clone_that_has_not_helped_is_made_from_the_leader_and_then_ever_later():
    once = cloned(reader.read([*CLUSTER, TAGGED, "missing-wal 0000000000000005"]))
    assert server.rebuild_allowed(once) and upstreams.clone_source(once).name == "a"
    twice = cloned(once)
    assert "2 clones in a row have not helped" in server.rebuild_allowed.why_not(twice)
    assert server.rebuild_allowed(replace(twice, now=twice.now + 11))
    assert not server.rebuild_allowed(replace(cloned(twice), now=twice.now + 11))
    streams = observed(replace(twice, server=replace(twice.server, replication_state="streaming")))
    assert server.rebuild_allowed(streams) and upstreams.clone_source(streams).name == "c"


def test_a_requested_clone_sets_aside_what_has_diverged_unless_it_was_restored_from_a_backup():
    view = after_reset("order reinit")
    diverged = replace(view, upstream_history=view.upstream_history._replace(parted=Parting.SEEN_BY_REWIND))
    restored = replace(diverged, server=replace(view.server, restored_to="2030-01-01T00:00:00+00:00"))
    assert [data.rebuild_job(each).own_wal for each in (diverged, restored)] == [True, False]
