"""When a load balancer counts as having dropped a drained member."""

import pytest

from pgctl.agent.shared.role_checks import RoleChecks

HAPROXY = "192.0.2.20"


def checked(times):
    checks = RoleChecks()
    for at in times:
        checks.note(HAPROXY, "/replica", at, passed=True)
    return checks


@pytest.mark.parametrize("interval", [0.1, 3, 30])
@pytest.mark.parametrize(("sessions_until", "needed"), [(0, 6), (7, 9), (99, 12)])
def test_it_is_waited_for_by_its_own_checks_and_while_sessions_arrive(interval, sessions_until, needed):
    checks = checked((-2 * interval, -interval, 0))
    refusals = 0
    while checks.balancers_still_sending((refusals + 0.9) * interval):
        refusals += 1
        checks.note(HAPROXY, "/replica", refusals * interval, passed=False)
        if refusals <= sessions_until:
            checks.note_session((refusals + 0.5) * interval)
    assert refusals == needed


def test_an_agent_that_has_just_started_knows_it_by_two_checks():
    assert checked((0, 3)).balancers_still_sending(4) == (HAPROXY,)


def test_a_check_that_passes_begins_the_count_again():
    checks = checked((0, 1, 2))
    for at in range(3, 12):
        checks.note(HAPROXY, "/replica", at, passed=at == 7)
    assert checks.balancers_still_sending(11) == (HAPROXY,)


@pytest.mark.parametrize(
    ("times", "now"),
    [
        pytest.param((0, 5), 6, id="a person"),
        pytest.param((0, 60, 120, 180), 181, id="monitoring"),
        pytest.param((0, 3, 6, 9), 17, id="a balancer that has stopped asking"),
    ],
)
def test_others_are_not_waited_for(times, now):
    assert checked(times).balancers_still_sending(now) == ()
