"""A member stops reporting a problem once it has passed."""

from dataclasses import replace

import pytest

from pgctl.ha.remembered.retries import Retries
from pgctl.ha.reporting import member_key
from pgctl.ha.sync import slow
from pgctl.model.server.server_state import WalSender
from tests.unit.agent import site, snapshots


@pytest.mark.parametrize(("ago", "is_reported"), [(1, True), (100, False)])
def test_a_commit_under_way_says_nothing_against_a_standby_that_was_slow_long_ago(ago, is_reported):
    sender = WalSender("r", "b", None, "streaming", "sync", 1, *[snapshots.END - 8] * 3)
    server = replace(snapshots.primary(), senders=(sender,), sync_names="b", commits_wait=True)
    view = snapshots.snapshot(server, site.cluster("a", "b", leader="a")).view
    known = slow.Confirmations({"b": slow.AwaitedPosition(snapshots.END, view.now)}, {"b": view.now - ago})
    assert bool(slow.problem(replace(view, memory=view.memory.put(known)))) is is_reported


def test_commits_that_wait_are_reported_although_a_drained_standby_is_not_remembered_as_slow():
    sender = WalSender("r", "b", None, "streaming", "sync", 1, *[snapshots.END - 8] * 3)
    server = replace(snapshots.primary(), senders=(sender,), sync_names="b", commits_wait=True)
    view = snapshots.snapshot(server, site.cluster("a", "b", leader="a")).view
    known = slow.Confirmations({"b": slow.AwaitedPosition(snapshots.END, view.now - 10)})
    assert slow.problem(replace(view, memory=view.memory.put(known))).startswith("commits wait for b")


@pytest.mark.parametrize(("stream", "problems"), [(None, ("no source",)), ("streaming", ())])
def test_a_clone_that_could_not_begin_is_no_problem_once_the_standby_streams(stream, problems):
    view = snapshots.snapshot(snapshots.standby(replication_state=stream), site.cluster("a", "b", leader="b")).view
    memory = view.memory.put(Retries(last_failure="no source", not_begun=1))
    assert member_key.problems(replace(view, memory=memory)) == problems
