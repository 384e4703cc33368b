"""Requests to upgrade, to roll back and to finish: what is written into the DCS."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from pgctl.agent.shared.command_queue import Reply
from pgctl.model.documents.cluster import read_upgrade, write_upgrade
from pgctl.model.server import Phase
from pgctl.model.server_config import Upstream
from pgctl.model.upgrade import LIVE, Step, UpgradePlan
from pgctl.primitives.units import Seconds
from tests.unit.agent.test_execute import CommandClient, view


@pytest.fixture
def client() -> CommandClient:
    return CommandClient()


def test_an_order_to_upgrade_becomes_a_plan_in_the_store(client: CommandClient) -> None:
    """Of a leader whose server runs an earlier version, and where no other upgrade is under way."""
    version = {"version": 150018, "system_identifier": "7000000000000000001"}
    leading = replace(view(), server=replace(view().server, phase=Phase.PRIMARY, **version))
    assert (client.order("POST", "/upgrade", {"to": 17, "way": "in place"}, leading) or Reply(0)).status == 409, "b leads"
    client.write("leader", "a")
    assert "already" in (client.order("POST", "/upgrade", {"to": 15, "way": "in place"}, leading) or Reply(0)).body
    ordered = client.order("POST", "/upgrade", {"to": 17, "way": "in place"}, leading)
    assert ordered is not None and ordered.status == 202, ordered
    stored = read_upgrade(client.shared_store.rows["upgrade"].value)
    assert stored == UpgradePlan(17, leader="a", old="7000000000000000001", former=15)
    again = client.order("POST", "/upgrade", {"to": 18, "way": "in place"}, leading)
    assert again is not None and again.status == 409 and "under way" in again.body


def test_an_order_to_go_back_turns_the_plan_of_an_upgrade_and_to_finish_ends_the_way_back(client: CommandClient) -> None:
    kept = UpgradePlan(17, LIVE, Step.DONE, "b", "1", "2", first="a", former=15, back="b")
    client.write("leader", "a")
    server = replace(view().server, phase=Phase.PRIMARY, version=170005)

    def order(method: str, plan: UpgradePlan, body: Mapping[str, object] | None = None) -> tuple[Reply | None, UpgradePlan]:
        client.write("upgrade", write_upgrade(plan))
        answer = client.order(
            method, "/upgrade", body, replace(view(), cluster=client.executor.store.read(budget=Seconds(1)), server=server)
        )
        return answer, read_upgrade(client.shared_store.rows["upgrade"].value)

    def refusal(plan: UpgradePlan, body: Mapping[str, object]) -> str:
        answer, stored = order("POST", plan, body)
        assert answer is not None and answer.status == 409 and stored == plan
        return answer.body

    client.write("members/b", '{"state":"running","conn_url":"postgres://10.0.0.2:5432/postgres"}')
    following = kept._replace(back_step=Step.FOLLOWING)
    assert "does not follow: it broke" in refusal(kept._replace(fault="it broke"), {"way": "back"})
    assert "no member keeps" in refusal(following._replace(back_step=Step.GIVEN_UP), {"way": "back"})
    assert "`pgctl upgrade --finish` ends that" in refusal(following, {"to": 18, "way": "live"})
    assert "does not follow" in refusal(kept, {"way": "back", "dry_run": True}) and not client.long_commands
    answer, stored = order("POST", following, {"way": "back", "dry_run": True})
    (asked,) = client.long_commands
    assert answer is None and stored == following and (asked.body or {})["former"] == Upstream("b", "10.0.0.2", 5432, None)
    client.long_commands.clear()
    answer, stored = order("POST", following, {"way": "back"})
    assert answer is not None and answer.status == 202 and stored == following.turned(Step.FOLLOWING)
    answer, stored = order("DELETE", following)
    assert answer is not None and answer.status == 202 and stored == following._replace(back_step=Step.GIVEN_UP)
    answer, stored = order("DELETE", following._replace(back="", back_step=Step.GIVEN_UP, fault="it broke"))
    assert answer is None and not stored.fault and len(client.long_commands) == 1, "nothing is left but files"


def test_an_upgrade_check_is_answered_by_its_own_thread(client: CommandClient) -> None:
    assert client.order("POST", "/upgrade-check", {"to": 17}) is None
    busy = client.order("POST", "/upgrade-check", {"to": 17})
    assert busy is not None and busy.status == 503 and "under way" in busy.body
