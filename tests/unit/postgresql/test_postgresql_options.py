"""`options`: the dynamic section under the local one."""

import pytest

from pgctl.model.settings import managed_parameters
from pgctl.postgresql import pg_options
from pgctl.postgresql.pg_options import Options


def test_a_local_key_replaces_the_dynamic_one_as_a_whole() -> None:
    found = pg_options.merge({"pg_hba": ["b"]}, {"pg_hba": ["a1", "a2"], "recovery_conf": {"restore_command": "x"}})
    assert found.pg_hba == ("b",)
    assert found.recovery_conf == {"restore_command": "x"}


def test_parameters_merge_by_name_whatever_the_case() -> None:
    found = pg_options.merge({"parameters": {"Work_Mem": "2MB"}}, {"parameters": {"work_mem": "1MB", "jit": False}})
    assert found.parameters == {"work_mem": "2MB", "jit": False}


def test_managed_parameters_of_one_host_alone_are_dropped() -> None:
    local = dict.fromkeys(managed_parameters.NAMES, "1")
    assert pg_options.merge({"parameters": local}, {"parameters": {"max_connections": 7}}).parameters == {
        "max_connections": 7
    }


def test_what_only_a_host_may_say_is_not_taken_from_the_store() -> None:
    dynamic = {"data_dir": "/elsewhere", "authentication": {}, "listen": "x", "pgpass": "y", "use_pg_rewind": "on"}
    found = pg_options.merge({}, dynamic)
    assert found.use_pg_rewind
    assert set(found.section) == {"use_pg_rewind", "parameters"}


def test_use_slots_is_the_clusters_to_say() -> None:
    assert pg_options.merge({"use_slots": False}, {"use_slots": True}).section["use_slots"] is True


def test_wrong_shapes_are_read_as_absent() -> None:
    found = pg_options.merge({}, {"parameters": [1], "pg_hba": 5, "callbacks": "x", "pg_ctl_timeout": "soon"})
    assert (found.parameters, found.pg_hba, found.callbacks) == ({}, (), {})
    assert found.pg_ctl_timeout == 60


@pytest.mark.parametrize(("written", "seconds"), [(None, 60), (0, 60), ("", 60), (90, 90), ("2min", 120)])
def test_pg_ctl_timeout(written: object, seconds: float) -> None:
    assert pg_options.merge({}, {"pg_ctl_timeout": written}).pg_ctl_timeout == seconds


def test_replica_methods_in_both_spellings() -> None:
    assert Options().create_replica_methods == ("basebackup",)
    assert pg_options.merge({}, {"create_replica_method": "wal_e, basebackup"}).create_replica_methods == (
        "wal_e",
        "basebackup",
    )
    assert pg_options.merge({"create_replica_methods": ["a"]}, {}).create_replica_methods == ("a",)


def test_replica_methods_as_a_mapping_are_its_names_with_their_options() -> None:
    found = pg_options.merge(
        {"create_replica_methods": {"wal_e": {"command": "x"}, "basebackup": {"checkpoint": "fast"}}}, {}
    )
    assert found.create_replica_methods == ("wal_e", "basebackup")
    assert (found.section["wal_e"], found.section["basebackup"]) == ({"command": "x"}, {"checkpoint": "fast"})


def test_a_roles_own_lines_replace_the_plain_ones() -> None:
    found = pg_options.merge({}, {"pg_hba": ["plain"], "pg_hba_primary": ["own"]})
    assert pg_options.auth_lines_for_role(found, "pg_hba", "primary") == ("own",)
    assert pg_options.auth_lines_for_role(found, "pg_hba", "replica") == ("plain",)


@pytest.mark.parametrize(
    ("given", "accepted", "left_out"),
    [
        (["data-checksums", {"encoding": "UTF8"}], ["--data-checksums", "--encoding=UTF8"], []),
        ([{"max-rate": 100}], ["--max-rate=100"], []),
        ({"max-rate": "'100M'", "verbose": True, "quiet": False}, ["--max-rate=100M", "--verbose"], []),
        ({"max-rate": None, "verbose": None, "label": ""}, ["--verbose"], []),
        (["max-rate", {"checkpoint": "fast"}], ["--checkpoint=fast"], []),
        (["--pgdata=/x", {"pgdata": "/y"}, "label=a"], ["--label=a"], ["pgdata=/x", "pgdata"]),
        (None, [], []),
    ],
)
def test_option_lists_become_arguments(given: object, accepted: list[str], left_out: list[str]) -> None:
    assert pg_options.arguments(given, frozenset({"pgdata"})) == (accepted, left_out)


def test_what_a_hosts_own_file_overrides() -> None:
    """Not what is the same, what it alone has, and what it has no say in."""
    dynamic = {"parameters": {"work_mem": "1MB", "jit": False, "max_connections": 50}, "pg_hba": ["a"], "use_slots": True}
    local = {
        "parameters": {"Work_Mem": "2MB", "jit": False, "port": 5, "max_connections": 9, "log_destination": "stderr"},
        "pg_hba": ["b"],
        "use_slots": False,
        "bin_dir": "/x",
    }
    assert pg_options.overrides(local, dynamic) == ("pg_hba", "parameters.work_mem")


def test_a_list_of_values_becomes_the_text_that_the_server_reads() -> None:
    """The checks of libraries and of socket directories split that text."""
    given = {"shared_preload_libraries": ["a", "b"], "unix_socket_directories": ["/a", "/b"], "broken": ["a", {"b": 1}]}
    assert pg_options.merge({}, {"parameters": given}).parameters == {
        "shared_preload_libraries": "a,b",
        "unix_socket_directories": "/a,/b",
        "broken": ["a", {"b": 1}],
    }
