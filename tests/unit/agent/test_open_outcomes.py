"""An agent's answer is taken for unknown if, and only if, the request may still take effect."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.api import member_calls
from pgctl.agent.api.access import Requester
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.commands import results
from pgctl.agent.shared.handlers import TimeLimit
from pgctl.dcs.store import Rejected
from pgctl.ha.types.jobs import Restart
from pgctl.model.members.member import Member, State
from pgctl.model.reports import api_answers
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import NoReply, OutcomeUnknown, PeerError, RequestRefused, ServerError, StoreUnreachable
from tests.unit.agent.command_client import Asked, CommandClient, done, view

ERRORS = [
    (OutcomeUnknown("no answer", detail="two\nlines"), True),
    (NoReply("no answer"), True),
    (KeyError("a bug"), True),
    (StoreUnreachable("no connection"), False),
    (ServerError("no program"), False),
    (RequestRefused("no"), False),
]


def is_open(reply):
    return api_answers.leaves_outcome_open(reply.status, reply.body)


def raising(error):
    def work(*_, **__):
        raise error

    return work


@pytest.mark.parametrize(("error", "expected"), ERRORS)
def test_an_error_in_the_loop_or_beside_it(error, expected):
    client = CommandClient()
    client.fault = error
    assert is_open(client.order("POST", "/reload")) is expected
    assert is_open(Asked(raising(error)).reply("/stop")) is expected


@pytest.mark.parametrize(("error", "expected"), [(OutcomeUnknown("no answer"), True), (PeerError("refused"), False)])
def test_a_request_that_is_handed_on(error, expected):
    published = SimpleNamespace(last_cluster=Cluster("prod", members=(Member("b", api_url="http://b/patroni"),)))
    services = SimpleNamespace(published_state=published, client=SimpleNamespace(call=raising(error)))
    request = SimpleNamespace(**vars(HttpRequest("POST", "/restart", {})), for_member="b", endpoint="/restart")
    assert is_open(member_calls.forward(services, request, Requester("127.0.0.1"))) is expected


def test_a_request_that_the_dcs_has_rejected_is_not_unknown():
    client = CommandClient()
    client.write("members/b", '{"api_url": "http://b/patroni", "state": "running", "role": "replica"}')
    client.executor.write_request = lambda *_: Rejected("it has changed")
    reply = client.order("POST", "/failover", {"candidate": "b"})
    assert reply.body.startswith("failed to write failover key into DCS") and not is_open(reply)


def test_work_that_goes_on_is_not_refused():
    assert is_open(TimeLimit(5).reply)
    assert is_open(results.restart_reply(replace(done(Restart(), ok=False), still_starting=True)))
    server = SimpleNamespace(
        is_running=lambda: True, checkpoint=lambda **_: True, stop=raising(ServerError("it still runs"))
    )
    asked = Asked(server=server)
    asked.services.published_state.last_view.settings = Settings(pause=True)
    assert is_open(asked.reply("/stop"))


@pytest.mark.parametrize(("state", "has_failed"), [(State.RUNNING, True), (State.STOPPING, False)])
def test_a_deleted_switchover_has_not_failed_while_its_leader_stops(state, has_failed):
    seen = view(cluster=Cluster("prod", leader=Leader("b", Revision(1)), members=(Member("b", state=state),)))
    assert (results.switchover_reply(seen, "", FailoverRequest("b", "c"), "b", was_seen=True) is not None) is has_failed


@pytest.mark.parametrize("was_seen", [True, False])
def test_a_switchover_has_not_failed_because_an_older_reading_lacks_it(was_seen):
    seen = view(cluster=Cluster("prod", leader=Leader("b", Revision(1)), members=(Member("b", state=State.RUNNING),)))
    assert (results.switchover_reply(seen, "", FailoverRequest("b", "c"), "b", was_seen=was_seen) is not None) is was_seen
