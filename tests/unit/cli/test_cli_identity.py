"""The keys of a retired cluster remain, and its hosts serve another one."""

import pytest

from tests.unit.cli.fake_cluster import BUDGET

COMMANDS = (
    "restart --force",
    "restart b --force --scheduled 2099-01-01T00:00Z",
    "reinit b --force",
    "reload --force",
    "switchover --force --no-wait",
    "failover --candidate b --force --no-wait",
    "pause",
    "stop --force",
    "edit-config --force -s ttl=40",
)


def answer_as(prod, **fields):
    for agent in prod.agents.values():
        agent.answers["GET", "/patroni"][1].update(fields)


def retire(prod):
    prod.put("config", {"failsafe_mode": True})
    prod.put("failsafe", {name: agent.url for name, agent in prod.agents.items()})
    for key in ("leader", "members/a", "members/b", "members/c"):
        prod.store.delete(key, budget=BUDGET)


@pytest.mark.parametrize("keys_have_expired", [False, True])
@pytest.mark.parametrize("command", COMMANDS)
def test_no_request_reaches_the_other_cluster(prod, command, keys_have_expired):
    answer_as(prod, patroni={"scope": "shop"})
    if keys_have_expired:
        retire(prod)
    assert prod.run(*command.split()).exit_code in (0, 1)
    assert [agent.changes() for agent in prod.agents.values()] == [[], [], []]


def test_a_cluster_of_the_same_name_is_known_by_its_system_identifier(prod):
    answer_as(prod, database_system_identifier="7400000000000000002")
    retire(prod)
    result = prod.run("restart", "--force")
    assert result.exit_code == 1 and 'another cluster called "prod"' in result.output
    assert [agent.changes() for agent in prod.agents.values()] == [[], [], []]


def test_status_does_not_take_the_other_clusters_primary_for_its_own(prod):
    answer_as(prod, patroni={"scope": "shop"})
    retire(prod)
    shown = prod.run("status").stdout
    assert shown.startswith("prod: down") and 'belongs to the cluster "shop"' in shown and "`pgctl remove prod`" in shown
