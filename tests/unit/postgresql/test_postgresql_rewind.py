"""pg_rewind's command line."""

import stat
from dataclasses import replace
from pathlib import Path

from pgctl.config.sections import Credentials
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import login, rewind

SOURCE = Upstream("beta", "10.0.0.2", 5433)


def test_rewind_without_secrets(instance: Instance) -> None:
    words = rewind.command(instance, SOURCE, ServerConfig())
    assert words == [
        "/pg/bin/pg_rewind",
        f"--target-pgdata={instance.section.data_dir}",
        "--source-server=dbname=postgres user=postgres host=10.0.0.2 port=5433 target_session_attrs=read-write",
        "--progress",
    ]


def test_the_password_of_a_key_is_in_a_file_and_not_on_the_command_line(instance: Instance) -> None:
    role = Credentials("rep", "secret", {"sslkey": "/k", "sslpassword": "of the key"})
    secured = replace(instance, section=replace(instance.section, replication=role, superuser=role, rewind=role))
    text = " ".join(rewind.command(secured, SOURCE, ServerConfig()))
    assert "sslkey=/k" in text and "service=pgctl" in text and "of the key" not in text
    with login.files_for([("10.0.0.2", 5433)], role) as environment:
        file = Path(environment["PGSERVICEFILE"])
        assert file.read_text() == "[pgctl]\nsslpassword=of the key\n" and stat.S_IMODE(file.stat().st_mode) == 0o600
    assert not file.exists()


def test_rewind_restores_wal_where_it_can(instance: Instance, tmp_path: Path) -> None:
    own = pg_options.merge({"recovery_conf": {"restore_command": "cp"}, "rewind": ["debug", {"dry-run": True}]}, {})
    assert rewind.command(replace(instance, options=own), SOURCE, ServerConfig())[-2:] == ["--restore-target-wal", "--debug"]
    moved = pg_options.merge({"recovery_conf": {"restore_command": "cp"}, "config_base_name": "main"}, {})
    assert f"--config-file={tmp_path}/main.conf" in rewind.command(replace(instance, options=moved), SOURCE, ServerConfig())
    (tmp_path / "PG_VERSION").write_text("14\n")
    words = rewind.command(replace(instance, options=moved), SOURCE, ServerConfig())
    assert not [word for word in words if word.startswith(("--config-file", "--restore-target-wal"))]
