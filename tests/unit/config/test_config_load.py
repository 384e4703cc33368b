"""Files and environment → typed sections."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from pgctl.config import load, local
from pgctl.config.sections import Configuration, Credentials
from pgctl.model.members.member import Tags
from pgctl.model.settings import settings_document, settings_table
from pgctl.primitives.errors import ConfigError

BASE: dict[str, Any] = {
    "scope": "prod",
    "name": "a",
    "namespace": "/db/",
    "restapi": {"listen": "10.0.0.1:8008", "connect_address": "10.0.0.1:8008"},
    "etcd3": {"hosts": "h:2379"},
    "postgresql": {
        "listen": "10.0.0.1:5432",
        "connect_address": "10.0.0.1:5432",
        "data_dir": "/data",
        "authentication": {
            "replication": {"username": "r", "password": "p", "sslmode": "require"},
            "superuser": {"username": "s"},
        },
    },
}


def written(path: Path, document: Any) -> str:
    path.write_text(document if isinstance(document, str) else yaml.safe_dump(document))
    path.chmod(0o600)
    return str(path)


def loaded(tmp_path: Path, change: dict[str, Any], environment: dict[str, str] | None = None) -> Configuration:
    return local.read(written(tmp_path / "pgctl.yml", {**BASE, **change}), environment or {})


def test_a_whole_file(tmp_path: Path) -> None:
    found = loaded(tmp_path, {"tags": {"nofailover": True, "zone": "b"}, "pgctl": {"run_dir": "/run/x"}})
    assert (found.agent.name, found.agent.scope) == ("a", "prod")
    assert found.agent.tags == Tags(nofailover=True, failover_priority=0, published={"nofailover": True, "zone": "b"})
    assert (found.store.kind, found.store.options, found.store.namespace) == ("etcd3", {"hosts": "h:2379"}, "/db/")
    assert (found.rest.listen_host, found.rest.listen_port, found.rest.url) == (
        "10.0.0.1",
        8008,
        "http://10.0.0.1:8008/patroni",
    )
    assert (found.postgres.listen_hosts, found.postgres.port, found.postgres.config_dir) == (("10.0.0.1",), 5432, "/data")
    assert found.postgres.replication == Credentials("r", "p", {"sslmode": "require"})
    assert found.postgres.local == BASE["postgresql"]
    assert found.bootstrap is None and found.warnings == ()


def test_the_agent_starts_with_a_value_that_has_no_effect_and_names_it(tmp_path: Path) -> None:
    roles = {"replication": {"username": "r", "odd": "x"}}
    section = {**BASE["postgresql"], "authentication": roles, "parameters": {"max_connections": 150}, "pg_hba": 1}
    found = loaded(tmp_path, {"postgresql": section})
    assert found.postgres.replication == Credentials("r")
    assert {warning.split()[0].removeprefix("postgresql.") for warning in found.warnings} == {
        "authentication.replication.odd", "parameters.max_connections", "pg_hba"
    }  # fmt: skip


def test_a_value_for_which_a_variable_has_another_is_named_without_either(tmp_path: Path) -> None:
    same = {"PATRONI_NAME": "a", "PGCTL_ETCD3_HOSTS": "h:2379", "PGCTL_SITE": "east"}
    (warning,) = loaded(tmp_path, {}, {**same, "PATRONI_REPLICATION_PASSWORD": "hush"}).warnings
    assert warning.startswith("postgresql.authentication.replication.password has no effect") and "hush" not in warning


def test_the_environment_wins_over_the_file_and_pgctl_over_patroni(tmp_path: Path) -> None:
    environment = {"PATRONI_NAME": "b", "PATRONI_SCOPE": "other", "PGCTL_SCOPE": "mine", "PATRONI_RESTAPI_LISTEN": "*:1"}
    found = loaded(tmp_path, {}, environment)
    assert (found.agent.name, found.agent.scope) == ("b", "mine")
    assert (found.rest.listen_host, found.rest.listen_port, found.rest.connect_address) == ("", 1, "10.0.0.1:8008")


@pytest.mark.parametrize(
    ("written_options", "variables", "found_options"),
    [
        ({"host": "a:1", "cacert": "/ca"}, {"PATRONI_ETCD3_URL": "http://b:2"}, {"url": "http://b:2", "cacert": "/ca"}),
        ({"hosts": ["a:1"]}, {"PGCTL_ETCD3_HOST": "b:2"}, {"host": "b:2"}),
        ({"srv": "example.org", "port": 1}, {"PATRONI_ETCD3_HOST": "b"}, {"host": "b", "port": 1}),
        ({"host": "a", "port": 1}, {"PATRONI_ETCD3_PORT": "2"}, {"host": "a", "port": "2"}),
    ],
)
def test_a_variable_that_says_where_the_dcs_is_wins_over_every_address_in_the_file(
    tmp_path: Path, written_options: dict[str, Any], variables: dict[str, str], found_options: dict[str, Any]
) -> None:
    assert loaded(tmp_path, {"etcd3": written_options}, variables).store.options == found_options


SMALL = (
    "scope: s\nname: m\nsqlite: {path: /x}\n"
    "postgresql: {listen: '127.0.0.1:5432', data_dir: /data, connect_address: '127.0.0.1:5432'}\n"
)


@pytest.mark.parametrize("section", ["restapi", "ctl"])
def test_the_older_form_of_an_account_counts(tmp_path: Path, section: str) -> None:
    text = f"{SMALL}restapi:\n  listen: 127.0.0.1:8008\n"
    path = written(tmp_path / "x.yml", text + ("ctl:\n" if section == "ctl" else "") + "  auth: 'admin:se:cret'\n")
    found = local.read(path, {})
    assert (found.ctl.username, found.ctl.password) == ("admin", "se:cret")
    if section == "restapi":
        assert found.rest.administrator == Credentials("admin", "se:cret")
    written(tmp_path / "x.yml", text + "  auth: admin\n")
    with pytest.raises(ConfigError, match=r"restapi.authentication.password: is missing"):
        local.read(path, {})


def test_of_a_section_that_occurs_twice_the_last_one_wins_with_a_warning(tmp_path: Path) -> None:
    twice = "  parameters: {synchronous_commit: 'off'}\n  parameters: {work_mem: 8MB}\n"
    path = written(tmp_path / "x.yml", f"postgresql:\n{twice}tags: {{nofailover: true}}\ntags: {{}}\n")
    document, _, problems = load.document(path, {})
    assert document == {"postgresql": {"parameters": {"work_mem": "8MB"}}, "tags": {}}
    assert sorted((problem.key_path, problem.message, problem.error) for problem in problems) == [
        ("postgresql.parameters", f"occurs twice in {path}, in lines 2 and 3: the last one wins", False),
        ("tags", f"occurs twice in {path}, in lines 4 and 5: the last one wins", False),
    ]


@pytest.mark.parametrize(
    ("first", "last", "administrator"),
    [
        ("authentication: {username: admin, password: p}", "", "admin"),
        ("auth: 'admin:p'", "", "admin"),
        ("authentication: {username: admin, password: p}", "auth: 'other:q'", "other"),
        ("auth: 'admin:p'", "authentication: {username: other, password: q}", "other"),
    ],
)
def test_a_repeated_section_does_not_open_the_api(tmp_path: Path, first: str, last: str, administrator: str) -> None:
    reader = "reader: {username: prometheus, password: r}"
    sections = f"restapi: {{certfile: /gone, {reader}, {first}}}\nrestapi: {{}}\n"
    found = local.read(written(tmp_path / "x.yml", f"{SMALL}{sections}restapi: {{listen: '127.0.0.1:8008', {last}}}\n"), {})
    assert (found.rest.administrator.username, found.rest.reader.username) == (administrator, "prometheus")
    assert not found.rest.certfile and "except for accounts" in found.warnings[0]


def test_a_file_that_anybody_may_write_is_refused_and_one_with_passwords_is_its_owners(tmp_path: Path) -> None:
    path = tmp_path / "x.yml"
    text = f"{SMALL}restapi: {{listen: '127.0.0.1:8008'}}\n"
    written(path, text)
    path.chmod(0o644)
    assert local.read(str(path), {}).warnings == ()
    written(path, text + "etcd3: {password: p}\n")
    path.chmod(0o644)
    assert any("may be read by every user" in warning for warning in local.read(str(path), {}).warnings)
    path.chmod(0o640)
    assert not any("read by every user" in warning for warning in local.read(str(path), {}).warnings)
    path.chmod(0o646)
    with pytest.raises(ConfigError, match="may be written by every user"):
        local.read(str(path), {})
    with pytest.raises(ConfigError, match="may be written by every user"):
        local.read(str(tmp_path), {})


def test_a_directory_merges_its_files_by_name_and_null_deletes(tmp_path: Path) -> None:
    written(tmp_path / "10.yml", BASE)
    written(tmp_path / "20.yaml", {"etcd3": None, "consul": {}, "postgresql": {"port": 1, "parameters": {"a": 1}}})
    written(tmp_path / "30.conf", {"name": "not read"})
    (tmp_path / "40.yml").mkdir()
    found = local.read(str(tmp_path), {})
    assert (found.agent.name, found.store.kind) == ("a", "consul")
    assert found.postgres.data_dir == "/data" and found.postgres.local["parameters"] == {"a": 1}


def test_a_later_file_says_where_the_dcs_is(tmp_path: Path) -> None:
    written(tmp_path / "10.yml", {**BASE, "etcd3": {"hosts": ["a:1"], "username": "u"}})
    written(tmp_path / "20.yml", {"etcd3": {"host": "b:2"}})
    assert local.read(str(tmp_path), {}).store.options == {"host": "b:2", "username": "u"}


def test_of_many_files_the_last_by_name_wins(tmp_path: Path) -> None:
    for number in (15, 19, 11, 17, 13, 10, 18, 12, 16, 14):
        written(tmp_path / f"{number}.yml", {**BASE, "name": f"n{number}"})
    assert local.read(str(tmp_path), {}).agent.name == "n19"


def test_nulls_inside_one_file_are_kept(tmp_path: Path) -> None:
    found = loaded(tmp_path, {"bootstrap": {"dcs": {"slots": {"keep": None}}}}, {"PATRONI_NAME": "b"})
    assert found.bootstrap is not None and found.bootstrap.dcs == {"slots": {"keep": None}}


def test_a_new_cluster_without_settings_of_its_own_begins_with_quick_ones(tmp_path):
    assert loaded(tmp_path, {"bootstrap": {"initdb": ["data-checksums"]}}).bootstrap.dcs == settings_table.NEW_CLUSTER
    assert loaded(tmp_path, {"bootstrap": {"dcs": None}}).bootstrap.dcs == {}
    meant = settings_table.Settings(**settings_table.NEW_CLUSTER)._replace(synchronous_mode=settings_table.SyncMode.ON)
    assert settings_document.read(settings_table.NEW_CLUSTER) == (meant, ())


def test_a_new_cluster_with_a_site_fails_over_within_it_unless_it_says_otherwise(tmp_path):
    assert loaded(tmp_path, {"site": "east", "bootstrap": {"dcs": {}}}).bootstrap.dcs == {"failover_site_first": True}
    refused = {"failover_site_first": False}
    assert loaded(tmp_path, {"site": "east", "bootstrap": {"dcs": refused}}).bootstrap.dcs == refused


def test_a_whole_document_in_a_variable_stands_alone(tmp_path: Path) -> None:
    text = yaml.safe_dump(BASE)
    environment = {"PATRONI_CONFIGURATION": text, "PATRONI_NAME": "b"}
    assert local.read(None, environment).agent.name == "a"
    assert local.read(str(tmp_path / "absent.yml"), environment).source == "PATRONI_CONFIGURATION"
    assert local.read(None, {**environment, "PGCTL_CONFIGURATION": text.replace("name: a", "name: z")}).agent.name == "z"


@pytest.mark.parametrize("variable", ["PGCTL_CONFIGURATION", "PATRONI_CONFIGURATION"])
def test_no_variable_takes_the_place_of_a_named_file(tmp_path: Path, variable: str) -> None:
    environment = {variable: yaml.safe_dump(BASE)}
    (tmp_path / "link").symlink_to("absent")
    for path in (f"{tmp_path}/absent", f"{tmp_path}/link"):
        with pytest.raises(ConfigError, match="configuration file"):
            load.load_ctl(path, "etcd3://127.0.0.1:1", environment=environment)
    for name in load.CTL_VARIABLES:
        with pytest.raises(ConfigError, match="there is no configuration file"):
            load.load_ctl(environment={**environment, name: f"{tmp_path}/absent"})
    assert load.ctl_path("", environment) == load.ctl_path(None, environment)
    (tmp_path / "other").write_text("scope: staging")
    named = load.load_ctl(f"{tmp_path}/other", environment=environment)
    assert (named.scope, named.store) == ("staging", None)


@pytest.mark.parametrize("variable", [*load.DCS_VARIABLES, "PATRONI_ETCD3_HOSTS", "PGCTL_CONSUL_HOST"])
def test_no_variable_leads_a_named_access_file_to_another_dcs(tmp_path: Path, variable: str) -> None:
    token = "pgctl_" + "0" * 64
    file = tmp_path / "access.yaml"
    file.write_text(yaml.safe_dump({"scope": "prod", "access": {"agents": ["http://127.0.0.1:1"], "token": token}}))
    assert load.load_ctl(str(file), environment={variable: "", "PGCTL_LOGLEVEL": "INFO"}).is_relayed
    with pytest.raises(ConfigError, match=f"{variable} may lead to different clusters"):
        load.load_ctl(str(file), environment={variable: "127.0.0.1:2379"})
    assert load.load_ctl(str(file), "zookeeper://127.0.0.1", environment={variable: "127.0.0.1"}).store.kind == "zookeeper"


def test_variables_alone() -> None:
    found = local.read(
        None,
        {
            "PGCTL_SCOPE": "prod",
            "PGCTL_NAME": "a",
            "PGCTL_RESTAPI_LISTEN": "127.0.0.1:8008",
            "PGCTL_SQLITE_PATH": "/x.db",
            "PGCTL_POSTGRESQL_LISTEN": "127.0.0.1:5432",
            "PGCTL_POSTGRESQL_DATA_DIR": "/data",
            "RUNTIME_DIRECTORY": "/run/one:/run/two",
        },
    )
    assert (found.store.kind, found.source) == ("sqlite", "environment")
    assert found.agent.run_dir.startswith("/run/one/data-")
    assert found.rest.connect_address == "127.0.0.1:8008" and found.postgres.connect_address == "127.0.0.1:5432"


def test_a_file_as_people_have_it_loads_unchanged(tmp_path: Path) -> None:
    found = local.read(
        written(
            tmp_path / "patroni.yml",
            """
