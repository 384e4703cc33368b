"""A new release keeps what clients know of the proxies. `released` has their files as the code of two commits wrote them."""

from contextlib import closing
from pathlib import Path

import pytest

from pgctl.cli.context import CommandContext, GlobalOptions
from pgctl.config.layout import Layout
from pgctl.model.settings import settings_document
from pgctl.setup.cli import proxy_host
from pgctl.setup.proxy import behaviours, programs
from pgctl.setup.proxy.programs import HAPROXY, KEEPALIVED, PGBOUNCER
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.setup.examples import SITE, THREE

PENDING = dict.fromkeys(("pooler_reset", "pooler_refusal", "read_port_lag_check", "read_port_affinity"), "pending")


def released(folder):
    return {program: (Path(__file__).parent / "released" / folder / program.file).read_text() for program in programs.ALL}


def written(config):
    site = SITE._replace(settings=settings_document.read(config)[0])
    return {program: programs.files(program, THREE, site, Layout())[-1].text for program in programs.ALL}


def test_the_files_of_the_last_release_stay_as_they_are():
    """If this fails, ask whether a client can notice the difference. Then it needs a row in `behaviours`."""
    before = released("format-7")
    assert written(behaviours.to_preserve({}, before)) == before


def test_a_release_without_the_reset_keeps_its_pooler_and_its_read_port():
    before = released("format-5")
    assert behaviours.to_preserve({}, before) == PENDING
    after = written(PENDING)
    assert (after[PGBOUNCER], after[KEEPALIVED]) == (before[PGBOUNCER], before[KEEPALIVED])
    assert "balance leastconn" in after[HAPROXY] and "uri /replica?wait=" in after[HAPROXY]


@pytest.mark.parametrize("name", PENDING)
@pytest.mark.parametrize("value", [None, "ture", "pending"])
def test_a_setting_that_is_lost_or_misspelt_is_no_consent(name, value):
    assert behaviours.to_preserve({name: value}, written({name: "off"})) == {name: "pending"}


def test_a_decision_stands_and_a_new_host_has_nothing_to_preserve():
    decided = {"pooler_reset": True, "pooler_refusal": False, "read_port_lag_check": "off", "read_port_affinity": "ON"}
    assert behaviours.to_preserve(decided, released("format-5")) == {}
    assert behaviours.to_preserve({}, dict.fromkeys(programs.ALL)) == {}


@pytest.fixture
def prod_and_context(tmp_path):
    with closing(FakeCluster(tmp_path)) as prod, closing(CommandContext()) as context:
        prod.create({"proxy": {"hosts": {"a": "192.0.2.1"}}})
        context.options = GlobalOptions(config_file=str(prod.config))
        yield prod, context


def test_a_host_overwrites_no_decision_that_was_made_since_its_reading(prod_and_context):
    prod, context = prod_and_context
    outdated = context.read_cluster(event_history=False)
    prod.put("config", {"ttl": 40, "pooler_reset": True})
    cluster = proxy_host.preserve_behaviours(context, outdated, released("format-5"))
    assert cluster.config == prod.get("config") == {**PENDING, "ttl": 40, "pooler_reset": True}
