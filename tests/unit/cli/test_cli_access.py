"""Access files: the real command line, and real REST servers with TLS over one DCS."""

import json
import re
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from pgctl.agent.api.dcs_reader import DcsReader
from pgctl.agent.api.server import RestServer
from pgctl.cli.program import cli
from pgctl.config import load
from pgctl.config.sections import Credentials
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import operations, schema
from pgctl.rest.calls import ApiCall
from pgctl.rest.client import MemberClient
from tests.contract.certificates import Authority
from tests.unit.agent import snapshots
from tests.unit.agent.all_handlers import HANDLERS
from tests.unit.agent.fakes import rest_services
from tests.unit.agent.site import LOCAL
from tests.unit.cli.patience import PatientClient, PatientContext

pytestmark = pytest.mark.needs("openssl")

ALL_ROUTES = {(each.operation.method, each.operation.path) for each in HANDLERS}


class Site:
    def __init__(self, prod, stack):
        self.prod = prod
        self.ca = Authority(prod.directory / "ca")
        cert, key = self.ca.issue("host", "/CN=host")
        accounts = {"administrator": Credentials("pgctl", "SECRET"), "reader": Credentials("reader", "SECRET")}
        self.services, self.urls = {}, {}
        for name in "abc":
            services = self.services[name] = rest_services(replace(snapshots.host(), name=name))
            services.store = ClusterStore(prod.open("prod"), "prod")
            server = RestServer(replace(LOCAL, certfile=cert, keyfile=key, **accounts), services, handlers=HANDLERS)
            server.start()
            stack.callback(services.wakeup.close)
            stack.callback(server.stop)
            self.urls[name] = f"https://127.0.0.1:{server.ports[0]}"
            prod.member(name, "primary" if name == "a" else "replica", api_url=f"{self.urls[name]}/patroni")
        self.log_in("pgctl")

    def log_in(self, account, cacert=None):
        self.prod.configure(f"ctl: {{cacert: {cacert or self.ca.cacert}, auth: '{account}:SECRET'}}\n")

    def issue(self, name, *options, **changes):
        made = self.prod.run("access", "new", name, *options)
        assert made.exit_code == 0 and "warning" not in made.stderr, made.stderr
        document = yaml.safe_load(made.stdout)
        file = self.prod.directory / f"{document['access']['token'][-8:]}.yaml"
        document["access"] |= changes
        file.write_text(yaml.safe_dump(document) if changes else made.stdout)
        return file

    def ask(self, file, method, path, name="a"):
        with closing(MemberClient(load.load_ctl(str(file)).ctl)) as client:
            return client.call(ApiCall(name, self.urls[name], method, path), budget=30)


@pytest.fixture
def site(prod, monkeypatch):
    monkeypatch.setattr("pgctl.setup.cli.commands.access.MemberClient", PatientClient)  # which tries a new file
    with ExitStack() as stack:
        yield Site(prod, stack)


def run(file, *words):
    return CliRunner().invoke(cli, ["-c", str(file), *words], obj=PatientContext(slow=(), agents={}))


def test_a_file_shows_what_a_member_sees(site) -> None:
    file = site.issue("alice")
    for words in ("list",), ("history",), ("show-config",), ("list", "--all"), ("list", "other"):
        here, there = run(file, *words), site.prod.run(*words)
        assert (here.exit_code, here.output) == (there.exit_code, there.output)


def test_neither_the_file_nor_what_it_reads_has_a_secret(site) -> None:
    ca = Path(site.ca.cacert)
    ca.write_text(ca.read_text() + ca.with_suffix(".key").read_text())
    site.prod.put("config", {"notify": {"url": "https://hooks.example/SECRET"}, "postgresql": {"x": {"password": "SECRET"}}})
    site.prod.put("backup", {"configuration": "SECRET", "second": {"repository": "/b", "proposed": "SECRET"}})
    site.prod.put("join_tokens", {"tokens": [{"secret": "SECRET"}]})
    site.prod.put("of_a_later_release", "SECRET")
    file = site.issue("alice", "--operate")
    relayed = site.ask(file, "GET", "/dcs")
    assert "SECRET" not in file.read_text() + relayed.text and "PRIVATE" not in file.read_text()
    assert relayed.json()["keys"].keys() == site.prod.stored() - {"access", "join_tokens", "of_a_later_release"}
    assert load.load_ctl(str(file)).ctl.token not in json.dumps(site.prod.get("access"))
    assert "notify" not in run(file, "list").stderr
    assert site.ask(site.prod.config, "GET", "/dcs").status == 403


