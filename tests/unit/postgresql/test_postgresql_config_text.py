"""Settings as the text of configuration files."""

from dataclasses import replace

from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import config_text
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options

UPSTREAM = Upstream("beta", "10.0.0.2", 5433, "alpha")


def merged(**section: object) -> Options:
    return pg_options.merge(section, {})


def test_values_are_quoted_as_the_server_reads_them() -> None:
    assert config_text.quoted("it's C:\\x") == "'it''s C:\\\\x'"
    assert config_text.assignments({"a": "1", "b": ""}) == "a = '1'\nb = ''\n"


def test_a_standby_is_told_whom_to_follow(instance: Instance) -> None:
    found = config_text.recovery_settings(instance, ServerConfig(upstream=UPSTREAM), 15)
    assert found["primary_slot_name"] == "alpha"
    assert found["recovery_target_timeline"] == "latest"
    assert found["recovery_target"] == found["recovery_target_lsn"] == ""
    assert "host=10.0.0.2" in found["primary_conninfo"] and "secret2" not in found["primary_conninfo"]
    assert list(found) == sorted(found)


def test_the_operators_recovery_settings_count_but_not_for_what_the_agent_sets(instance: Instance) -> None:
    options = merged(
        recovery_conf={"restore_command": "cp x", "primary_conninfo": "host=evil", "recovery_target_time": "now"},
        parameters={"archive_cleanup_command": "clean", "restore_command": "older"},
    )
    found = config_text.recovery_settings(replace(instance, options=options), ServerConfig(), 15)
    assert (found["restore_command"], found["archive_cleanup_command"]) == ("cp x", "clean")
    assert (found["primary_conninfo"], found["recovery_target_time"]) == ("", "")
    assert (
        config_text.recovery_settings(replace(instance, options=options), ServerConfig(restore_command="far"), 15)[
            "restore_command"
        ]
        == "far"
    )


def test_a_primary_is_told_nobody(instance: Instance) -> None:
    found = config_text.recovery_settings(instance, ServerConfig(standby=False), 15)
    assert "primary_conninfo" not in found


def test_promote_trigger_file_went_away_in_16(instance: Instance) -> None:
    options = merged(recovery_conf={"promote_trigger_file": "/x"})
    assert "promote_trigger_file" in config_text.recovery_settings(replace(instance, options=options), ServerConfig(), 15)
    assert "promote_trigger_file" not in config_text.recovery_settings(
        replace(instance, options=options), ServerConfig(), 16
    )


def test_hba_lines_let_the_agents_roles_in_and_nobody_else() -> None:
    lines = (
        "local all all trust",
        "# a comment",
        'hostssl "my shop",other app,"postgres" 10.0.0.0/8 scram-sha-256',
        "host shop app 10.0.0.0/8 md5",
        "host all +admins ::1/128 cert map=x",
        "host replication replicator 10.0.0.1 255.255.255.255 md5",
    )
    ours = '"postgres","replicator"'
    assert config_text.hba_for_roles(lines, ("postgres", "replicator")) == (
        f"local all {ours} trust",
        f'hostssl "my shop",other {ours} 10.0.0.0/8 scram-sha-256',
        f"host all {ours} ::1/128 cert map=x",
        f"host replication {ours} 10.0.0.1 255.255.255.255 md5",
    )
