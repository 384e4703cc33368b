"""A check for the primary during a start or promotion, when the server may accept writes before a cycle has seen it."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.api import routes
from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.driver import Driver
from pgctl.config.sections import RestSection
from pgctl.ha.types.effects import WriteConf
from pgctl.ha.types.jobs import Promote, Stop
from pgctl.ha.types.view import JobState, View
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ABSENT_STANDBY
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.units import Instant
from tests.unit.agent import snapshots
from tests.unit.agent.fakes import rest_services


@pytest.fixture
def services():
    found = rest_services(snapshots.host())
    found.lease.hold(Instant(found.clock.now() + 3600))
    yield found
    found.wakeup.close()


def publish(services, server, job=None):
    now = services.clock.now()
    view = View(now, services.clock.wall(), snapshots.host(), server, snapshots.cluster(), job=job and JobState(job, now))
    services.published_state.set_view(view)


def ask(services, path):
    handler = RequestHandler(ApiOptions.of(RestSection()), services)
    return handler.answer(routes.parse_request("GET", path), Requester("127.0.0.1"))


def status(resume):
    with pytest.raises(StopIteration) as end:
        resume()
    return end.value.value.status


def test_it_passes_with_the_first_view_of_a_primary(services):
    publish(services, snapshots.standby(), Promote())
    steps, resumed = ask(services, "/primary"), []
    for count, (server, job) in enumerate(((snapshots.standby(), Promote()), (snapshots.primary(), None))):
        next(steps).begin(lambda: resumed.append(True))
        assert len(resumed) == count
        publish(services, server, job)
        assert len(resumed) == count + 1
    assert status(steps.__next__) == 200


def test_a_view_just_before_the_wait_is_not_missed(services):
    publish(services, snapshots.standby(), Promote())
    steps, resumed = ask(services, "/primary"), []
    wait = next(steps)
    publish(services, snapshots.primary())
    wait.begin(lambda: resumed.append(True))
    assert resumed and status(steps.__next__) == 200


def test_it_fails_if_the_promotion_takes_longer(services):
    publish(services, snapshots.standby(), Promote())
    steps = ask(services, "/primary")
    next(steps)
    assert status(lambda: steps.throw(TimeoutError())) == 503


@pytest.mark.parametrize(("path", "job"), [("/standby-leader", Promote()), ("/primary", Stop()), ("/primary", None)])
def test_nothing_else_waits(services, path, job):
    publish(services, snapshots.standby(), job)
    assert status(ask(services, path).__next__) == 503


def passed_checks(services):
    snapshot = services.published_state.read()
    requests = (routes.parse_request("OPTIONS", path) for path in ("/primary", "/replica"))
    return [each.path for each in requests if routes.check_status(each, snapshot, services.clock.now()) == 200]


def test_a_held_check_learns_of_a_promotion_before_a_cycle_has_seen_it(services):
    publish(services, snapshots.standby(), Promote())
    handler = RequestHandler(ApiOptions.of(RestSection()), services)
    steps = handler.answer(routes.parse_request("OPTIONS", "/primary?wait=20s"), Requester("127.0.0.1"), "DOWN")
    resumed = []
    next(steps).begin(lambda: resumed.append(True))
    assert passed_checks(services) == ["/replica"] and not resumed
    services.published_state.note_promotion(services.clock.now())
    assert resumed and status(steps.__next__) == 200
    assert passed_checks(services) == ["/primary"]


@pytest.mark.parametrize("query", ["", "?wait=20s"])
def test_a_check_of_a_new_standby_waits_for_its_comparison(services, query):
    publish(services, snapshots.standby())
    awaited = [True]
    services.published_state.awaits_comparison = lambda _: bool(awaited)
    handler = RequestHandler(ApiOptions.of(RestSection()), services)
    steps = handler.answer(routes.parse_request("OPTIONS", f"/replica{query}"), Requester("127.0.0.1"), "DOWN")
    resumed = []
    next(steps).begin(lambda: resumed.append(True))
    assert passed_checks(services) == [] and not resumed
    awaited.clear()
    services.published_state.note_comparison()
    assert resumed and status(steps.__next__) == 200


def test_a_promotion_counts_only_with_the_lease_and_until_a_later_view(services):
    publish(services, snapshots.standby(), Promote())
    services.published_state.note_promotion(services.clock.now())
    services.lease.give_up()
    assert passed_checks(services) == []
    services.published_state.note_promotion(Instant(services.clock.now() - 1))
    publish(services, snapshots.standby())
    assert passed_checks(services) == ["/replica"]


@pytest.mark.parametrize(("read_only", "checks"), [(True, []), (False, ["/primary"])])
def test_the_new_primary_of_an_upgrade_passes_once_it_has_reloaded_without_its_restrictions(services, read_only, checks):
    services.server = SimpleNamespace(write_conf=lambda _conf, reload, on_reload: on_reload())
    services.jobs = SimpleNamespace(note_conf=lambda _conf: None)
    publish(services, replace(snapshots.primary(), sync_names=ABSENT_STANDBY))
    assert passed_checks(services) == []
    Driver(services, Settings())._perform(WriteConf(ServerConfig(standby=False, read_only=read_only)))
    assert passed_checks(services) == checks