def test_no_document_shows_a_file_the_secrets_among_the_settings(site) -> None:
    lines = ["host all all all ldap ldapbindpasswd=SECRET", "host all all all ldapbindpasswd=SECRET"]
    site.prod.put("config", config := {"postgresql": {"parameters": {"app.password": "SECRET"}, "pg_hba": lines}})
    site.prod.put("events", {"seen": {"config": "hash of SECRET"}})
    reasons = {"app.password": {"old_value": "SECRET", "new_value": "SECRET2"}}
    site.prod.put("members/b", site.prod.get("members/b") | {"pending_restart": True, "pending_restart_reason": reasons})
    state = site.services["a"].published_state
    published = snapshots.snapshot(snapshots.primary(), site.services["a"].store.read(budget=30))
    state.read = lambda: published
    file = site.issue("bob")
    for path in "/config", "/config/", "/dcs", "/cluster", "/overview":
        text = site.ask(file, "GET", path).text
        assert "(hidden)" in text and "SECRET" not in text, path
    assert site.ask(site.prod.config, "GET", "/config").json() == config

    edited = run(file, "show-config").stdout + "ttl: 40\n"
    for option in "--apply", "--replace":
        assert site.prod.run("edit-config", "--force", option, "-", input=edited).exit_code == 0
        refused = site.prod.run("edit-config", "--force", option, "-", input=edited.replace("host all", "host app"))
        assert refused.exit_code == 1 and "postgresql.pg_hba has a placeholder" in refused.stderr
        assert site.prod.get("config") == config | {"ttl": 40}


def test_a_reader_may_request_nothing_and_an_operator_only_the_everyday(site) -> None:
    reader, operator = site.issue("bob"), site.issue("alice", "--operate")
    everyday = {
        "/switchover",
        "/failover",
        "/restart",
        "/reload",
        "/pause",
        "/drain",
        "/reinitialize",
        "/reinitialize-check",
        "/transactions",
    }
    for method, path in ALL_ROUTES - {("POST", "/join")}:  # it has its own token
        assert site.ask(reader, method, path).status == 403, path
        assert site.ask(operator, "GET", f"/permission{path}").status == (200 if path in everyday else 403), path
        assert path in everyday or site.ask(operator, method, path).status == 403, path
    assert site.services["a"].command_queue.empty


def test_the_help_of_operate_names_the_command_of_each_operation_that_it_allows(prod) -> None:
    commands = {
        operations.SWITCHOVER: "switchover",
        operations.FAILOVER: "failover",
        operations.RESTART: "restart",
        operations.CANCEL_RESTART: "flush",
        operations.CANCEL_REINITIALIZE: "flush",
        operations.CANCEL_SWITCHOVER: "flush",
        operations.RELOAD: "reload",
        operations.PAUSE: "pause",
        operations.RESUME: "resume",
        operations.BEGIN_DRAIN: "drain",
        operations.END_SESSIONS: "drain",
        operations.COMPLETE_DRAIN: "drain",
        operations.END_DRAIN: "undrain",
        operations.REINITIALIZE: "reinit",
        operations.PLAN_CLONE: "reinit",
        operations.LIST_TRANSACTIONS: "restart",
    }
    assert commands.keys() == {each.operation for each in HANDLERS if each.operation.path in schema.FOR_ACCESS_FILES}
    text = prod.run("access", "--help").stdout.rpartition("--operate")[2].partition("--expires")[0]
    assert set(commands.values()) <= set(re.findall(r"\w+", text))


def test_a_new_file_is_not_taken_for_a_protection_where_anybody_may_read(prod) -> None:
    prod.agent("b").answers["GET", "/config"] = (200, {"ttl": 30})
    assert "their secrets from b: set restapi.reader" in prod.run("access", "new", "alice").stderr


def test_an_operator_cannot_write_the_dcs_or_issue_anything(site) -> None:
    file = site.issue("alice", "--operate")
    before = site.prod.store.snapshot(budget=30).items
    for line in (
        "access new x",
        "access revoke alice",
        "access",
        "token new",
        "edit-config --force -s ttl=40",
        "may-reboot a",
    ):
        refused = run(file, *line.split())
        assert refused.exit_code == 1 and "does not work with an access file" in refused.stderr and not refused.stdout
    assert site.prod.store.snapshot(budget=30).items == before


@pytest.mark.parametrize("ending", ["revoked", "expired", "damaged"])
def test_every_agent_refuses_an_ended_file_at_once(site, ending) -> None:
    file = site.issue("alice", "--operate")
    if ending == "revoked":
        assert site.prod.run("access", "revoke", "alice").exit_code == 0
    else:
        (grant,) = site.prod.get("access")["files"]
        site.prod.put("access", {"files": [grant | {"expires": 86400}]} if ending == "expired" else "{")
    for name in site.urls:
        assert [site.ask(file, *request, name).status for request in (("GET", "/cluster"), ("POST", "/reload"))] == [
            401,
            401,
        ]
    refused = run(file, "list")
    assert refused.exit_code == 1 and ("expired on 1970-01-02" if ending == "expired" else "revoked") in refused.stderr


def test_an_id_revokes_one_file_of_a_name(site) -> None:
    old, new = site.issue("ci"), site.issue("ci")
    assert site.prod.run("access", "revoke", "ci", "cj").exit_code == 1
    assert site.prod.run("access", "revoke", site.prod.rows("access")[0]["id"]).exit_code == 0
    assert [run(file, "history").exit_code for file in (old, new)] == [1, 0]


