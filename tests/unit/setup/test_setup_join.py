"""`join` refuses a host of another cluster, and gives proxies to a host whose password is a credential of systemd."""

from unittest.mock import Mock

import pytest

from pgctl.config import privileges
from pgctl.dcs import factory
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.setup.cli import hosts, outcome, proxies, proxy_host
from pgctl.setup.cli.commands import join
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.membership import contact, next_host
from pgctl.setup.planning import plan
from pgctl.setup.rotation import passwords
from pgctl.setup.system import host
from tests.unit.setup.examples import HOST, THREE, text
from tests.unit.setup.first_host import FirstHost


@pytest.fixture(autouse=True)
def same_user(monkeypatch):
    monkeypatch.setattr(privileges, "act_for", Mock())


@pytest.mark.parametrize(
    ("has_other_ca", "etcd_answer", "refusal"),
    [
        (True, StoreUnreachable("bad certificate"), "has another CA"),
        (False, Mock(items={}), "has no cluster prod"),
        (False, Mock(items={"config": "{}"}), None),
        (False, StoreUnreachable("no leader"), None),
    ],
)
def test_only_the_files_of_the_same_cluster_are_continued(tmp_path, monkeypatch, has_other_ca, etcd_answer, refusal):
    first = FirstHost(tmp_path)
    open_store = Mock(return_value=Mock(snapshot=Mock(side_effect=[etcd_answer])))
    monkeypatch.setattr(contact, "has_other_ca", lambda *_: has_other_ca)
    monkeypatch.setattr(factory, "open_store", open_store)
    arguments = ("192.0.2.9", ("", ""), host.text_of(first.layout.configuration), first.layout, first.clock)
    if refusal is None:
        next_host.refuse_other_cluster(*arguments)
        assert open_store.call_args.args[0].options["hosts"] == ["192.0.2.9:2379"]
    else:
        with pytest.raises(ConfigError, match=refusal) as refused:
            next_host.refuse_other_cluster(*arguments)
        assert "pgctl leave" in refused.value.hint


def test_the_pooler_gets_a_password_whose_file_comes_with_the_agent(tmp_path, monkeypatch):
    credential = tmp_path / "superuser"
    config_text = yaml_edit.put(text(), (*passwords.SUPERUSER, "password"), None)
    config_text = yaml_edit.put(config_text, (*passwords.SUPERUSER, "password_file"), str(credential))
    section = configuration.section(config_text, "postgresql")
    assert proxy_host._read_pooler_login(section, THREE._replace(pooler=False)) == ("", "")
    logins = []
    monkeypatch.setattr(hosts, "run_steps", lambda _, steps: plan.START_AGENT in steps and credential.write_text("s3cret"))
    monkeypatch.setattr(proxies, "install", lambda *_: logins.append(proxy_host._read_pooler_login(section, THREE)))
    monkeypatch.setattr(hosts, "wait_until_up", Mock())
    monkeypatch.setattr(outcome, "check_proxies", Mock())
    join._start_server(Mock(**{"read_cluster.return_value": Cluster("prod")}), config_text, HOST, None)
    assert logins == [("postgres", "s3cret")]
