"""Every problem at once, each with its place; and the sample, which has none."""

import json
import os
import re
import socket
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest
import yaml

from pgctl.config import build, check, local, sample, table
from pgctl.config.machine import ThisMachine
from pgctl.config.reader import Reader
from pgctl.model.settings import postgresql_section, settings_table
from pgctl.model.settings.setting_types import Kind

CLUSTER_WIDE = "the cluster's settings (`pgctl edit-config`, or bootstrap.dcs for a new cluster)"
SAMPLE = sample.sample(new_password=lambda: "secret").replace(sample.STORE_ADDRESS, "10.0.0.10:2379")
GOOD: dict[str, Any] = yaml.safe_load(SAMPLE)


NO_ACCOUNTS = {"restapi.authentication": None, "restapi.reader": None}


class Told:
    """A machine on which everything is in order but what a test says."""

    def __init__(self, busy: int = 0, missing: str = "", directory: frozenset[str] | None = None, hidden: str = "") -> None:
        self.busy, self.missing, self.directory, self.hidden = busy, missing, directory, hidden

    def is_port_free(self, host: str, port: int) -> bool:
        return port != self.busy

    def other_server(self, directory: str, port: int, data_dir: str) -> str:
        return ""

    def find_binary(self, name: str, directory: str) -> str | None:
        return None if name == self.missing else f"{directory}/{name}"

    def entries(self, path: str) -> frozenset[str] | None:
        return self.directory

    def is_readable(self, path: str) -> bool:
        return path != self.hidden


def told(change: dict[str, Any], machine: Told | None = None, *, errors: bool = True) -> list[str]:
    document = deepcopy(GOOD)
    for place, value in change.items():
        *sections, key = place.split(".")
        inner = document
        for section in sections:
            inner = inner.setdefault(section, {})
        inner[key] = value
    return [
        f"{problem.key_path}: {problem.message}"
        for problem in check.problems(document, machine=machine)
        if problem.error is errors
    ]


def test_the_sample_loads_and_has_no_problem(tmp_path: Path) -> None:
    path = tmp_path / "sample.yml"
    path.write_text(SAMPLE)
    found = local.read(str(path), {})
    assert check.problems(GOOD, machine=Told()) == ()
    assert (found.agent.scope, found.agent.name, found.rest.connect_address) == ("prod", "node1", "192.0.2.1:8008")
    assert "\n    ttl: 9  # how long the leader's lease lasts if it is not renewed" in SAMPLE
    assert found.postgres.bin_dir == ""


