"""What the commands say beside an agent that has never read the DCS, and about members that could resume without it."""

import pytest

from pgctl.model.server import agent_files


@pytest.mark.parametrize(
    ("name", "headline"),
    [
        ("a", "prod: degraded. Primary a accepts writes"),
        ("b", "prod: unknown. This host may be cut off. The DCS does not answer, and the agent here"),
    ],
)
def test_an_agent_that_knows_no_members_speaks_for_itself(prod, name, headline):
    prod.agent(name).answers["GET", "/cluster"] = (503, "the DCS has not been read yet")
    prod.use_agent_configuration(name)
    assert prod.run("--timeout", "1", "status").stdout.startswith(headline)


@pytest.mark.parametrize(("listed", "warns"), [("xy", True), ("ax", False)])
def test_remove_warns_if_no_listed_member_learns_of_it(prod, listed, warns):
    prod.create({"failsafe_mode": True})
    prod.put("failsafe", dict.fromkeys(listed, "http://127.0.0.1:9/patroni"))
    result = prod.run("remove", "prod", "--yes", "--confirm-leader", "a")
    assert (result.exit_code, agent_files.LEADER_RECORD.name in result.stderr) == (0, warns)
