"""The site, tags and delay of `setup` and `join`: how they are checked, and what becomes of them in a host's file."""

import pytest

from pgctl.config import local
from pgctl.config.layout import Layout
from pgctl.primitives.errors import UsageError
from pgctl.setup.files import configuration, placement, yaml_edit

FIRST = configuration.agent_file(
    configuration.Member("prod", "db1", "192.0.2.1", 5432, "/var/lib/postgresql/data", "/usr/bin"), Layout(), lambda: "x"
)


@pytest.mark.parametrize("site", ["eu-west-1a", "1", "010", "no", "Zürich, room #2"])
def test_the_agent_reads_what_the_options_said(site, tmp_path):
    placed = placement.read(site, ["clonefrom", "rack=07", "replicatefrom=db2"], "90min")
    path = tmp_path / "pgctl.yaml"
    path.write_text(placement.write(FIRST, placed), encoding="utf-8")
    agent = local.read(str(path), {}).agent
    assert agent.site == site == placement.site_in(path.read_text(encoding="utf-8"))
    assert agent.tags.nofailover and agent.tags.nosync and agent.tags.noloadbalance and agent.tags.clonefrom
    assert (agent.tags.published["rack"], agent.tags.replicatefrom) == ("07", "db2")
    assert path.read_text(encoding="utf-8").startswith("# One host of the cluster prod.")


def test_the_variable_names_the_site_too(tmp_path):
    path = tmp_path / "pgctl.yaml"
    path.write_text(FIRST)
    assert local.read(str(path), {}).agent.site is None
    assert local.read(str(path), {"PATRONI_SITE": "dc1"}).agent.site == "dc1"


def test_without_these_options_the_file_stays_as_it_is():
    assert placement.write(FIRST, placement.read(None)) == FIRST == placement.remove(FIRST)


@pytest.mark.parametrize(("given", "written"), [("3600", "1h"), ("90s", "90s"), ("1.5h", "90min"), ("24d", "24d")])
def test_the_delay_is_written_with_its_unit(given, written):
    server = configuration.section(placement.write(FIRST, placement.read(None, (), given)), "postgresql")
    assert server["recovery_conf"] == {"recovery_min_apply_delay": written}


def test_a_tag_overrides_those_of_the_delay():
    assert placement.read(None, ["noloadbalance=off"], "1h").tags["noloadbalance"] is False


def test_a_joining_host_does_not_inherit_them():
    delayed = placement.write(FIRST, placement.read("east", ["preferred_leader=false"], "1h"))
    joined = configuration.for_host(delayed, "db2", "192.0.2.2")
    assert not {"site", "tags"} & yaml_edit.read(joined).keys() and "recovery_min_apply_delay" not in joined


@pytest.mark.parametrize(
    ("site", "tags", "delay", "problem"),
    [
        ("", (), None, "is not a name for a site"),
        ("east\n", (), None, "is not a name for a site"),
        (None, ("=1",), None, "is not a tag"),
        (None, ("rack=",), None, "is not a tag"),
        (None, ("site=east",), None, "the site is not a tag"),
        (None, ("nofailover=ture",), None, "must be true or false"),
        (None, ("sync_priority=high",), None, "must be a number"),
        (None, ("failover_priority",), None, "must be a number"),
        (None, ("replicatefrom",), None, "must name a member"),
        (None, ("failover_priority=2",), "1h", "contradict"),
        (None, ("nofailover", "preferred_leader"), None, "contradict"),
        (None, (), "soon", "is not a time"),
        (None, (), "0", "out of range"),
        (None, (), "25d", "out of range"),
    ],
)
def test_a_wrong_value_is_refused(site, tags, delay, problem):
    with pytest.raises(UsageError, match=problem):
        placement.read(site, tags, delay)


def test_a_misspelt_tag_is_pointed_out():
    warnings = placement.misspelt_tags(placement.read(None, ["no_failover", "rack=1", "nosync"]))
    assert list(warnings) == ['the tag "no_failover" has no effect (did you mean "nofailover"?)']


@pytest.mark.parametrize(
    ("site", "others", "warning"),
    [(None, [], ""), ("west", ["east"], ""), (None, ["east"], "has no site"), ("East", ["east"], "count as two sites")],
)
def test_a_site_that_does_not_fit_the_others_is_pointed_out(site, others, warning):
    warnings = list(placement.site_warnings(site, others))
    assert len(warnings) == bool(warning) and warning in "".join(warnings)