scope: batman
namespace: /service/
name: postgresql0
log:
restapi:
  listen: 127.0.0.1:8008
  connect_address: 127.0.0.1:8008
  authentication: {username: admin, password: geheim}
etcd3:
  hosts: 127.0.0.1:2379,127.0.0.1:22379
bootstrap:
  dcs:
    ttl: 30
    synchronous_mode: false
    postgresql:
      use_pg_rewind: true
      parameters:
  initdb:
  - encoding: UTF8
  - data-checksums
postgresql:
  listen: 127.0.0.1,::1:5432
  connect_address: 127.0.0.1:5432
  data_dir: data/postgresql0
  pgpass: /tmp/pgpass0
  pg_hba:
  - host replication replicator 127.0.0.1/32 md5
  authentication:
    replication: {username: replicator, password: 1234}
    superuser: {username: postgres, password: geheim}
    rewind: {username: rewind_user, password: geheim}
  parameters:
    unix_socket_directories: '..'
watchdog:
  mode: automatic
tags:
  noloadbalance: false
  clonefrom: false
""",
        ),
        {},
    )
    assert (found.store.kind, found.store.options["hosts"]) == ("etcd3", "127.0.0.1:2379,127.0.0.1:22379")
    assert found.bootstrap is not None and found.bootstrap.initdb == ({"encoding": "UTF8"}, "data-checksums")
    assert found.bootstrap.dcs["postgresql"] == {"use_pg_rewind": True, "parameters": None}
    assert found.postgres.replication.password == "1234" and found.agent.tags == Tags()
    assert found.postgres.data_dir == os.path.abspath("data/postgresql0")
    assert found.postgres.listen_hosts == ("127.0.0.1", "::1")
    assert (found.warnings, found.watchdog.mode) == ((), "automatic")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-8"])
def test_a_file_as_editors_save_it(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "pgctl.yml"
    path.write_bytes(yaml.safe_dump({**BASE, "scope": "größe"}, allow_unicode=True).replace("\n", "\r\n").encode(encoding))
    assert local.read(str(path), {}).agent.scope == "größe"


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"name: a\nscope: gr\xf6\xdfe\n", "it is not UTF-8 text: line 2 has the byte 0xf6; save it as UTF-8"),
        (b"log:\n\tlevel: INFO\n", "line 2, column 1: a tab, where YAML takes only blanks"),
        ("scope:\u00a0a\nname: b\n".encode(), "a no-break space, which YAML takes for a letter"),
        (b"```yaml\nscope: a\n```\n", "line 1, column 1: a backquote: "),
    ],
)
def test_why_a_file_cannot_be_read(tmp_path: Path, data: bytes, reason: str) -> None:
    path = tmp_path / "pgctl.yml"
    path.write_bytes(data)
    with pytest.raises(ConfigError) as refused:
        local.read(str(path), {})
    assert reason in refused.value.detail


def test_an_empty_file_is_called_so(tmp_path: Path) -> None:
    (tmp_path / "pgctl.yml").touch()
    with pytest.raises(ConfigError, match="is empty"):
        local.read(str(tmp_path / "pgctl.yml"), {})


def test_what_is_not_taken_as_written_is_for_the_log(tmp_path: Path) -> None:
    change = {
        "log": {
            "format": ["message"],
            "static_fields": {"app": "x"},
            "loggers": {"patroni.postmaster": "WARNING", "urllib3": "DEBUG"},
            "max_queue_size": 100,
            "mode": 640,
        }
    }
    found = loaded(tmp_path, change)
    assert found.log.mode == 0o640
    unused = ["log.max_queue_size", "log.loggers.patroni.postmaster", "log.static_fields.app", "log.format"]
    assert [warning.split()[0] for warning in found.warnings] == unused
    found = loaded(tmp_path, {"log": {**change["log"], "type": "json"}})
    assert [warning.split()[0] for warning in found.warnings] == unused[:2]
    postgresql = {**BASE["postgresql"], "connect_address": "10.0.0.7,10.0.0.8:5433"}
    found = loaded(tmp_path, {"postgresql": postgresql, "watchdog": {"mode": "sometimes", "safety_margin": "7s"}})
    assert found.watchdog.safety_margin == 7
    assert found.postgres.connect_address == "10.0.0.7:5433"
    assert found.warnings == (
        "postgresql.connect_address names 2 hosts: 10.0.0.7 is used. Name the one where others reach it",
        'watchdog.mode must be automatic, off or required, not "sometimes": off is used',
    )


@pytest.mark.parametrize("name", ["X Frame Options", "X-Frame-Options:", "", "content-length"])
def test_an_extra_header_that_would_break_every_reply_is_left_out(tmp_path: Path, name: str) -> None:
    headers = {name: "DENY", "X-Frame-Options": "DENY"}
    found = loaded(tmp_path, {"restapi": {**BASE["restapi"], "http_extra_headers": headers}})
    assert found.rest.http_extra_headers == {"X-Frame-Options": "DENY"}
    assert found.warnings == (f'restapi.http_extra_headers "{name}" cannot be the name of an extra header, and is left out',)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a: [", "line 2, column 1"),
        ("password: 'geheim", "is not valid YAML"),
        ("- a", "is not a mapping"),
        ("\x01", "is not valid YAML"),
    ],
)
def test_a_file_that_is_no_configuration(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words) as caught:
        local.read(written(tmp_path / "x.yml", text), {})
    assert "geheim" not in str(caught.value)


@pytest.mark.parametrize("make", ["absent", "empty_directory", "binary", "nothing"])
def test_nothing_to_load(tmp_path: Path, make: str) -> None:
    path = tmp_path / "x.yml"
    if make == "empty_directory":
        path.mkdir()
    if make == "binary":
        path.write_bytes(b"\xff\xfe\x00")
    with pytest.raises(ConfigError):
        local.read(None if make == "nothing" else str(path), {})


def test_every_problem_is_told_with_its_place(tmp_path: Path) -> None:
    change = {
        "name": "a/b",
        "scope": None,
        "etcd3": None,
        "log": {"mode": "9", "type": "xml"},
        "restapi": {"listen": "h:port", "authentication": {"username": "u"}, "verify_client": "maybe"},
        "postgresql": {"listen": "*:5432"},
        "ctl": {"insecure": "perhaps"},
        "watchdog": "on",
    }
    with pytest.raises(ConfigError) as caught:
        loaded(tmp_path, change)
    told = caught.value.detail.split("; ")
    assert sorted(line.split(":")[0] for line in told) == [
        "ctl.insecure",
        "etcd3",
        "log.mode",
        "log.type",
        "name",
        "postgresql.connect_address",
        "postgresql.data_dir",
        "restapi.authentication.password",
        "restapi.listen",
        "restapi.verify_client",
        "scope",
        "watchdog",
    ] and len(told) == len(set(told))


@pytest.mark.parametrize(
    ("change", "place"),
    [
        ({"etcd3": None, "raft": {"self_addr": "x"}}, "raft: is not supported"),
        ({"etcd3": None, "exhibitor": {"hosts": ["e"]}}, "exhibitor: is not supported"),
        ({"etcd3": None, "zookeeper": {"exhibitor": {"hosts": ["e"]}}}, "exhibitor: is not supported"),
        ({"pgctl": {"run_dir": "/data/run"}}, "pgctl.run_dir: must not be inside the data directory"),
        ({"citus": {"group": 0, "database": "x"}}, "citus: is not supported"),
        ({"etcd3": None, "kubernetes": {}}, "kubernetes.labels: is missing"),
        ({"restapi": "x"}, "restapi.listen: is missing"),
        ({"bootstrap": {"initdb": "data-checksums"}}, "bootstrap.initdb: must be a list"),
        ({"bootstrap": {"pg_hba": "host all"}}, "bootstrap.pg_hba: must be a list"),
        ({"name": "__patroni_strict_sync_replica_placeholder__"}, "name: must not be"),
    ],
)
def test_what_is_refused(tmp_path: Path, change: dict[str, Any], place: str) -> None:
    with pytest.raises(ConfigError) as caught:
        loaded(tmp_path, change)
    assert place in caught.value.detail


@pytest.mark.parametrize(
    ("sections", "kind"),
    [
        (("zookeeper", "etcd3"), "etcd3"),
        (("etcd3", "consul"), "consul"),
        (("raft", "zookeeper"), "zookeeper"),
    ],
)
def test_of_several_stores_the_first_known_counts(tmp_path: Path, sections: tuple[str, ...], kind: str) -> None:
    assert loaded(tmp_path, {"etcd3": None, **{name: {} for name in sections}}).store.kind == kind


def test_keys_without_effect_are_listed(tmp_path: Path) -> None:
    found = loaded(
        tmp_path,
        {"ttl": 20, "thread_pool_size": 5, "citus": {"group": 1}},
    )
    assert [warning.split()[0] for warning in found.warnings] == ["thread_pool_size", "ttl", "citus"]


@pytest.mark.parametrize(
    ("listen", "hosts", "port"),
    [
        ("*:5433", ("*",), 5433),
        ("a,b:5433", ("a", "b"), 5433),
        ("a", ("a",), 5432),
        ("[::1]:1", ("::1",), 1),
        ("127.0.0.1,[::1]:1", ("127.0.0.1", "::1"), 1),
        (":5433", ("*",), 5433),
    ],
)
def test_postgresql_listen(tmp_path: Path, listen: str, hosts: tuple[str, ...], port: int) -> None:
    found = loaded(tmp_path, {"postgresql": {**BASE["postgresql"], "listen": listen}})
    assert (found.postgres.listen_hosts, found.postgres.port) == (hosts, port)


def test_sections_with_meaning_of_their_own(tmp_path: Path) -> None:
    found = loaded(
        tmp_path,
        {
            "log": {"mode": 0o640, "level": "debug", "format": ["message"], "loggers": {"x": "DEBUG"}},
            "watchdog": {"mode": False, "safety_margin": -1},
            "bootstrap": {
                "dcs": {"ttl": 30},
                "method": "pitr",
                "pitr": {"command": "x"},
                "initdb": {"encoding": "UTF8"},
                "post_init": "/y",
            },
            "restapi": {
                **BASE["restapi"],
                "cafile": "/ca",
                "allowlist": "10.0.0.0/8, h",
                "server_tokens": "minimal",
                "authentication": {"username": "u", "password": "p"},
            },
        },
    )
    assert (found.log.mode, found.log.level, found.log.format) == (0o640, "DEBUG", ("message",))
    assert (found.watchdog.mode, found.watchdog.safety_margin) == ("off", -1)
    assert found.bootstrap is not None
    assert (found.bootstrap.method, found.bootstrap.initdb, found.bootstrap.post_bootstrap) == (
        "pitr",
        ({"encoding": "UTF8"},),
        "/y",
    )
    assert (found.rest.allowlist, found.rest.server_tokens) == (("10.0.0.0/8", "h"), "Minimal")
    assert (found.ctl.username, found.ctl.password, found.ctl.cacert) == ("u", "p", "/ca")


def test_an_octal_mode_may_be_text(tmp_path: Path) -> None:
    assert loaded(tmp_path, {}, {"PATRONI_LOG_MODE": "0640"}).log.mode == 0o640


def test_no_secret_is_shown(tmp_path: Path) -> None:
    change = {
        "restapi": {**BASE["restapi"], "authentication": {"username": "u", "password": "geheim"}},
        "etcd3": {"password": "geheim"},
    }
    assert "geheim" not in repr(loaded(tmp_path, change, {"PGCTL_SUPERUSER_PASSWORD": "geheim"}))


def test_the_command_line_takes_what_it_needs_and_minds_nothing_else(tmp_path: Path) -> None:
    path = written(tmp_path / "x.yml", {"scope": "prod", "consul": {"host": "h"}, "postgresql": "broken"})
    found = load.load_ctl(path, environment={})
    assert found.scope == "prod" and found.store is not None and found.store.kind == "consul"
    assert load.load_ctl(path, insecure=True, environment={}).ctl.insecure


def test_where_the_command_line_looks(tmp_path: Path) -> None:
    one, two = (written(tmp_path / f"{name}.yml", {"scope": name}) for name in ("one", "two"))
    environment = {"PATRONICTL_CONFIG_FILE": one}
    assert load.load_ctl(environment=environment).scope == "one"
    assert load.load_ctl(environment={**environment, "PGCTL_CONFIG_FILE": two}).scope == "two"
    assert load.load_ctl(one, environment={"PGCTL_CONFIG_FILE": two}).scope == "one"
    with pytest.raises(ConfigError):
        load.load_ctl(str(tmp_path / "absent.yml"), environment={})
    with pytest.raises(ConfigError):
        load.load_ctl(environment={"PGCTL_CONFIG_FILE": str(tmp_path / "absent.yml")})


def test_a_url_of_the_dcs_replaces_the_files(tmp_path: Path) -> None:
    path = written(tmp_path / "x.yml", {"scope": "prod", "consul": {}, "etcd3": {"hosts": ["x:1"], "cacert": "/ca"}})
    by_option = load.load_ctl(path, "etcd3://h:1/ns", environment={"DCS_URL": "consul://never"})
    by_variable = load.load_ctl(path, environment={"DCS_URL": "etcd3://h:1/ns"})
    assert by_option == by_variable and by_option.store is not None
    assert (by_option.store.kind, by_option.store.options) == ("etcd3", {"host": "h:1", "cacert": "/ca"})
    assert (by_option.store.namespace, by_option.store.scope) == ("ns", "prod")


def test_nothing_configured_is_no_error_for_the_command_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))  # that of whoever runs the tests may hold a configuration
    found = load.load_ctl(environment={"PGCTL_CONFIGURATION": "{}"})
    assert (found.scope, found.store) == ("", None)


def test_half_of_the_credentials_is_an_error_for_the_command_line(tmp_path: Path) -> None:
    path = written(tmp_path / "x.yml", {"ctl": {"authentication": {"username": "u"}}})
    with pytest.raises(ConfigError, match=r"ctl\.authentication\.password"):
        load.load_ctl(path, environment={})


def test_what_is_ours_is_taken_out_of_the_environment() -> None:
    program = (
        "import os; from pgctl.config import load; found = load.take_environment();"
        "assert found['PATRONI_SUPERUSER_PASSWORD'] == 'x' and 'PATRONI_SUPERUSER_PASSWORD' not in os.environ;"
        "assert os.environ['PATH'] and load.environment()['PGHOST'] == 'h' and 'SECRET' not in load.environment()"
    )
    environment = {**os.environ, "PATRONI_SUPERUSER_PASSWORD": "x", "PGHOST": "h", "SECRET": "y"}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True, timeout=60)


def test_the_run_directory_belongs_to_the_data_directory(tmp_path: Path) -> None:
    """Whatever cluster and member are called, and by whatever path the data directory is reached."""
    data, link = tmp_path / "main" / "data", tmp_path / "link"
    data.mkdir(parents=True)
    link.symlink_to(data)
    named = local.run_dir("/run/x/", str(data), {})
    assert named.startswith("/run/x/data-") and named == local.run_dir("/run/x", str(link), {"RUNTIME_DIRECTORY": "/run/y"})
    assert named != local.run_dir("/run/x", str(tmp_path / "other" / "data"), {})
    assert local.run_dir("", str(data), {"RUNTIME_DIRECTORY": "/run/y:/run/z"}).startswith("/run/y/data-")
    if not os.access("/run/pgctl", os.W_OK):
        assert local.run_dir("", str(tmp_path / "new" / "data"), {}) == str(tmp_path / "new" / "data.run")


def test_deep_nesting_is_an_error_and_no_crash() -> None:
    """In a process of its own, because some builds of libyaml have no limit and would overflow the stack."""
    code = "from pgctl.config import yaml_text; yaml_text.load('[' * 100_000)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "nest" in done.stderr.splitlines()[-1]


def test_a_broken_link_in_a_directory_is_named(tmp_path: Path) -> None:
    written(tmp_path / "a.yml", BASE)
    (tmp_path / "b.yml").symlink_to("missing")
    with pytest.raises(ConfigError, match="cannot read .*b.yml"):
        local.read(str(tmp_path), {})


def test_no_variable_leads_a_command_for_this_host_to_another_dcs(tmp_path: Path, monkeypatch) -> None:
    file = tmp_path / "own.yaml"
    file.write_text("etcd3: {host: 127.0.0.1}")
    monkeypatch.setenv("DCS_URL", "consul://127.0.0.1")
    assert (load.load_ctl(str(file)).store.kind, load.load_agent_file(str(file)).store.kind) == ("consul", "etcd3")