def test_agents_that_hang_lack_the_dcs_or_are_older_are_passed_over(site) -> None:
    def partitioned(budget):
        raise StoreUnreachable("could not reach etcd")

    older = site.prod.agent("older")
    older.answers["GET", "/dcs"] = (200, {"state": "running"})
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        agents = [f"https://127.0.0.1:{hanging.getsockname()[1]}", older.url, site.urls["a"], site.urls["b"]]
        file = site.issue("alice", "--operate", agents=agents)
        site.services["a"].store.snapshot = partitioned
        assert site.ask(file, "POST", "/reload").status == 503 and site.services["a"].command_queue.empty
        assert len(json.loads(run(file, "list", "-f", "json").stdout)) == 3


def test_requests_that_wait_together_share_a_reading(site) -> None:
    reader, clock = DcsReader(site.services["a"]), site.services["a"].clock
    arrived = clock.now()
    first = reader.read_after(arrived)
    assert reader.read_after(arrived) is first and reader.read_after(clock.now()) is not first


def test_a_dry_run_refuses_what_the_account_may_not_do(site) -> None:
    file = site.issue("bob")
    site.log_in("reader")
    for words in ("restart",), ("reinit", "b"), ("switchover", "b"), ("failover", "b"):
        for config, why in (file, "of bob may only read"), (site.prod.config, "this account may read"):
            refused = run(config, *words, "--dry-run")
            assert refused.exit_code == 1 and why in refused.stderr


def test_an_unknown_ca_is_named(site, tmp_path) -> None:
    other = Authority(tmp_path / "other").cacert
    refused = run(site.issue("alice", ca=Path(other).read_text()), "list")
    assert refused.exit_code == 1 and "CA does not vouch" in refused.stderr
    site.log_in("pgctl", other)
    assert "cannot verify the certificate of a" in site.prod.run("status").stdout
    assert "certificate of a cannot be verified" in site.prod.run("pause").stderr


@pytest.mark.parametrize("damage", [{"token": "pgctl_12"}, {"agents": []}, {"agents": ["db1"]}, {"ca": "x"}, {"ca": "é"}])
def test_a_damaged_file_is_named(site, damage) -> None:
    refused = run(site.issue("alice", **damage), "list")
    assert refused.exit_code == 1 and f"access.{next(iter(damage))}" in refused.stderr


@pytest.mark.parametrize(
    "line",
    [
        "new",
        "new a b",
        "new a/b",
        "new a --expires 0",
        "new a --expires nan",
        "new a --expires 9999d",
        "revoke",
        "--operate",
    ],
)
def test_wrong_arguments_issue_nothing(prod, line) -> None:
    assert prod.run("access", *line.split()).exit_code == 2 and "access" not in prod.stored()


def test_only_a_file_that_was_written_is_valid_and_it_is_private(prod, tmp_path) -> None:
    def issue(path):
        with open(path, "w", encoding="utf-8") as file:
            command = [sys.executable, "-m", "pgctl.cli.main", "-c", prod.config, "access", "new", "alice"]
            return subprocess.run(command, stdout=file, stderr=subprocess.PIPE, text=True, check=False)

    assert issue("/dev/full").returncode == 1 and "access" not in prod.stored()
    warnings = issue(tmp_path / "alice").stderr
    assert (tmp_path / "alice").stat().st_mode & 0o777 == 0o600
    assert "does not work with a now" in warnings and "no TLS" in warnings


def test_a_host_without_any_configuration_is_told_so(monkeypatch, tmp_path) -> None:
    monkeypatch.setattr(load, "CTL_DEFAULTS", (str(tmp_path / "none"),))
    for words in ("list",), ("list", "prod"), ("restart", "--pending"), ("history",), ("switchover",):
        assert "there is no configuration on this host" in CliRunner().invoke(cli, words).stderr


def test_a_file_still_works_when_its_first_host_serves_another_cluster(site) -> None:
    file = site.issue("alice")
    site.services["a"].store._store = site.prod.open("shop")
    assert site.ask(file, "GET", "/dcs").status == 401
    assert run(file, "list").output == site.prod.run("list").output


def test_a_lifetime_that_is_no_whole_number_of_days_is_spelled_out(site) -> None:
    for given, understood in (("30", "30 seconds"), ("1y6m", "365 days and 6 minutes")):
        assert f"--expires means {understood}." in site.prod.run("access", "new", "bob", "--expires", given).stderr
    assert "--expires" not in site.prod.run("access", "new", "bob", "--expires", "6months").stderr


def test_a_file_that_is_revoked_while_another_is_issued_stays_revoked(site, monkeypatch) -> None:
    revoked = site.issue("alice")
    write_grants = ClusterStore.write_grants

    def revoke_and_write(*arguments, **keywords):
        monkeypatch.setattr(ClusterStore, "write_grants", write_grants)
        other = site.services["a"].store
        other.write_grants((), expect=other.read_grants(budget=30)[1], budget=30)
        return write_grants(*arguments, **keywords)

    monkeypatch.setattr(ClusterStore, "write_grants", revoke_and_write)
    issued = site.issue("bob")
    assert [site.ask(file, "GET", "/dcs").status for file in (revoked, issued)] == [401, 200]