def test_the_sample_has_every_key_that_is_not_out_of_place_there() -> None:
    places, above = set[str](), list[str]()
    for indent, name in re.findall(r"(?m)^( *)(?:# )?(\w+):(?= |$)", sample.sample()):
        above = [*above[: len(indent) // 2], name]
        places.add(".".join(above))
    apart = (
        "bootstrap",
        "tags",
        "citus",
        *(kind for kind in table.DCS_SECTIONS if kind != "etcd3"),
        "postgresql.authentication",
    )
    keys = {key.key_path for key in table.TABLE if not key.ignored and not key.key_path.startswith(apart)}
    server = postgresql_section.TABLE
    keys -= {f"postgresql.{key.name}" for key in server if key.scope == "D" or key.meaning.startswith("old ")}
    assert keys - set(table.SECRET_FILE_KEYS) <= places  # one sentence explains all of those
    assert {place for place in places if not place.startswith(apart)} - keys <= {
        place.rpartition(".")[0] for place in places
    }


def test_the_sample_has_the_defaults_of_the_settings() -> None:
    structured = (Kind.PROXY, Kind.PAIR, Kind.SITES, Kind.NAMES, Kind.STANDBY, Kind.SLOTS, Kind.MATCHERS, Kind.MAPPING)
    for row in (row for row in settings_table.TABLE if row.kind not in structured):
        default = row.default.value if isinstance(row.default, settings_table.SyncMode) else row.default
        value = json.dumps(settings_table.NEW_CLUSTER.get(row.name, default)).strip('"')
        mark = "" if row.name in settings_table.NEW_CLUSTER else "# "
        assert f"\n    {mark}{row.name}: {value}  # {row.meaning}\n" in SAMPLE


def test_the_sample_names_programs_that_are_not_in_the_search_path() -> None:
    document = yaml.safe_load(sample.sample(bin_dir="/usr/lib/postgresql/15/bin", new_password=lambda: "secret"))
    assert document["postgresql"]["bin_dir"] == "/usr/lib/postgresql/15/bin"


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"restapi.connect_address": "127.0.0.1:8008"}, 'restapi.connect_address: must not be "127.0.0.1"'),
        ({"postgresql.connect_address": "localhost:5432"}, 'postgresql.connect_address: must not be "localhost"'),
        ({"postgresql.connect_address": None}, "postgresql.connect_address: is missing"),
        ({"postgresql.authentication.replication": {}}, "postgresql.authentication.replication.username: is missing"),
        ({"postgresql.pg_hba": "all"}, 'postgresql.pg_hba: must be a list, not "all"'),
        ({"etcd3.host": "127.0.0.1 :21590"}, 'etcd3.host: must be host:port, not "127.0.0.1 :21590"'),
        ({"etcd3.hosts": "a:1,b 2:1"}, 'etcd3.hosts: must be host:port, not "b 2:1"'),
        ({"etcd3.url": "http://u:p@a b:2379"}, 'etcd3.url: must be host:port, not "a b:2379"'),
        ({"etcd3.hosts": ["192.0.2.10:2379"]}, "etcd3.hosts: is still the sample's 192.0.2.10:2379"),
        ({"etcd3.use_proxies": "perhaps"}, 'etcd3.use_proxies: must be true or false, not "perhaps"'),
        ({"log.file_num": "few"}, 'log.file_num: must be a number, not "few"'),
        ({"tags": ["nofailover"]}, "tags: must be a mapping of names to values"),
    ],
)
def test_an_error(change: dict[str, Any], problem: str) -> None:
    assert told(change) == [problem]


def test_roles_in_their_old_place_are_as_good() -> None:
    roles = {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}
    older = {f"postgresql.{name}": role for name, role in roles.items()}
    assert told({"postgresql.authentication": None, **older}) == []


def test_units_are_understood() -> None:
    change = {"bootstrap.dcs.ttl": "30s", "watchdog.safety_margin": "5s", "log.file_size": "25MB"}
    assert told(change) == told(change, errors=False) == []


def test_one_of_several_hosts_is_used_and_the_others_are_named() -> None:
    change = {"postgresql.connect_address": "10.0.0.1,10.0.0.2:5433"}
    assert told(change) == []
    assert told(change, errors=False) == ["postgresql.connect_address: names 2 hosts: 10.0.0.1 is used"]
    local_first = {"postgresql.connect_address": "localhost,10.0.0.2:5433"}
    assert told(local_first) == ['postgresql.connect_address: must not be "localhost"']


@pytest.mark.parametrize(
    ("password", "why"), [("FIXME", "is still FIXME"), ("s\n", "ends in a newline"), ("s\x00", "has a")]
)
@pytest.mark.parametrize("place", ["restapi.authentication", "postgresql.authentication.replication", "etcd3"])
def test_a_password_that_is_none_is_refused_and_never_shown(place: str, password: str, why: str) -> None:
    (problem,) = told({f"{place}.password": password})
    assert problem.startswith(f"{place}.password: {why}") and "s\n" not in problem


@pytest.mark.parametrize(
    ("change", "open_to_anybody"),
    [
        ({**NO_ACCOUNTS}, True),
        ({**NO_ACCOUNTS, "restapi.allowlist": ["10.0.0.0/8"]}, False),
        ({**NO_ACCOUNTS, "restapi.listen": "127.0.0.1:8008"}, False),
        ({**NO_ACCOUNTS, "restapi.certfile": "a", "restapi.verify_client": "required"}, False),
        ({}, False),
    ],
)
def test_an_api_that_is_open_to_anybody_is_a_warning(change: dict[str, Any], open_to_anybody: bool) -> None:
    assert told(change) == []
    assert any("may change the cluster" in each for each in told(change, errors=False)) is open_to_anybody


