"""The guards that stand where the mark of a drain is written."""

import pytest

from pgctl.model.event_history import events
from tests.unit.agent.command_client import CommandClient

BEGIN = {"step": "begin", "member": "a", "seconds": 60}


@pytest.mark.parametrize(
    ("leader", "path", "body", "status", "marked"),
    [
        pytest.param("b", "/drain", BEGIN, 412, "c", id="another drain came first"),
        pytest.param("b", "/drain", BEGIN | {"beside": ["c"]}, 200, "ac", id="it was judged beside that"),
        pytest.param("b", "/drain", BEGIN | {"beside": ["c"], "dry_run": True}, 200, "c", id="a dry run"),
        pytest.param("a", "/drain", BEGIN | {"member": "b", "beside": ["c"]}, 409, "c", id="for another member"),
        pytest.param("c", "/drain", {"step": "complete", "member": "c"}, 409, "c", id="it is still the leader"),
        pytest.param("b", "/drain", {"step": "complete", "member": "a"}, 409, "c", id="it was undrained meanwhile"),
        pytest.param("a", "/forget", {"member": "c"}, None, "", id="a forgotten member loses its mark"),
    ],
)
def test_a_request_beside_the_drain_of_c(leader, path, body, status, marked):
    client = CommandClient()
    client.write("leader", leader)
    client.write("drains", '{"c": {"by": "bob"}}')
    reply = client.order("POST", path, body)
    assert (reply and reply.status) == status
    assert "".join(client.executor.read_cluster().drains) == marked


def test_the_begin_and_the_end_of_a_drain_are_in_the_event_history_once():
    client = CommandClient()
    client.write("leader", "b")
    client.write("events", events.write(events.EventHistory(known=True)))
    for step in ("begin", "begin", "complete", "end", "end"):
        assert client.order("POST", "/drain", BEGIN | {"step": step}).status == 200
    recorded = client.executor.read_cluster().event_history.events
    assert [(event.what, event.target) for event in recorded] == [("drain", "a"), ("undrain", "a")]
