"""The configuration files of a data directory."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.config.sections import Credentials, PostgresSection
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.config import config_files, config_text, paths, settings_copy
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import host_files
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError

UPSTREAM = Upstream("beta", "10.0.0.2", 5433, "alpha")


@pytest.fixture
def instance(tmp_path: Path) -> Instance:
    data = tmp_path / "data"
    data.mkdir(mode=0o700)
    (data / "PG_VERSION").write_text("15\n")
    (data / "postgresql.conf").write_text("shared_buffers = '1MB'\n")
    section = PostgresSection(str(data), pgpass=str(tmp_path / "pgpass"), replication=Credentials("rep", "pw"))
    return Instance(section, "main", "alpha", SystemClock(), {})


def merged(**section: object) -> Options:
    return pg_options.merge(section, {})


def test_what_the_agent_decides_on_is_taken_out_of_auto_conf(instance: Instance, caplog: pytest.LogCaptureFixture) -> None:
    """The names of synchronous standbys only where the cluster decides on them."""
    auto, names = Path(instance.section.data_dir) / "postgresql.auto.conf", "synchronous_standby_names = 'x'\n"
    kept = "# Do not edit\nwork_mem = '1MB'\n"
    auto.write_text(kept + names + "primary_conninfo = 'host=a'\nRecovery_Target_Timeline='3'\n")
    assert config_files.write(instance, ServerConfig(standby=False))
    assert auto.read_text() == kept + names
    assert "agent sets them: primary_conninfo, recovery_target_timeline" in caplog.text
    assert config_files.write(instance, ServerConfig(standby=False, sync_names='"b"'))
    assert auto.read_text() == kept
    assert not config_files.write(instance, ServerConfig(standby=False, sync_names='"b"'))


def test_all_files_of_a_standby(instance: Instance) -> None:
    own = merged(pg_hba=["local all all trust"], parameters={"work_mem": "2MB"})
    assert config_files.write(replace(instance, options=own), ServerConfig(upstream=UPSTREAM))
    data = instance.data_dir
    main = (data / "postgresql.conf").read_text()
    assert main.startswith(config_text.HEADER + config_text.SIGNATURE + "include 'postgresql.base.conf'\n")
    assert f"hba_file = '{data}/pg_hba.conf'" in main and "work_mem = '2MB'" in main
    assert (data / "postgresql.base.conf").read_text() == "shared_buffers = '1MB'\n"
    assert (data / "pg_hba.conf").read_text() == config_text.HEADER + "local all all trust\n"
    assert (data / "standby.signal").read_text() == ""
    assert instance.pgpass.read_text() == "10.0.0.2:5433:*:rep:pw\n"
    assert instance.pgpass.stat().st_mode & 0o777 == (data / "postgresql.conf").stat().st_mode & 0o777 == 0o600


def test_writing_again_changes_nothing(instance: Instance) -> None:
    config_files.write(instance, ServerConfig(upstream=UPSTREAM))
    before = {path: path.stat().st_mtime_ns for path in instance.data_dir.iterdir()}
    assert not config_files.write(instance, ServerConfig(upstream=UPSTREAM))
    assert {path: path.stat().st_mtime_ns for path in instance.data_dir.iterdir()} == before


def test_whom_it_follows_is_no_matter_for_its_next_start(instance: Instance) -> None:
    def written(options: Options, conf: ServerConfig) -> str:
        assert config_files.write(replace(instance, options=options), conf)
        return config_files.text_without_upstream(replace(instance, options=options))

    follows = written(merged(), ServerConfig(upstream=UPSTREAM))
    assert written(merged(), ServerConfig(upstream=replace(UPSTREAM, host="10.0.0.3", slot="b"))) == follows
    assert written(merged(), ServerConfig(standby=False)) == follows
    for changed in (merged(parameters={"work_mem": "2MB"}), merged(pg_hba=["local all all trust"])):
        assert written(changed, ServerConfig(standby=False)) != follows


def test_a_primary_has_no_signal_file(instance: Instance) -> None:
    config_files.write(instance, ServerConfig(upstream=UPSTREAM))
    (instance.data_dir / "recovery.signal").touch()
    assert config_files.write(instance, ServerConfig(standby=False))
    assert not list(instance.data_dir.glob("*.signal"))


@pytest.mark.parametrize(("conf", "command"), [({"archive": False}, ""), ({"discard_log": True}, "true")])
def test_a_server_that_only_follows_archives_nothing(instance: Instance, conf: dict[str, bool], command: str) -> None:
    options = merged(parameters={"archive_mode": "on", "archive_command": "cp %p /archive/%f"})
    wanted = config_files.settings(replace(instance, options=options), ServerConfig(standby=False, closed=True, **conf))
    assert (wanted["archive_command"], wanted["default_transaction_read_only"]) == (command, "on")


def test_a_file_that_the_operator_named_is_left_alone(instance: Instance) -> None:
    own = merged(pg_hba=["local all all trust"], parameters={"hba_file": "mine.conf"})
    config_files.write(replace(instance, options=own), ServerConfig())
    assert not (instance.data_dir / "pg_hba.conf").exists()
    assert f"hba_file = '{instance.data_dir}/mine.conf'" in (instance.data_dir / "postgresql.conf").read_text()


def test_our_own_file_may_be_named_too(instance: Instance) -> None:
    for named in ("pg_hba.conf", f"{instance.data_dir}/pg_hba.conf", f"{instance.data_dir}/../data/pg_hba.conf"):
        (instance.data_dir / "pg_hba.conf").unlink(missing_ok=True)
        own = merged(pg_hba=["local all all trust"], parameters={"hba_file": named})
        config_files.write(replace(instance, options=own), ServerConfig())
        assert (instance.data_dir / "pg_hba.conf").read_text() == config_text.HEADER + "local all all trust\n"


def test_a_relative_socket_directory_is_in_the_data_directory(instance: Instance) -> None:
    options = merged(parameters={"unix_socket_directories": ".., /run/x,@y"})
    assert replace(instance, options=options).socket_directories == (instance.data_dir / "..", Path("/run/x"))


def test_custom_conf_takes_the_base_files_place(instance: Instance) -> None:
    config_files.write(replace(instance, options=merged(custom_conf="/etc/mine.conf")), ServerConfig())
    assert "include '/etc/mine.conf'" in (instance.data_dir / "postgresql.conf").read_text()
    assert not (instance.data_dir / "postgresql.base.conf").exists()


def test_a_config_dir_elsewhere(instance: Instance, tmp_path: Path) -> None:
    elsewhere = tmp_path / "etc"
    elsewhere.mkdir()
    moved = replace(instance, section=replace(instance.section, config_dir=str(elsewhere)))
    config_files.write(moved, ServerConfig())
    assert sorted(path.name for path in elsewhere.iterdir()) == ["pg_ident.conf", "postgresql.base.conf", "postgresql.conf"]
    assert (instance.data_dir / "standby.signal").exists()


def test_a_restored_directory_keeps_its_own_recovery(instance: Instance) -> None:
    (instance.data_dir / "recovery.signal").touch()
    (instance.data_dir / "postgresql.auto.conf").write_text("restore_command = 'x'\n")
    config_files.write(instance, ServerConfig(standby=False), {"recovery_target_name": "before"})
    assert (instance.data_dir / "recovery.signal").exists()
    assert "restore_command" in (instance.data_dir / "postgresql.auto.conf").read_text()
    assert "recovery_target_name = 'before'" in (instance.data_dir / "postgresql.conf").read_text()


@pytest.mark.parametrize("own_file", [False, True])
def test_the_archive_tells_a_standby_no_timelines(instance: Instance, own_file: bool) -> None:
    """But for those of a remote primary. The command may stand in the operator's own file."""
    if own_file:
        (instance.data_dir / "postgresql.conf").write_text("restore_command = 'cp /archive/%f %p'\n")
    options = merged() if own_file else merged(recovery_conf={"restore_command": "cp /archive/%f %p"})
    config_files.write(replace(instance, options=options), ServerConfig())
    written = config_files.settings(replace(instance, options=options), ServerConfig())["restore_command"]
    assert written.startswith("case %f in *.history)") and written.endswith("; cp /archive/%f %p")
    assert config_files.restore_command(replace(instance, options=options)) == "cp /archive/%f %p"
    remote = config_files.settings(replace(instance, options=options), ServerConfig(archive_tells_timelines=True))
    assert remote.get("restore_command", "cp /archive/%f %p") == "cp /archive/%f %p"


