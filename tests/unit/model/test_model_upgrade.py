"""The plan of an upgrade: as a document, and what it says of whose data count."""

import pytest

from pgctl.model.documents.cluster_documents import read_upgrade, write_upgrade
from pgctl.model.features.upgrade import SLOT_PREFIX, Step, UpgradePlan
from pgctl.model.stored.cluster import Cluster

OLD, NEW = "7000000000000000001", "7000000000000000002"


KEPT = UpgradePlan(
    18,
    "live",
    Step.DONE,
    "a",
    OLD,
    NEW,
    "alice@db1",
    "full",
    "b",
    former=15,
    rollback_member="a",
    rollback_step=Step.FOLLOWING,
)


@pytest.mark.parametrize("plan", [UpgradePlan(17), KEPT._replace(copies=("c", "d"), copied=("d",)), KEPT])
def test_a_plan_is_read_as_it_was_written(plan: UpgradePlan) -> None:
    assert read_upgrade(write_upgrade(plan)) == plan


def test_what_cannot_be_read_is_no_plan_and_unknown_fields_are_passed_over() -> None:
    assert [read_upgrade(text) for text in ("", "{}", "[17]", '{"to":"soon"}', "{")] == [UpgradePlan()] * 5
    assert read_upgrade('{"to":17,"leader":7,"live":{"first":"b"}}') == UpgradePlan(17)


@pytest.mark.parametrize(
    ("step", "initialize", "known"),
    [
        (Step.UPGRADING, OLD, OLD),
        (Step.UPGRADED, OLD, NEW),
        (Step.UPGRADED, NEW, NEW),
        (Step.DONE, NEW, NEW),
        (Step.GIVEN_UP, OLD, OLD),
        (Step.UPGRADED, "7000000000000000009", "7000000000000000009"),
    ],
)
def test_the_new_data_count_from_one_write_on(step: Step, initialize: str, known: str) -> None:
    """`initialize` follows; and a cluster that was made again since is another one."""
    plan = UpgradePlan(17, step=step, old=OLD, new=NEW)
    assert Cluster("prod", initialize=initialize, upgrade=plan).known_identifier == known


def test_the_former_version_is_kept_apart_until_its_data_count_again() -> None:
    slot = f"{SLOT_PREFIX}1"
    assert (
        KEPT.keeper == "a"
        and KEPT.is_upgrade_subscriber("a")
        and not KEPT.is_upgrade_subscriber("b")
        and KEPT.keeps_slot(slot)
    )
    back = KEPT.reversed(Step.FOLLOWING)
    assert (back.to, back.new_primary, back.leader, back.old, back.new) == (15, "a", "b", NEW, OLD)
    assert (
        back.is_rollback
        and back.is_upgrade_subscriber("a")
        and not back.is_upgrade_subscriber("b")
        and back.keeps_slot(slot)
        and not back.keeper
    )
    assert back.with_fault("it broke") == KEPT._replace(fault="it broke")
    led = back._replace(step=Step.DONE)
    assert (
        not led.keeper
        and not led.is_upgrade_subscriber("a")
        and not led.is_upgrade_subscriber("b")
        and not led.keeps_slot(slot)
    )


def test_a_plan_of_an_earlier_pgctl_has_no_way_back() -> None:
    plan = read_upgrade('{"to":17,"way":"live","step":"done","leader":"a","old":"1","new":"2","first":"b"}')
    assert (
        plan is not None
        and not plan.keeper
        and not plan.is_upgrade_subscriber("a")
        and not plan.keeps_slot(f"{SLOT_PREFIX}1")
    )


def test_fields_with_another_stored_key_are_read_and_written_under_that_key() -> None:
    stored = '{"to":17,"way":"live","step":"done","first":"b","back":"a","back_step":"following"}'
    plan = UpgradePlan(17, "live", Step.DONE, new_primary="b", rollback_member="a", rollback_step=Step.FOLLOWING)
    assert read_upgrade(stored) == plan
    assert write_upgrade(plan) == stored
