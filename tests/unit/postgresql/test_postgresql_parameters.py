"""`parameters`: managed ones and their bounds, and all that a `ServerConfig` wants."""

from dataclasses import replace

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import ControlData
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import parameters
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock

INSTANCE = Instance(PostgresSection("/data", ("10.0.0.1", "localhost"), 5433), "main", "alpha", SystemClock(), {})


def managed(**given: object) -> dict[str, str]:
    return parameters.managed(replace(INSTANCE, options=pg_options.merge({}, {"parameters": given})), 18)


def test_defaults() -> None:
    assert managed() == {
        "listen_addresses": "10.0.0.1,localhost",
        "port": "5433",
        "cluster_name": "main",
        "hot_standby": "on",
        "wal_level": "replica",
        "max_connections": "100",
        "max_wal_senders": "10",
        "max_worker_processes": "8",
        "max_prepared_transactions": "0",
        "max_locks_per_transaction": "64",
        "max_replication_slots": "10",
        "track_commit_timestamp": "off",
        "wal_log_hints": "on",
    }


@pytest.mark.parametrize(
    ("name", "value", "used"),
    [
        ("max_connections", 25, "25"),
        ("max_connections", "0x80", "128"),
        ("max_connections", 24, "100"),
        ("max_connections", "many", "100"),
        ("max_connections", True, "100"),
        ("wal_level", "LOGICAL", "logical"),
        ("wal_level", "hot_standby", "replica"),
        ("wal_level", "minimal", "replica"),
        ("hot_standby", False, "on"),
        ("track_commit_timestamp", "yes", "on"),
        ("wal_log_hints", "off", "off"),
        ("wal_log_hints", "maybe", "on"),
        ("port", 1, "5433"),
        ("listen_addresses", "*", "10.0.0.1,localhost"),
    ],
)
def test_an_unacceptable_value_gives_the_default(name: str, value: object, used: str) -> None:
    assert managed(**{name: value})[name] == used


@pytest.mark.parametrize(
    ("given", "used"),
    [
        ({}, "128MB"),
        ({"wal_keep_segments": 64}, "1024MB"),
        ({"wal_keep_segments": 0}, "128MB"),
        ({"wal_keep_size": "1GB", "wal_keep_segments": 64}, "1GB"),
        ({"wal_keep_size": 64}, "64"),
        ({"wal_keep_size": "8MB"}, "128MB"),
        ({"wal_keep_size": 0}, "0"),
    ],
)
def test_wal_keep_size(given: dict[str, object], used: str) -> None:
    found = parameters.for_main_file(
        replace(INSTANCE, options=pg_options.merge({}, {"parameters": given})), ServerConfig(), 18
    )
    assert found["wal_keep_size"] == used
    assert "wal_keep_segments" not in found
    assert "wal_keep_size" not in managed(**given)


def test_synchronous_names_are_the_clusters_or_the_operators() -> None:
    own = pg_options.merge({"parameters": {"synchronous_standby_names": "mine"}}, {})
    name = "synchronous_standby_names"
    assert parameters.for_main_file(replace(INSTANCE, options=own), ServerConfig(), 18)[name] == "mine"
    assert (
        parameters.for_main_file(replace(INSTANCE, options=own), ServerConfig(sync_names="ANY 1 (a,b)"), 18)[name]
        == "ANY 1 (a,b)"
    )
    assert name not in parameters.for_main_file(replace(INSTANCE, options=own), ServerConfig(sync_names=""), 18)


def test_role_parameters_apply_to_their_role_and_never_to_managed_ones() -> None:
    given = {"parameters_primary": {"work_mem": "9MB", "max_connections": 7}, "parameters_standby_leader": {"jit": True}}
    found = pg_options.merge({"parameters": {"work_mem": "1MB"}}, given)
    primary = parameters.for_main_file(replace(INSTANCE, options=found), ServerConfig(standby=False), 18)
    replica = parameters.for_main_file(replace(INSTANCE, options=found), ServerConfig(), 18)
    leader = parameters.for_main_file(
        replace(INSTANCE, options=found), ServerConfig(upstream=Upstream("r", "h", 1, remote=True)), 18
    )
    assert (primary["work_mem"], replica["work_mem"], leader["jit"]) == ("9MB", "1MB", "on")
    assert primary["max_connections"] == "100" and "jit" not in replica


def test_recovery_settings_and_paths_are_left_out() -> None:
    given = {"restore_command": "x", "hba_file": "y", "config_file": "z", "search_path": ["a", "b"]}
    found = parameters.for_main_file(
        replace(INSTANCE, options=pg_options.merge({"parameters": given}, {})), ServerConfig(hot_standby_feedback=True), 18
    )
    assert not {"restore_command", "hba_file", "config_file"} & set(found)
    assert (found["search_path"], found["hot_standby_feedback"]) == ("a,b", "on")


def test_a_standby_does_not_undercut_its_primary() -> None:
    control = ControlData("shut down", "1", Lsn(1), 1, settings=(("max_connections", "200"), ("max_wal_senders", "5")))
    raised = parameters.raised_to_control_data(managed(), control)
    assert (raised["max_connections"], raised["max_wal_senders"]) == ("200", "10")
    assert parameters.raised_to_control_data(managed(), None) == managed()


def test_the_default_is_the_versions_own():
    """PostgreSQL 19 counts locks more exactly, and keeps room for more of them."""
    name = "max_locks_per_transaction"
    assert [parameters.managed(INSTANCE, major)[name] for major in (13, 18, 19)] == [
        "64",
        "64",
        "128",
    ]
