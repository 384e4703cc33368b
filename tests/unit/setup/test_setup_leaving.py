"""The last host's server becomes a service of the system."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from pgctl.config.layout import Layout
from pgctl.postgresql.config import own_file
from pgctl.postgresql.config import text as config_text
from pgctl.setup import facts, host, leaving
from pgctl.setup.cli.commands import leave
from pgctl.setup.facts import Server
from pgctl.setup.steps import File


def test_it_keeps_its_settings_and_certificate_and_waits_for_no_standby(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "DEBIAN", str(tmp_path / "debian"))
    data, layout = tmp_path / "it's #1", Layout(str(tmp_path / "pgctl"))
    for directory in (data, Path(layout.directory)):
        directory.mkdir()
    for path in (layout.certificate, layout.key, layout.ca_certificate, data / "pg_hba.conf", data / "pg_ident.conf"):
        Path(path).write_text(Path(path).name)
    (data / "postgresql.base.conf").write_text("timezone = 'Asia/Tokyo'\n")
    wanted = {"synchronous_standby_names": "db2", "work_mem": "7MB", "ssl_key_file": layout.key, "hba_file": "/x"}
    server = facts.debian_server("15/main", 5432, str(data))
    steps = leaving.to_debian(server, config_text.main_file("postgresql.base.conf", None, wanted), layout)
    host.Worker(layout).run(steps)
    values = own_file.values(Path(server.entry_dir, "postgresql.conf"))
    assert (values["timezone"], values["work_mem"], values["data_directory"]) == ("Asia/Tokyo", "7MB", str(data))
    assert [Path(values[name]).read_text() for name in ("ssl_key_file", "hba_file")] == ["host.key", "pg_hba.conf"]
    assert "synchronous_standby_names" not in values and Path(values["ssl_key_file"]).parent == data


def test_a_server_without_a_unit_gets_one_and_a_single_configuration_file():
    server = Server('/srv/50% "full"\nUser=root', 5432, "/opt/pg/bin", leaving.STANDALONE_UNIT)
    settings = config_text.main_file(leaving.BASE, None, {"synchronous_standby_names": "db2", "work_mem": "7MB"})

    def written(settings):
        steps = leaving.to_unit(server, server.data_dir, settings, "work_mem = 1MB", Layout())
        return [step.text for step in steps if isinstance(step, File)]

    merged, unit = written(settings)
    assert [line for line in merged.splitlines() if line[0] != "#"] == ["work_mem = 1MB", "work_mem = '7MB'"]
    assert r'Environment="PGDATA=/srv/50%% \x22full\x22\x0aUser=root"' in unit.splitlines()
    assert written(merged) == [unit], "an interrupted run does not merge again"


@pytest.mark.parametrize(("command", "is_warned"), [("/bin/true", False), ("pgbackrest --config=data.pgbackrest/a", True)])
def test_the_operator_learns_that_scheduled_backups_end(tmp_path, command, is_warned):
    (tmp_path / "postgresql.conf").write_text(f"archive_command = '{command}'\n")
    member = SimpleNamespace(data_dir=str(tmp_path), config_dir="")
    _, fate = leave._hand_over(None, member, (), facts.debian_server("15/main", 5432, str(tmp_path)))
    assert ("nothing takes or expires backups" in fate) == is_warned