def test_other_accounts_need_the_one_by_which_members_know_each_other() -> None:
    reader = {"restapi.reader": {"username": "r", "password": "p"}}
    assert told(reader) == []
    assert told({**reader, "restapi.authentication": None}) == ["restapi.reader: needs restapi.authentication too"]


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"postgresql.paramters": {}}, 'postgresql.paramters: unknown key (did you mean "parameters"?)'),
        ({"restapi.conect_address": "x"}, 'restapi.conect_address: is no known key (did you mean "connect_address"?)'),
        ({"restapi.authentication.user": "x"}, 'restapi.authentication.user: is no known key (did you mean "username"?)'),
        ({"ctl.cafile": "/ca.crt"}, 'ctl.cafile: is no known key (did you mean "cacert"?)'),
        ({"zzz": 1}, "zzz: is no known key"),
        ({"restapi.username": "x"}, "restapi.username: is no known key: it belongs to restapi.authentication"),
        ({"data_dir": "x"}, "data_dir: is no known key: it belongs to postgresql"),
        (
            {"postgresql.log_directory": "log"},
            "postgresql.log_directory: has no effect here: it belongs to postgresql.parameters",
        ),
        (
            {"bootstrap.dcs.postgresql.archive_timeout": "1800s"},
            "bootstrap.dcs: postgresql.archive_timeout: has no effect here: it belongs to postgresql.parameters",
        ),
        (
            {"postgresql.create_replica_methods": {"basebackup": {"checkpoint": "fast"}}},
            "postgresql.create_replica_methods: is a mapping: its names are the methods, in this order: basebackup",
        ),
        (
            {"ttl": 20},
            "ttl: has no effect in a member's own file: use pgctl edit-config or, for a new cluster, bootstrap.dcs",
        ),
        ({"log.max_queue_size": 5}, "log.max_queue_size: has no effect: pgctl has no such queue"),
        ({"bootstrap.dcs.loop_wiat": 5}, 'bootstrap.dcs: unknown key "loop_wiat" (did you mean "loop_wait"?)'),
        ({"postgresql.use_slots": False}, "postgresql.use_slots: has no effect here: it is set in the cluster's settings"),
        (
            {"tags": {"nofailover": True, "failover_priority": 1}},
            "tags: nofailover and failover_priority are both given: nofailover wins",
        ),
        ({"bootstrap.slots": {}}, "bootstrap.slots: has no effect here: it belongs to bootstrap.dcs"),
        ({"bootstrap.postgresql": {}}, "bootstrap.postgresql: has no effect here: it belongs to bootstrap.dcs"),
        ({"postgresql.slots": {}}, f"postgresql.slots: has no effect here: it belongs to {CLUSTER_WIDE}"),
        (
            {"postgresql.max_connections": 200},
            f"postgresql.max_connections: has no effect here: it belongs to postgresql.parameters of {CLUSTER_WIDE}",
        ),
        ({"postgresql.pg_hba": ["local all all trust", None]}, "postgresql.pg_hba: item 2 is empty and is left out"),
        (
            {"postgresql.pg_hba": ["host all all all trusst"]},
            'postgresql.pg_hba: "host all all all trusst": "trusst" is no authentication method',
        ),
        ({"consul": {}}, "etcd3: has no effect, because consul is configured too"),
        ({"watchdog.mode": "sometimes"}, 'watchdog.mode: must be automatic, off or required, not "sometimes": off is used'),
    ],
)
def test_a_warning(change: dict[str, Any], problem: str) -> None:
    assert (told(change), told(change, errors=False)) == ([], [problem])


