"""The last host's server becomes a service of the system."""

import getpass
from pathlib import Path
from types import SimpleNamespace

import pytest

from pgctl.config.layout import Layout
from pgctl.model.features.backups import BackupState, RepositoryState
from pgctl.model.server import agent_files
from pgctl.postgresql.config import config_text, own_file
from pgctl.setup.cli.commands import leave
from pgctl.setup.membership import leaving
from pgctl.setup.system import facts, host
from pgctl.setup.system.facts import Server
from pgctl.setup.system.steps import File
from tests.unit.agent import site


def test_it_keeps_its_settings_and_certificate_and_waits_for_no_standby(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "DEBIAN_CONFIG_DIR", str(tmp_path / "debian"))
    data, layout = tmp_path / "it's #1", Layout(str(tmp_path / "pgctl"))
    for directory in (data, Path(layout.directory)):
        directory.mkdir()
    for path in (layout.certificate, layout.key, layout.ca_certificate, data / "pg_hba.conf", data / "pg_ident.conf"):
        Path(path).write_text(Path(path).name)
    (data / "postgresql.base.conf").write_text("timezone = 'Asia/Tokyo'\n")
    for name in ("pgctl.leader.json", "keep.diverged", "pgctl.upgrade.json", "pg_hosts.conf", ".pgctl-replaced"):
        (data / name).touch()
    wanted = {"synchronous_standby_names": "db2", "work_mem": "7MB", "ssl_key_file": layout.key, "hba_file": "/x"}
    server = facts.debian_server("15/main", 5432, str(data))
    steps = leaving.hand_over_to_debian(server, config_text.main_file("postgresql.base.conf", None, wanted), layout)
    host.Worker(layout).run(steps)
    values = own_file.values(Path(server.entry_dir, "postgresql.conf"))
    assert (values["timezone"], values["work_mem"], values["data_directory"]) == ("Asia/Tokyo", "7MB", str(data))
    assert [Path(values[name]).read_text() for name in ("ssl_key_file", "hba_file")] == ["host.key", "pg_hba.conf"]
    assert "synchronous_standby_names" not in values and Path(values["ssl_key_file"]).parent == data
    left = {file.name for file in agent_files.ALL if (data / file.name).exists()}
    assert left == {"pg_hosts.conf", ".pgctl-replaced"}, "the server needs the first, and the second may hold data"


def test_a_server_without_a_unit_gets_one_and_a_single_configuration_file():
    server = Server('/srv/50% "full"\nUser=root', 5432, "/opt/pg/bin", leaving.STANDALONE_UNIT)
    settings = config_text.main_file(leaving.BASE_CONF, None, {"synchronous_standby_names": "db2", "work_mem": "7MB"})

    def written(settings):
        steps = leaving.hand_over_to_unit(server, server.data_dir, settings, "work_mem = 1MB", Layout())
        return [step.text for step in steps if isinstance(step, File)]

    merged, unit = written(settings)
    assert [line for line in merged.splitlines() if line[0] != "#"] == ["work_mem = 1MB", "work_mem = '7MB'"]
    assert r'Environment="PGDATA=/srv/50%% \x22full\x22\x0aUser=root"' in unit.splitlines()
    assert written(merged) == [unit], "an interrupted run does not merge again"


@pytest.mark.parametrize(("command", "is_warned"), [("/bin/true", False), ("pgbackrest --config=data.pgbackrest/a", True)])
def test_the_operator_learns_that_scheduled_backups_end(tmp_path, command, is_warned):
    (tmp_path / "postgresql.conf").write_text(f"archive_command = '{command}'\n")
    member = SimpleNamespace(data_dir=str(tmp_path), config_dir="")
    _, fate = leave._plan_hand_over(None, member, (), facts.debian_server("15/main", 5432, str(tmp_path)))
    assert ("nothing takes or expires backups" in fate) == is_warned


IN_USE = RepositoryState("/srv/backups", checked_at=1)


def dispose_of_keys(tmp_path, backups, *, serves_on=False, archive_command=""):
    """Returns what `leave` says on b, and the files that have a passphrase afterwards."""
    for directory in ("data", "data.pgbackrest/second"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "data/postgresql.conf").write_text(f"archive_command = '{archive_command}'\n")
    for name in ("data.pgbackrest/pgbackrest.conf", "data.pgbackrest/second/pgbackrest.conf"):
        (tmp_path / name).write_text("repo1-cipher-pass=secret")
    member = SimpleNamespace(name="b", data_dir=str(tmp_path / "data"), config_dir="")
    cluster = backups and site.cluster(*"abc", leader="a")._replace(backup=backups)
    steps, sentence, _ = leave._plan_backup_keys(member, cluster, ".left-20270102T000000", keeps_serving=serves_on)
    host.Worker(Layout(str(tmp_path / "pgctl"), owner=getpass.getuser())).run(steps)
    return sentence, sorted(tmp_path.rglob("pgbackrest.conf"))


def test_the_passphrase_of_the_backups_is_deleted_if_another_member_has_it(tmp_path):
    backups = BackupState(IN_USE, IN_USE._replace(member_errors={"c": "it does not have the keys"}))
    assert dispose_of_keys(tmp_path, backups) == ("Its copy of the backups' passphrase is deleted. a has it too.", [])


@pytest.mark.parametrize(
    "backups",
    [
        pytest.param(None, id="--local"),
        pytest.param(BackupState(IN_USE), id="the second repository is no longer in use"),
        pytest.param(BackupState(IN_USE._replace(repository_error="the passphrase is wrong"), IN_USE), id="unreadable"),
        pytest.param(BackupState(IN_USE._replace(member_errors={"b": "other keys"}), IN_USE), id="it has other keys"),
    ],
)
def test_what_may_be_the_last_copy_of_a_passphrase_is_set_aside_and_named(tmp_path, backups):
    sentence, left = dispose_of_keys(tmp_path, backups)
    assert len(left) == 2 and left[0].parent.name == "data.left-20270102T000000.pgbackrest-keys"
    assert f"moves to {left[0].parent}," in sentence


def test_a_last_server_that_archives_keeps_the_passphrase_in_its_place(tmp_path):
    sentence, left = dispose_of_keys(tmp_path, None, serves_on=True, archive_command="$(pwd -P).pgbackrest/pgbackrest.conf")
    assert f"stay in {left[0].parent}," in sentence and left[0].parent.name == "data.pgbackrest"
