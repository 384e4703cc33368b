"""The check of postgresql.auto.conf leaves the file to ALTER SYSTEM, unless it has to change a line."""

from types import SimpleNamespace

from pgctl.postgresql.process import parameter_check


def test_an_alter_system_during_the_check_is_kept(tmp_path, monkeypatch):
    path = tmp_path / "postgresql.auto.conf"
    path.write_text("work_mem = '8MB'\n")

    def alter_and_reject_nothing(*_):
        path.write_text("work_mem = '16MB'\n")
        return {}

    monkeypatch.setattr(parameter_check, "_rejected_lines_and_libraries", alter_and_reject_nothing)
    assert parameter_check._check_auto_conf(SimpleNamespace(data_dir=tmp_path), 0) == (False, ())
    assert path.read_text() == "work_mem = '16MB'\n"
