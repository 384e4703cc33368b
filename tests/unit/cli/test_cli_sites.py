"""`list` shows the sites, and `switchover --site` finds its candidate."""

import json

import pytest

from tests.unit.cli.agent_replies import switch_over

LATER = "2099-01-01T03:00+00:00"


@pytest.fixture
def spread(prod):
    prod.member("a", "primary", site="east")
    prod.member("b", site="east")
    prod.member("c", site="west")
    return prod


def test_list_has_a_column_only_if_a_member_has_a_site(prod):
    assert "Site" not in prod.run("list", "--extended").stdout + prod.run("list", "-f", "json").stdout
    prod.member("c", site="west")
    assert "| Site | Member |" in prod.run("list").stdout
    assert [member.get("Site") for member in json.loads(prod.run("list", "-f", "json").stdout)] == [None, None, "west"]


def test_a_switchover_goes_to_a_standby_of_the_site(spread):
    spread.agent("a").answers["POST", "/switchover"] = switch_over(spread, "c")
    result = spread.run("switchover", "--site", "west", "--force")
    assert result.exit_code == 0, result.stderr
    assert spread.agent("a").changes() == [("POST", "/switchover", {"leader": "a", "candidate": "c"})]


def test_a_scheduled_switchover_keeps_its_site(spread):
    spread.agent("a").answers["POST", "/switchover"] = (202, "Switchover scheduled")
    result = spread.run("switchover", "--site", "west", "--scheduled", LATER, "--force")
    assert result.exit_code == 0 and "At present that would be c." in result.stdout + result.stderr
    ((_, _, body),) = spread.agent("a").changes()
    assert body["site"] == "west" and "candidate" not in body


@pytest.mark.parametrize("when", [(), ("--scheduled", LATER)])
def test_an_unknown_site_is_refused_with_the_known_ones(spread, when):
    result = spread.run("switchover", "--site", "West", "--force", *when)
    assert result.exit_code == 1 and "east, west" in result.stderr and not spread.agent("a").changes()


def test_the_site_of_the_leader_needs_no_switchover(spread):
    spread.member("b", site="west")
    result = spread.run("switchover", "--site", "east", "--force")
    assert result.exit_code == 0 and "is in site east already" in result.stdout and not spread.agent("a").changes()


def test_a_leader_that_may_not_know_sites_gets_no_scheduled_request(spread):
    spread.member("a", "primary")
    result = spread.run("switchover", "--site", "west", "--scheduled", LATER, "--force")
    assert result.exit_code == 1 and "has no site" in result.stderr and not spread.agent("a").changes()


@pytest.mark.parametrize("words", [("--site", "west", "--candidate", "c"), ("c", "--site", "west"), ("--site", "")])
def test_a_site_needs_a_name_and_no_candidate(spread, words):
    result = spread.run("switchover", "--force", *words)
    assert result.exit_code == 2 and "--site" in result.stderr


STRICT = {"synchronous_mode": True, "synchronous_mode_strict": True}


@pytest.mark.parametrize(
    ("stored", "assignment", "error"),
    [
        (STRICT, "synchronous_cross_site=local_only", "so its commits would wait"),
        ({"synchronous_mode": True, "synchronous_cross_site": "local_only"}, "synchronous_mode_strict=on", "would wait"),
        (STRICT, "synchronous_cross_site=local", "must be any, local_only,"),
        (STRICT, "synchronous_cross_site=remote_only", ""),
        ({"synchronous_mode": True}, "synchronous_cross_site=local_only", ""),
        (STRICT | {"synchronous_cross_site": "local_only"}, "loop_wait=5", ""),
    ],
)
def test_edit_config_refuses_a_mode_that_would_block_writes(spread, stored, assignment, error):
    spread.member("b", site="north")
    spread.put("config", stored)
    result = spread.run("edit-config", "-s", assignment, "--yes")
    assert result.exit_code == (1 if error else 0) and error in " ".join(result.stderr.split())


def test_a_switchover_is_refused_if_the_new_primary_would_have_no_standby_in_strict_mode(spread):
    spread.put("config", STRICT | {"synchronous_cross_site": "local_only"})
    spread.put("sync", {"leader": "a", "sync_standby": "c"})
    result = spread.run("switchover", "--candidate", "c", "--force")
    assert result.exit_code == 1 and "its commits would wait" in " ".join(result.stderr.split())
    assert not spread.agent("a").changes()
