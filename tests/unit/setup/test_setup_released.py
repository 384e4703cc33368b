"""Hosts that an earlier release has set up stay usable. `released/` holds files as it wrote them."""

from pathlib import Path

import pytest
import yaml

from pgctl.config import check, load
from pgctl.config.layout import Layout
from pgctl.setup.cli import first_host
from pgctl.setup.files import configuration
from pgctl.setup.files.configuration import Member
from pgctl.setup.planning import plan

RELEASES = pytest.mark.parametrize("files", [Path(__file__).with_name("released") / "format-3"], ids=lambda path: path.name)


@RELEASES
def test_a_members_file_serves_agent_setup_and_join(files):
    text = (files / "pgctl.yaml").read_text()
    assert check.problems(yaml.safe_load(text)) == ()
    wanted = Member("prod", "db1", "192.0.2.1", 5432, "/var/lib/postgresql/data", "/usr/lib/postgresql/15/bin")
    assert first_host.read_member(text) == wanted
    other = configuration.with_store_host(configuration.for_host(text, "db2", "192.0.2.2"), "192.0.2.2", Layout())
    assert configuration.scope_and_name(other) == ("prod", "db2")
    assert configuration.store_hosts(other) == ("192.0.2.1:2379", "192.0.2.2:2379")


@RELEASES
def test_a_witnesss_files_serve_the_command_line_and_reset_votes(files):
    text, etcd = (files / "witness.yaml").read_text(), (files / "etcd.conf").read_text()
    assert load.load_ctl(str(files / "witness.yaml"), environment={}).store.kind == "etcd3"
    assert configuration.has_own_etcd(text, Layout()) and configuration.own_store_host(etcd) == "192.0.2.1:2379"
    once, *_ = plan.reset_votes(text, etcd, "192.0.2.1:2379", Layout(), plan.START_ETCD)
    assert yaml.safe_load(once.text) == {**yaml.safe_load(etcd), "force-new-cluster": True}
