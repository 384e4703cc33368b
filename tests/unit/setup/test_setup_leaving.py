"""The last host's server becomes one of Debian's."""

from pathlib import Path

from pgctl.config.layout import Layout
from pgctl.postgresql.config import own_file
from pgctl.postgresql.config import text as config_text
from pgctl.setup import facts, host, leaving
from pgctl.setup.facts import DebianServer


def test_it_keeps_its_settings_and_certificate_and_waits_for_no_standby(tmp_path, monkeypatch):
    monkeypatch.setattr(facts, "DEBIAN", str(tmp_path / "debian"))
    data, layout = tmp_path / "it's #1", Layout(str(tmp_path / "pgctl"))
    for directory in (data, Path(layout.directory)):
        directory.mkdir()
    for path in (layout.certificate, layout.key, layout.ca_certificate, data / "pg_hba.conf", data / "pg_ident.conf"):
        Path(path).write_text(Path(path).name)
    (data / "postgresql.base.conf").write_text("timezone = 'Asia/Tokyo'\n")
    wanted = {"synchronous_standby_names": "db2", "work_mem": "7MB", "ssl_key_file": layout.key, "hba_file": "/x"}
    server = DebianServer("15/main", 5432, True, True, str(data))
    steps = leaving.to_debian(server, config_text.main_file("postgresql.base.conf", None, wanted), layout, replaces=False)
    host.Worker(layout).run(steps)
    values = own_file.values(Path(server.directory, "postgresql.conf"))
    assert (values["timezone"], values["work_mem"], values["data_directory"]) == ("Asia/Tokyo", "7MB", str(data))
    assert [Path(values[name]).read_text() for name in ("ssl_key_file", "hba_file")] == ["host.key", "pg_hba.conf"]
    assert "synchronous_standby_names" not in values and Path(values["ssl_key_file"]).parent == data