def test_the_clusters_settings_are_kept_beside_the_data(instance: Instance) -> None:
    """As Patroni keeps them; while the store does not know them the copy stays, and one that is broken counts as none."""
    copy = instance.data_dir / "patroni.dynamic.json"
    config_files.write(instance, ServerConfig(settings={"ttl": 20, "slots": {"feed": None}}))
    assert copy.read_text() == '{"ttl":20,"slots":{"feed":null}}'
    assert not config_files.write(instance, ServerConfig())
    assert settings_copy.read(instance.data_dir) == {"ttl": 20, "slots": {"feed": None}}
    since = settings_copy.written_at(instance.data_dir)
    assert since == int(copy.stat().st_mtime)
    os.utime(copy, (1, 1))  # as by a restore by hand
    assert settings_copy.written_at(instance.data_dir) == since
    copy.write_text('{"ttl":30}')  # by another program: it is not known since when
    assert settings_copy.written_at(instance.data_dir) is None
    copy.write_text("{")
    assert settings_copy.read(instance.data_dir) is None


def test_an_adopted_servers_own_files_are_the_ones_written(instance: Instance, tmp_path: Path) -> None:
    """Unless postmaster.opts came with a copy of another data directory, or config_dir says otherwise."""
    etc, data = tmp_path / "etc", instance.data_dir
    etc.mkdir()
    main = etc / "postgresql.conf"
    main.write_text(f"hba_file = '{etc}/hba'\n#ident_file = '/nowhere'\n")
    (etc / "hba").touch()
    (data / "postmaster.opts").write_text(f'/pg/bin/postgres "-D" "{data}" "-c" "config_file={main}"\n')
    for own in (merged(), merged(custom_conf=str(main))):
        assert paths.main(replace(instance, options=own)) == main
        assert paths.included(replace(instance, options=own)) == "postgresql.base.conf"
    assert paths.included(replace(instance, options=merged(custom_conf="/etc/mine.conf"))) == "/etc/mine.conf"
    config_files.write(replace(instance, options=merged(custom_conf=str(main))), ServerConfig())
    assert (etc / "postgresql.base.conf").read_text().startswith("hba_file")
    assert paths.auth_file(instance, "hba") == etc / "hba"
    assert paths.auth_file(instance, "ident") == etc / "pg_ident.conf"
    elsewhere = replace(instance, section=replace(instance.section, config_dir=str(tmp_path)))
    assert paths.main(elsewhere) == tmp_path / "postgresql.conf"
    (data / "postmaster.opts").write_text(f'/pg/bin/postgres "-D" "/other/data" "--config-file={main}"\n')
    assert paths.main(instance) == data / "postgresql.conf"


