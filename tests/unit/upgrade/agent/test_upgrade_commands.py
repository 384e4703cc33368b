"""Requests to upgrade, to roll back and to finish: what is written into the DCS."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import JobState, View
from pgctl.model.documents.cluster_documents import read_upgrade, write_upgrade
from pgctl.model.features.upgrade import FORCED, FORMAT, LIVE, Step, UpgradePlan
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.rules.jobs import HandOverUpgrade
from tests.unit.agent.command_client import Asked, CommandClient, view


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
    assert client.order("POST", "/upgrade", {"to": 17, "dry_run": True}, leading).status == 200
    assert "upgrade" not in client.shared_store.rows
    ordered = client.order("POST", "/upgrade", {"to": 17, "way": "in place"}, leading)
    assert ordered is not None and ordered.status == 202, ordered
    stored = read_upgrade(client.shared_store.rows["upgrade"].value)
    assert stored == UpgradePlan(17, leader="a", old="7000000000000000001", former=15)
    again = client.order("POST", "/upgrade", {"to": 18, "way": "in place"}, leading)
    assert again is not None and again.status == 409 and "under way" in again.body


def test_an_order_to_go_back_turns_the_plan_of_an_upgrade_and_to_finish_ends_the_way_back(client: CommandClient) -> None:
    kept = UpgradePlan(17, LIVE, Step.DONE, "b", "1", "2", new_primary="a", former=15, rollback_member="b")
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
    following = kept._replace(rollback_step=Step.FOLLOWING)
    assert "does not follow: it broke" in refusal(kept._replace(fault="it broke"), {"way": "back"})
    assert "no member keeps" in refusal(following._replace(rollback_step=Step.GIVEN_UP), {"way": "back"})
    assert "`pgctl upgrade --finish` ends that" in refusal(following, {"to": 18, "way": "live"})
    assert "does not have everything: table t" in refusal(following._replace(missing="table t"), {"way": "back"})
    answer, stored = order("POST", following, {"way": "back"})
    assert answer is not None and answer.status == 202 and stored == following.reversed(Step.PUBLISHED)
    answer, stored = order("DELETE", following)
    assert answer is not None and answer.status == 202 and stored == following._replace(rollback_step=Step.GIVEN_UP)
    answer, stored = order("DELETE", following._replace(rollback_member="", rollback_step=Step.GIVEN_UP, fault="it broke"))
    assert answer is None and not stored.fault and len(client.long_commands) == 1, "nothing is left but files"


def test_an_upgrade_check_is_answered_by_its_own_thread(client: CommandClient) -> None:
    assert client.order("POST", "/upgrade-check", {"to": 17}) is None
    busy = client.order("POST", "/upgrade-check", {"to": 17})
    assert busy is not None and busy.status == 503 and "under way" in busy.body


def answer_to(client: CommandClient, plan: UpgradePlan, body: Mapping[str, object], seen: View) -> tuple[Reply, UpgradePlan]:
    client.write("upgrade", write_upgrade(plan))
    return client.order("POST", "/upgrade", body, seen), read_upgrade(client.shared_store.rows["upgrade"].value)


LIVE_PLAN = UpgradePlan(
    17, LIVE, Step.FOLLOWING, "a", "1", "2", new_primary="b", former=15, rollback_member="a", format=FORMAT
)


def test_an_upgrade_can_be_cancelled_until_the_switch(client: CommandClient) -> None:
    client.write("leader", "a")
    cancel, in_place = {"cancel": True}, UpgradePlan(17, leader="a")
    assert answer_to(client, LIVE_PLAN, {**cancel, "dry_run": True}, view())[1] == LIVE_PLAN
    assert "cancelled" in answer_to(client, LIVE_PLAN, cancel, view())[1].fault
    assert answer_to(client, in_place, cancel, view())[1].step == Step.GIVEN_UP
    kept = LIVE_PLAN._replace(step=Step.DONE, leader="b", new_primary="a", rollback_member="b", rollback_step=Step.FOLLOWING)
    assert answer_to(client, kept.reversed(Step.FOLLOWING), cancel, view())[1]._replace(fault="") == kept
    switching = replace(view(), job=JobState(HandOverUpgrade(), Instant(0), taken=Owns.SERVER))
    for plan, seen in (
        (LIVE_PLAN, switching),
        (LIVE_PLAN._replace(step=Step.UPGRADED), view()),
        (in_place._replace(step=Step.UPGRADING), view()),
    ):
        answer, stored = answer_to(client, plan, cancel, seen)
        assert answer.status == 409 and "too late" in answer.body and stored == plan


def test_a_fallback_is_forced_only_while_nobody_else_takes_over(client: CommandClient) -> None:
    lost, force = LIVE_PLAN._replace(step=Step.DONE, claimed=True), {"way": "back", "force": True}
    seen = replace(view(), server=replace(view().server, system_identifier="1"))
    waited = replace(seen, memory=seen.memory.put(Vacancy(since=Instant(seen.now - 10))))
    client.write("leader", "b")
    assert "is the leader" in answer_to(client, lost, force, waited)[0].body
    del client.shared_store.rows["leader"]
    for refusing, words in (
        (seen, "may still take over"),
        (replace(waited, server=replace(seen.server, system_identifier="2")), "does not have the data"),
        (replace(waited, promise=Promise(Instant(seen.now + 5), Ping("b", "x", "y"))), "failsafe mode"),
    ):
        answer, stored = answer_to(client, lost, force, refusing)
        assert answer.status == 409 and words in answer.body and stored == lost
    stored = answer_to(client, lost, force, waited)[1]
    assert (stored.to, stored.new_primary, stored.new, stored.fallback) == (15, "a", "1", FORCED) and stored.unclaimed


def test_a_rollback_is_possible_while_the_former_version_follows_and_has_everything(client: CommandClient) -> None:
    asked = Asked(store=client.executor.store)
    asked.services.published_state.last_view = view()
    client.write("leader", "a")
    client.write("members/b", '{"state":"running","conn_url":"postgres://10.0.0.2:5432/postgres"}')
    kept = UpgradePlan(17, LIVE, Step.DONE, "b", "1", "2", new_primary="a", former=15, rollback_member="b")
    following = kept._replace(rollback_step=Step.FOLLOWING)
    for plan, status in ((kept, 409), (following._replace(missing="table t"), 409), (following, 200)):
        client.write("upgrade", write_upgrade(plan))
        assert asked.reply("/upgrade", {"way": "back", "dry_run": True}).status == status
        assert read_upgrade(client.shared_store.rows["upgrade"].value) == plan
