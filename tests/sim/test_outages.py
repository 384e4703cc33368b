"""Outages and losses that real servers once showed. The simulator finds each of them when its fix is taken out.

The stories are those that the swarm tells, so `test_swarm` shows that they break nothing as long as the fix is there.
"""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.driver import Driver
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.dcs.endpoints import Endpoints
from pgctl.ha import irreversible
from pgctl.ha.failover import failover_requests, takeover
from pgctl.ha.lease import lease_renewal
from pgctl.model.failover import request_conflicts
from tests.sim import swarm
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def has_no_patience_with_a_slow_dcs(monkeypatch):
    def budget(pulse, margin, budget=lease_renewal.renewal_timeout):
        return budget(replace(pulse, deadline=max(pulse.deadline, pulse.now + 0.001)), margin)

    monkeypatch.setattr(lease_renewal, "renewal_timeout", budget)
    monkeypatch.setattr(Driver, "_has_unexpired_lease", lambda self, lease: lease.held)
    monkeypatch.setattr(Endpoints, "_min_timeouts", property(lambda self: {}, lambda self, value: None), raising=False)


def job_owns_the_server_during_its_checkpoint(monkeypatch):
    monkeypatch.setattr(Steps, "leave_server_to_rules", lambda self: None)


def later_request_overwrites(monkeypatch):
    monkeypatch.setattr(request_conflicts, "under_way", lambda cluster, now: None)


def schedule_is_judged_at_once(monkeypatch):
    monkeypatch.setattr(
        takeover, "failover_requests", SimpleNamespace(**vars(failover_requests) | {"seconds_until_due": lambda view: 0.0})
    )


@pytest.mark.parametrize(
    ("take_fix_out", "story", "invariant"),
    [
        (has_no_patience_with_a_slow_dcs, swarm.SLOW_AFTER_OUTAGE, "clients commit again in time"),
        (job_owns_the_server_during_its_checkpoint, swarm.LOST_DURING_RESTART, "clients commit again in time"),
        (later_request_overwrites, swarm.TWO_SWITCHOVERS, "no primary stopped for nothing"),
        (schedule_is_judged_at_once, swarm.CANDIDATE_REBOOTS, "a scheduled switchover is kept"),
    ],
)
def test_an_outage_is_found(monkeypatch, take_fix_out, story, invariant):
    take_fix_out(monkeypatch)
    outcome = run(2 * swarm.STORIES.index(story), mode=Mode.SWARM)
    assert invariant in {finding.invariant for finding in outcome.violations}


REINIT_AFTER_LOSS = Plan(
    9.0,
    "",
    (Act(3.0, "cut link", "b", 20.0, "c"), Act(6.0, "lose host", "b", 20.0), Act(6.2, "reinitialize", "a")),
    Mode.SYNCHRONOUS,
    tags=(("a", "sync_priority", 2), ("c", "clonefrom", True)),
    first="b",
    is_never_slow=True,
)
"""The primary's host is lost. Its synchronous standby is then reinitialized, and would clone a member that lags."""


def test_the_only_complete_standby_keeps_its_data():
    outcome = run(1, REINIT_AFTER_LOSS)
    assert any("a: job.45" in line for line in outcome.story)
    assert not outcome.violations, shorter(outcome)


def test_without_the_gate_it_loses_the_last_copy(monkeypatch):
    monkeypatch.setattr(irreversible, "objection", lambda view, effect, cases: None)
    monkeypatch.setattr(irreversible, "why_keep_replaced_data", lambda view: None)
    broken = {finding.invariant for finding in run(1, REINIT_AFTER_LOSS).violations}
    assert {"a member in /sync keeps its data", "the last copy of a commit is kept"} <= broken
