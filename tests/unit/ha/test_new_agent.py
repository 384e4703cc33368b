"""A former leader's new agent says "stopped" before it has probed its server, which may still be the primary."""

from dataclasses import replace

import pytest

from pgctl.ha.failover import succession
from pgctl.ha.lease import failsafe
from pgctl.model.failover import failover_outcome
from pgctl.model.reports.member_report import MemberReport
from pgctl.rest import schema
from tests.scenarios import reader

LEADERLESS = ["host b", "cluster failsafe a", "sync on published a,c", "memory former a leaderless 40 vanished 1"]


@pytest.mark.parametrize(("rule", "is_believed"), [(None, False), ("down.70", True)])
def test_the_election_believes_it_only_after_a_cycle(rule, is_believed):
    answer = schema.status_from_report("a", MemberReport(state="stopped", pgctl_version="1", looked_age_s=0.2, rule=rule))
    view = replace(reader.read(LEADERLESS), peers=(answer,))
    assert failsafe.has_former_leader_given_up(view) is is_believed
    assert failover_outcome.is_primary_retired(view.cluster, view.peers) is is_believed
    assert (succession.lease_left(view) == 0) is is_believed


@pytest.mark.parametrize(("state", "role"), [("starting", "demoted"), ("running", "promoted")])
@pytest.mark.parametrize("has_noticed", [True, False])
def test_a_former_leader_that_still_believes_in_its_lock_may_open_its_server(state, role, has_noticed):
    report = MemberReport(
        state=state, role=role, pgctl_version="1", looked_age_s=0.2, rule="job.90", cluster_unlocked=has_noticed
    )
    view = replace(reader.read(LEADERLESS), peers=(schema.status_from_report("a", report),))
    assert (succession.lease_left(view) == 0) is has_noticed
