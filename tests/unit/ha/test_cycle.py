"""The lease is judged, and an event is dated, by the time when the readings are done."""

from contextlib import suppress
from dataclasses import replace

import pytest

from pgctl.dcs import keys
from pgctl.ha import irreversible
from pgctl.ha.cycle import cycle
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.outage.unwritable_dcs import Writes
from pgctl.ha.reporting import member_key
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import (
    APPLIED,
    Answer,
    AskMembers,
    AskPeers,
    EffectOutcome,
    HoldLease,
    PublishMember,
    ReadClock,
    ReadCluster,
    ReadLeaseDeadline,
    ReadServer,
    TryWrite,
    Unreadable,
)
from pgctl.ha.types.view import Lease, View
from pgctl.model.event_history.events import stamp
from pgctl.model.settings.settings_table import Settings
from tests.unit.ha.sync_views import READ, seen

NEARLY_OUT = """
host a
leader a leased
server primary lsn 0/5000060
lease 8
"""


def decided(view, answers):
    steps = cycle(View(view.now, view.wall, view.host, memory=view.memory, lease=view.lease), CORE)
    with pytest.raises(StopIteration) as end:
        request = next(steps)
        while True:
            request = steps.send(answers.get(type(request), APPLIED))
    return end.value.value.decision


@pytest.mark.parametrize(("left", "rule"), [(30, "cut.30"), (8, "cut.20"), (None, "cut.20")])
def test_a_primary_whose_lease_was_renewed_during_a_slow_read_continues(left: float | None, rule: str) -> None:
    view = seen(READ, NEARLY_OUT)
    deadline = view.now + left if left else 0
    answers = {ReadCluster: Unreadable("timed out"), ReadServer: view.server, ReadLeaseDeadline: deadline}
    assert decided(view, answers).rule == rule


@pytest.mark.parametrize(("read_took", "renewed", "asks"), [(0, False, False), (3, False, True), (3, True, False)])
def test_the_members_are_asked_by_what_a_read_that_hung_has_left_of_the_lease(read_took, renewed, asks) -> None:
    view = seen(READ, NEARLY_OUT)
    memory = view.memory._replace(settings=Settings(failsafe_mode=True, ttl=30)).put(Topology({"a": "http://a"}))
    answers = {
        ReadCluster: Unreadable("timed out"),
        ReadServer: view.server,
        ReadClock: view.now + read_took,
        ReadLeaseDeadline: view.now + (30 if renewed else 21),
        AskMembers: None,
    }
    steps = cycle(View(view.now, view.wall, view.host, memory=memory, lease=Lease(True, view.now + 21)), CORE)
    requests = [next(steps)]
    with suppress(StopIteration):
        while not isinstance(requests[-1], AskMembers):
            requests.append(steps.send(answers.get(type(requests[-1]), APPLIED)))
    assert isinstance(requests[-1], AskMembers) is asks


def test_a_kill_is_recorded_at_the_end_of_the_wait_for_the_other_members() -> None:
    view = seen(READ, "host a\nmember b\nleader a leased\nserver primary\nlease 27\nfails postmaster 31")
    answers = {ReadCluster: view.cluster, ReadServer: view.server, AskPeers: (), ReadClock: view.now + 2}
    kill = decided(view, answers).memory.of(OwnEvents).recent_events[-1]
    assert (kill.rule, kill.at) == ("lead.27", stamp(view.wall + 2))


@pytest.mark.parametrize(("names", "named"), [('2 ("A","b")', True), ("b", False), ("*", False), ("", False), (None, True)])
def test_a_standby_counts_as_named_by_a_leader_that_does_not_answer(names, named) -> None:
    assert irreversible.may_be_in_sync_names(names, "a") is named


STOPPED_PRIMARY_AND_ATTACHED_VOTER = """
host b
member a
member b
member c
sync quorum published a,b,c votes 1
server standby lsn 0/5000000 streaming
memory former a leaderless 3
peer a down
peer c lsn 0/5000000
answer c final
attached c
"""


@pytest.mark.parametrize(("confirmed_meanwhile", "rule"), [(0, "race.85"), (0x60, "race.80")])
def test_an_attached_voter_is_asked_again_after_the_former_primary_has_answered(confirmed_meanwhile, rule) -> None:
    view = seen(READ, STOPPED_PRIMARY_AND_ATTACHED_VOTER)
    voter = view.peers[1]
    peers_answers = [view.peers, (replace(voter, lsn=voter.lsn + confirmed_meanwhile),)]
    answers = {ReadCluster: view.cluster, ReadServer: view.server, ReadClock: view.now}
    steps = cycle(View(view.now, view.wall, view.host, memory=view.memory), CORE)
    with pytest.raises(StopIteration) as end:
        request = next(steps)
        while True:
            is_question = isinstance(request, AskPeers)
            request = steps.send(peers_answers.pop(0) if is_question else answers.get(type(request), APPLIED))
    assert (end.value.value.decision.rule, peers_answers) == (rule, [])


@pytest.mark.parametrize(("outcome", "is_conditional"), [(EffectOutcome.REJECTED, False), (EffectOutcome.UNKNOWN, True)])
def test_a_member_that_is_refused_the_lock_keeps_its_key_current(outcome, is_conditional) -> None:
    view = seen(READ, STOPPED_PRIMARY_AND_ATTACHED_VOTER)
    answers = {ReadCluster: view.cluster, ReadServer: view.server, ReadClock: view.now, AskPeers: view.peers}
    answers[HoldLease] = Answer(outcome, "the disk hangs")
    steps = cycle(View(view.now, view.wall, view.host, memory=view.memory), CORE)
    request = next(steps)
    with suppress(StopIteration):
        while True:
            request = steps.send(answers.get(type(request), APPLIED))
    assert isinstance(request, PublishMember) and (request.corrects is not None) is is_conditional


def corrections(view, answers):
    steps = cycle(View(view.now, view.wall, view.host, memory=view.memory), CORE)
    requests = [next(steps)]
    with suppress(StopIteration):
        while True:
            requests.append(steps.send(answers.get(type(requests[-1]), APPLIED)))
    writes = (request for request in requests if isinstance(request, PublishMember))
    return [(write.member.state, write.corrects) for write in writes if write.corrects is not None]


@pytest.mark.parametrize("trial_fails", [False, True], ids=["the lock's write times out", "the reading is set aside"])
@pytest.mark.parametrize(("stored_state", "published"), [("stopped", [("running", 7)]), ("running", []), (None, [])])
def test_a_wrong_state_in_the_key_is_corrected_while_writes_time_out(trial_fails, stored_state, published) -> None:
    view = seen(READ, STOPPED_PRIMARY_AND_ATTACHED_VOTER)
    others = tuple(member for member in view.cluster.members if member.name != view.me)
    own = (member_key.member(view)._replace(state=stored_state, xlog_location=1),) if stored_state else ()
    cluster = view.cluster._replace(members=(*own, *others), revisions={**view.cluster.revisions, keys.member(view.me): 7})
    if trial_fails:
        cluster = cluster._replace(settings=cluster.settings._replace(failsafe_mode=True))
        view = replace(view, memory=view.memory.put(Writes(has_failed=True)))
    answers = {ReadCluster: cluster, ReadServer: view.server, ReadClock: view.now, AskPeers: view.peers}
    answers |= {HoldLease: Answer(EffectOutcome.UNKNOWN, "no answer in time"), TryWrite: "no answer in time"}
    assert corrections(view, answers) == published