def test_the_copy_keeps_the_last_settings_that_could_be_used(instance: Instance) -> None:
    settings_copy.write(instance.data_dir, {"ttl": 20})
    settings_copy.write(instance.data_dir, {"ttl": 10**15})
    assert settings_copy.read(instance.data_dir) == {"ttl": 20}


def test_a_password_file_without_a_directory_is_a_server_error(instance: Instance, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    instance = replace(instance, section=replace(instance.section, pgpass=str(tmp_path / "file" / "run" / "pgpass")))
    with pytest.raises(ServerError, match="pgpass"):
        config_files.write(instance, ServerConfig(standby=True, upstream=UPSTREAM))


@pytest.mark.parametrize(("major", "is_written"), [(18, False), (19, True)])
def test_pg_hosts_is_written_for_the_role_from_version_19_on(instance: Instance, major: int, is_written: bool) -> None:
    (instance.data_dir / "PG_VERSION").write_text(f"{major}\n")
    instance = replace(instance, options=merged(pg_hosts=["* a.crt a.key"], pg_hosts_replica=["* b.crt b.key"]))
    path = instance.data_dir / "pg_hosts.conf"
    for conf, line in ((ServerConfig(standby=False), "* a.crt a.key"), (ServerConfig(upstream=UPSTREAM), "* b.crt b.key")):
        config_files.write(instance, conf)
        assert files.read_text(path) == (f"{config_text.HEADER}{line}\n" if is_written else None)
        assert config_files.read_parameters(instance).get("hosts_file") == (str(path) if is_written else None)
    assert config_files.write(replace(instance, options=merged(pg_hosts=["* c.crt c.key"])), conf) is is_written


@pytest.mark.parametrize("section", [{}, {"pg_hosts": ["* a.crt a.key"], "parameters": {"hosts_file": "mine.conf"}}])
def test_the_operators_own_pg_hosts_is_left_alone(instance: Instance, section: dict[str, object]) -> None:
    (instance.data_dir / "PG_VERSION").write_text("19\n")
    own = [instance.data_dir / name for name in ("pg_hosts.conf", "mine.conf")]
    for path in own:
        path.write_text("mine")
    config_files.write(replace(instance, options=merged(**section)), ServerConfig(standby=False))
    assert [path.read_text() for path in own] == ["mine", "mine"]


def test_a_host_keeps_its_pg_hosts_and_the_files_that_it_names(instance: Instance) -> None:
    instance = replace(instance, options=merged(pg_hosts_replica=["* later.crt later.key"]))
    own = {
        "pg_hosts.conf": 'a.example, b.example a.crt \\\n "a 1.key" ca.pem "cat other" # other\ninclude_dir more\n"x other',
        "more/b.conf": "include ../pg_hosts.conf\n/no_sni/ b.crt b.key\n",
        **dict.fromkeys(("a.crt", "a 1.key", "ca.pem", "b.crt", "b.key", "later.crt", "later.key", "other"), "own"),
    }
    (instance.data_dir / "more").mkdir()
    for name, text in own.items():
        (instance.data_dir / name).write_text(text)
    host_files.save(instance)
    for name in own:
        (instance.data_dir / name).write_text("the source's")
    host_files.restore(instance)
    assert {name: (instance.data_dir / name).read_text() for name in own} == own | {"other": "the source's"}