@pytest.mark.parametrize(
    ("key_path", "value", "advice"),
    [
        ("postgresql.parameters.max_connections", 150, "`pgctl edit-config -p max_connections=VALUE`"),
        ("postgresql.parameters.WAL_LEVEL", "logical", "`pgctl edit-config -p wal_level=VALUE`"),
        ("postgresql.parameters.port", 5433, "it follows from postgresql.listen"),
        ("postgresql.recovery_conf.primary_conninfo", "host=a password=hush", "the agent chooses what a standby follows"),
        ("postgresql.parameters.use_pg_rewind", True, "it belongs to postgresql"),
        ("postgresql.parameters.synchronous_mode", True, CLUSTER_WIDE),
        ("postgresql.tags", {"nofailover": True}, "it belongs to the top level"),
        ("postgresql.nofailover", True, "it belongs to tags"),
        ("postgresql.on_start", "true", "it belongs to postgresql.callbacks"),
        ("postgresql.callbacks.on_rolechange", "true", 'did you mean "on_role_change"'),
        ("postgresql.callbacks.pre_promote", "true", "it belongs to postgresql"),
        ("postgresql.authentication.parameters", {"work_mem": "8MB"}, "it belongs to postgresql"),
        ("postgresql.authentication.superuser.rewind", {"username": "r"}, "it belongs to postgresql.authentication"),
        ("postgresql.mine", {"command": "true", "no_master": True}, "its name is no_leader"),
        ("bootstrap.watchdog", {"mode": "required"}, "it belongs to the top level"),
        ("tags.watchdog", {"mode": "required"}, "it belongs to the top level"),
        ("watchdog.nofailover", True, "it belongs to tags"),
        ("restapi.work_mem", "8MB", "it belongs to postgresql.parameters"),
    ],
)
def test_a_value_that_will_not_take_effect_is_named_with_its_place(key_path: str, value: object, advice: str) -> None:
    (problem,) = told({key_path: value}, errors=False)
    assert problem.startswith(key_path) and advice in problem and "hush" not in problem


def test_names_of_the_operators_own_are_not_taken_for_misplaced_keys() -> None:
    own = {
        "tags": {"site": "a", "name": "b", "team": {"c": 1}},
        "postgresql.parameters": {"work_mem": "8MB", "app.name": "a", "restore_command": "true", "max_connections": None},
        "bootstrap.mine": {"command": "true", "recovery_conf": {"recovery_target_action": "promote"}},
    }
    assert told(own, errors=False) == []


def test_the_password_of_a_key_that_every_monitor_may_read_is_a_warning() -> None:
    (problem,) = told({"postgresql.authentication.replication.sslpassword": "hush"}, errors=False)
    assert problem.startswith("postgresql.authentication.replication.sslpassword: is readable in primary_conninfo")
    assert "hush" not in problem
    assert told({"postgresql.authentication.rewind.sslpassword": "hush"}, errors=False) == []


def test_members_that_do_not_verify_each_other_are_a_warning() -> None:
    problem = "ctl.cacert: is missing: members do not verify each other's certificates"
    served = {"restapi.certfile": "/a.crt", "restapi.cafile": "/clients.crt"}
    assert problem in told(served, errors=False)
    assert problem not in told({**served, "ctl.cacert": "/ca.crt"}, errors=False)


def test_custom_tags_and_clone_methods_are_no_unknown_keys() -> None:
    change = {"tags": {"zone": "b"}, "postgresql.create_replica_methods": ["barman"], "postgresql.barman": {"command": "x"}}
    assert told(change) == told(change, errors=False) == []


@pytest.mark.parametrize(
    ("change", "machine", "problem"),
    [
        ({}, Told(busy=8008), "restapi.listen: cannot be used: port 8008 is in use, or this host does not have the address"),
        (
            {},
            Told(busy=5432),
            "postgresql.listen: cannot be used: port 5432 is in use, or this host does not have the address",
        ),
        ({}, Told(missing="pg_basebackup"), "postgresql.bin_dir: has no binary pg_basebackup in the search path"),
        (
            {},
            Told(directory=frozenset({"lost+found"})),
            "postgresql.data_dir: is neither empty nor a data directory of PostgreSQL: /var/lib/postgresql/data",
        ),
        ({"restapi.certfile": "/cert"}, Told(hidden="/cert"), "restapi.certfile: cannot be read: /cert"),
        ({"log.dir": "/logs"}, Told(), "log.dir: must be an existing directory, not /logs"),
    ],
)
def test_what_the_machine_tells(change: dict[str, Any], machine: Told, problem: str) -> None:
    assert told(change, machine) == [problem]


