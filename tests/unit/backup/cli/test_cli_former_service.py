"""What `setup --from-backup` gives a new cluster besides the data, and what it says of the rest."""

import getpass
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.backup import service
from pgctl.backup.cli.former_service import FormerService, SavedCa, read_saved_ca
from pgctl.cli.changes.outbox import Outbox
from pgctl.config.layout import Layout
from pgctl.dcs.store import Applied
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.setup.certificates import ca, x509
from pgctl.setup.cli import hosts, proxies
from pgctl.setup.cli.proxies import ProxyOptions
from pgctl.setup.files import configuration, defaults
from pgctl.setup.system import host

SETTINGS = {
    "notify": {"url": "https://hook/a"},
    "proxy": {"hosts": {"old": "192.0.2.9"}, "virtual_address": "192.0.2.50", "pooler": True},
    "postgresql": {"parameters": {"max_connections": 300}, "pg_hba": list(defaults.rules()), "poolers": ["192.0.2.9:6432"]},
}
ACCOUNTS = {
    "postgresql.authentication.superuser": {"username": "postgres", "password": "former"},
    "postgresql.authentication.replication": {"username": "replicator", "password": "former"},
}
EARLIER = service.Service(SETTINGS, ACCOUNTS, "CRT", "KEY")
"""Earlier releases stored the CA's key and the agents' passwords too."""


@pytest.fixture
def restore(tmp_path, monkeypatch):
    """Calls the methods as `setup` does. Returns the agent's file, the CA's key, the cluster's settings, and the report."""
    layout = Layout(str(tmp_path), owner=getpass.getuser())
    monkeypatch.setattr(hosts, "LAYOUT", layout)
    monkeypatch.setattr(proxies, "check", lambda wanted: None)
    (tmp_path / "former-patroni.dynamic.json").write_text(json.dumps(SETTINGS | {"ttl": 25}))

    def run(*, stored=EARLIER, copy=False, wanted=None, saved_ca=None):
        context = Mock(**{"clock.now.return_value": 0, "deadline.return_value": 1})
        context.outbox = Outbox(lambda: 60.0)
        context.seconds_until_timeout.return_value = 60.0
        write = context.store().change_config
        write.return_value = Mock(spec=Applied)
        sealed = service.seal(stored, "p") if stored else ""
        former = FormerService(context, sealed, "p", {}, copy=copy)
        former.choose_ca(saved_ca)
        former.proxies(wanted or ProxyOptions())
        member = configuration.Member("prod", "db1", "192.0.2.1", 5432, "/d", "/b")
        text = former.configure(configuration.agent_file(member, layout, lambda: "fresh"))
        host.Worker(layout).run(former.steps(ca.create(layout), shown=False))
        report = "\n".join(former.finish(tmp_path, text))
        return text, Path(layout.ca_key).read_text(), write.call_args.args[1], report

    return run


def test_the_service_comes_back_on_this_host(restore):
    text, key, settings, report = restore()
    assert text.count("password: former") == 2 and "max_connections: 300" in text and key == "KEY"
    assert settings["proxy"] == SETTINGS["proxy"] | {"hosts": {"db1": "192.0.2.1"}} and "ttl" not in settings
    assert settings["postgresql"]["poolers"] == ["192.0.2.1:6432"] and settings["notify"] == SETTINGS["notify"]
    assert report.startswith("Restored: the data, the last settings, the alerts, the CA, all passwords.")


@pytest.mark.parametrize("in_repository", ["CRT", "that of a rebuild which was given up", None])
def test_the_ca_that_the_operator_has_saved_comes_back(restore, in_repository):
    stored = in_repository and service.Service(SETTINGS, ca_certificate=in_repository)
    _, key, _, report = restore(stored=stored, saved_ca=SavedCa("CRT", "SAVED"))
    assert key == "SAVED" and "the CA, the applications' passwords." in report


def test_the_repository_alone_gives_a_new_ca_and_new_passwords(restore):
    _, key, _, report = restore(stored=service.Service(SETTINGS, ca_certificate="CRT"))
    assert "PRIVATE KEY" in key and "- the CA" in report and "- the agents' passwords" in report


def test_a_saved_key_must_belong_to_its_certificate(tmp_path):
    key, certificate = x509.new_ca(0, 1)
    (tmp_path / "ca.crt").write_text(certificate)
    (tmp_path / "ca.key").write_text(key)
    assert read_saved_ca(str(tmp_path)) == (certificate, key)
    (tmp_path / "ca.key").write_text(x509.new_ca(0, 1)[0])
    with pytest.raises(UsageError, match="do not belong together"):
        read_saved_ca(str(tmp_path))


def test_a_copy_takes_neither_address_nor_ca_nor_alerts(restore):
    text, key, settings, report = restore(copy=True)
    assert "password: former" not in text and "PRIVATE KEY" in key and settings.keys() == {"postgresql", "staging_copy"}
    assert settings["staging_copy"] is True and "staging_copy" not in restore()[2]
    assert "poolers" not in settings["postgresql"] and settings["postgresql"]["parameters"]["max_connections"] == 300
    assert "- the settings notify, proxy\n  - the CA" in report and "- the agents' passwords" in report


def test_options_come_before_the_former_proxies(restore):
    assert restore(wanted=ProxyOptions(virtual_address="192.0.2.60"))[2]["proxy"]["virtual_address"] == "192.0.2.60"
    assert "proxy" not in restore(wanted=ProxyOptions(proxy=False))[2]


def test_the_repository_of_an_earlier_release_gives_the_settings_of_its_backup(restore):
    _, key, settings, report = restore(stored=False)
    assert "PRIVATE KEY" in key and settings["ttl"] == 25 and settings["proxy"]["virtual_address"] == "192.0.2.50"
    assert "the settings of that backup" in report and "- the CA" in report


def test_proxies_that_cannot_run_stop_the_command_only_before_it_has_changed_anything(restore, monkeypatch):
    monkeypatch.setattr(proxies, "check", Mock(side_effect=ConfigError("this host lacks haproxy")))
    sealed = service.seal(service.Service(SETTINGS, ACCOUNTS, "CRT", "KEY"), "p")
    assert FormerService(Mock(), sealed, "p", {}, copy=False).proxies(ProxyOptions()) == ProxyOptions(
        True, "192.0.2.50", True
    )
    *_, settings, report = restore(stored=False)
    assert "proxy" not in settings and "- the settings proxy" in report
