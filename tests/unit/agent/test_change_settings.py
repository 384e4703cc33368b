"""Settings that would cost slots are not stored by an order."""

import pytest

from pgctl.agent.commands import change_settings, program_settings
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.settings import settings_document
from pgctl.primitives.units import Seconds
from tests.inproc import InprocStore, SharedStore
from tests.unit.agent import all_handlers
from tests.unit.agent.fakes import FakeClock


def patch(stored: str | None, body: dict[str, object], kept: dict[str, object] | None = None) -> tuple[Reply, str | None]:
    clock = FakeClock()
    shared = SharedStore(clock)
    store = ClusterStore(InprocStore(shared, "a", clock), "prod")
    if stored is not None:
        InprocStore(shared, "b", clock).put("config", stored, budget=Seconds(1))
    command = Command(all_handlers.read("PATCH", "/config", body)[0].operation, body, lambda reply: None)
    reply = change_settings.change(store, command, lambda section: (), lambda: Seconds(1), kept)
    return reply, shared.values().get("config")


@pytest.mark.parametrize(
    "body",
    [
        {"ignore_slots": "backup_barman"},
        {"ignore_slots": [5]},
        {"slots": ["backup_barman"]},
        {"slots": {"backup_barman": "physical"}},
        {"permanent_slots": "backup_barman"},
    ],
)
def test_what_cannot_be_read_of_slots_is_refused(body: dict[str, object]) -> None:
    reply, stored = patch('{"ttl": 30}', body)
    assert reply.status == 400 and "slots" in reply.body
    assert stored == '{"ttl": 30}'


def test_matchers_as_a_mapping_are_read_or_refused() -> None:
    body: dict[str, object] = {"ignore_slots": {"barman": {"name": "backup_barman", "type": "physical"}}}
    reply, _ = patch('{"ttl": 30}', body)
    assert reply.status == 400 or settings_document.read(body)[0].ignore_slots


def test_what_is_there_already_keeps_no_other_change_out() -> None:
    reply, _ = patch('{"ttl": 30, "ignore_slots": "backup_barman"}', {"ttl": 20})
    assert reply.status == 200


@pytest.mark.parametrize("slot", [None, {"type": "physical"}])
def test_slots_that_can_be_read_are_stored(slot: object) -> None:
    reply, stored = patch('{"ttl": 30}', {"slots": {"my_slot": slot}, "ignore_slots": [{"name": "backup_barman"}]})
    assert reply.status == 200 and stored is not None and '"my_slot":{"type":"physical"}' in stored


def test_a_store_that_lost_the_settings_gets_the_changed_copy() -> None:
    """In a pause no leader would write them."""
    reply, stored = patch(None, {"pause": None}, {"ttl": 20, "pause": True})
    assert (reply.status, stored) == (200, '{"ttl":20}')
    assert patch(None, {"pause": None}, {"ttl": 20}) == (reply, stored)
    assert patch(None, {"pause": None})[0].status == 503


def test_a_placeholder_for_no_stored_secret_is_refused() -> None:
    reply, stored = patch('{"ttl": 30}', {"postgresql": {"parameters": {"app.password": "(hidden)"}}})
    assert (reply.status, stored) == (400, '{"ttl": 30}') and "app.password has a placeholder" in reply.body


def test_the_url_of_the_webhook_is_hidden_and_can_be_written_back() -> None:
    stored = '{"ttl": 30, "notify": {"url": "https://hooks.example.org/s3cr3t"}}'
    reply, now = patch(stored, {"ttl": 40, "notify": {"url": "(hidden)"}})
    assert reply.status == 200 and "s3cr3t" not in reply.body and "(hidden)" in reply.body
    assert now is not None and "s3cr3t" in now and "40" in now


@pytest.mark.parametrize(
    "notify",
    [
        "https://hooks.example.org/s3cr3t",
        {"url": "hooks.example.org/s3cr3t"},
        {"url": "https://user:s3cr3t@hooks.example.org/"},
        {"url": "https://hooks.example.org:99999/s3cr3t"},
        {"url": "https://hooks.example.org/s3cr3t x"},
        {"url": "https://hooks.example.org/s3cr3t", "command": "true"},
        {"webhook": "https://hooks.example.org/s3cr3t"},
    ],
)
def test_a_wrong_notify_is_refused_without_being_quoted(notify: object) -> None:
    said = " ".join((*settings_document.errors({"notify": notify}), *settings_document.read({"notify": notify})[1]))
    assert said.startswith("notify ") and "s3cr3t" not in said


def test_where_alerts_go_is_guarded_like_a_program() -> None:
    assert program_settings.changed_paths({}, {"notify": {"url": "https://hooks.example.org/x"}}) == ("notify",)