@pytest.mark.parametrize(
    "machine",
    [Told(missing="pg_rewind"), Told(directory=frozenset()), Told(directory=frozenset({"PG_VERSION", "pg_wal", "base"}))],
)
def test_what_is_in_order(machine: Told) -> None:
    assert told({}, machine) == []


def test_a_long_host_name_is_taken():
    assert told({"name": "db-1." + "x" * 60}, Told()) == told({"name": "db-1." + "x" * 60}, Told(), errors=False) == []


@pytest.mark.parametrize("name", ["a,b", "größe"])
def test_a_name_by_which_postgresql_cannot_know_a_standby(name):
    """Refused for a new member; one that has data goes on, and is warned."""
    there = Told(directory=frozenset({"PG_VERSION", "pg_wal"}))
    assert "it could never be synchronous" in told({"name": name}, Told())[0]
    assert told({"name": name}, there) == []
    assert "it could never be synchronous" in told({"name": name}, there, errors=False)[0]
    assert told({"name": "n" * 63}, Told()) == []


def test_ports_may_be_in_use_when_that_is_expected() -> None:
    assert check.problems(GOOD, machine=Told(busy=5432), listen_ports=False) == ()


def test_errors_come_before_warnings_and_none_twice() -> None:
    found = check.problems({"zzz": 1, "restapi": {"authentication": {"password": "p"}}})
    assert [problem.error for problem in found] == sorted((problem.error for problem in found), reverse=True)
    assert len(found) == len(set(found)) > 5


def test_addresses_of_one_host_are_fine_for_a_dcs_of_one_host() -> None:
    document = deepcopy(GOOD) | {"sqlite": {"path": "/x"}}
    del document["etcd3"]
    document["restapi"]["connect_address"] = "127.0.0.1:8008"
    assert check.problems(document) == ()


def test_a_socket_that_another_server_has(tmp_path: Path) -> None:
    lock = tmp_path / ".s.PGSQL.5999.lock"
    lock.write_text(f"{os.getpid()}\n{tmp_path}/theirs\n1\n5999\n{tmp_path}\n")
    machine = ThisMachine()
    assert machine.other_server(str(tmp_path), 5999, "/ours") == f"{tmp_path}/theirs"
    assert machine.other_server(str(tmp_path), 5999, f"{tmp_path}/theirs") == ""
    assert machine.other_server(str(tmp_path), 5432, "/ours") == ""


def test_this_machine(tmp_path: Path) -> None:
    (tmp_path / "tool").write_text("")
    (tmp_path / "tool").chmod(0o755)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        assert not ThisMachine().is_port_free("127.0.0.1", port)
    assert ThisMachine().is_port_free("127.0.0.1", port)
    assert not ThisMachine().is_port_free("no such host", port)
    assert ThisMachine().find_binary("tool", str(tmp_path)) == f"{tmp_path}/tool"
    assert ThisMachine().find_binary("other", str(tmp_path)) is None
    assert ThisMachine().entries(str(tmp_path)) == frozenset({"tool"})
    assert ThisMachine().entries(f"{tmp_path}/none") is None
    assert ThisMachine().is_readable(f"{tmp_path}/tool") and not ThisMachine().is_readable(f"{tmp_path}/none")


@pytest.mark.parametrize("key", ["handshake_timeout", "request_timeout"])
def test_a_timeout_of_the_api_is_kept_in_its_range(key: str) -> None:
    for value, seconds in ((None, 10), (2, 2), ("1min", 60), (0, 1), (10**20, 3600)):
        reader = Reader({"restapi": {"listen": "127.0.0.1:8008", key: value}})
        built = build.configuration(reader, source="", run_dir=lambda *_: "", home="~")
        assert getattr(built.rest, key) == seconds
    assert told({f"restapi.{key}": 0}) == []
    assert f"restapi.{key}: must be from 1 to 3600 seconds: 1 is used" in told({f"restapi.{key}": 0}, errors=False)
    assert told({f"restapi.{key}": "soon"}) == [f'restapi.{key}: must be a number, not "soon"']
