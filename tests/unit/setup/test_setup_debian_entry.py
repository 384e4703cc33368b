"""No entry of Debian names the cluster's data, so that `apt purge` cannot delete them; the server keeps its settings."""

import subprocess
import sys
from pathlib import Path

import pytest

from pgctl.config.layout import Layout
from pgctl.postgresql.config import config_text, own_file
from pgctl.primitives.errors import ServerError
from pgctl.setup import repair
from pgctl.setup.system import debian_entry

RELEASED = Path(__file__).with_name("released") / "format-3"


@pytest.fixture(params=["just adopted", "run by an agent"])
def adopted(tmp_path, request):
    entry, data = tmp_path / "etc/15/main", tmp_path / "data"
    (entry / "conf.d").mkdir(parents=True)
    data.mkdir()
    own = f"data_directory = '{data}'\nhba_file = '{entry}/pg_hba.conf'\ninclude_dir 'conf.d'\n"
    if request.param == "run by an agent":
        (entry / "postgresql.base.conf").write_text(own)
        own = config_text.main_file("postgresql.base.conf", None, {"hba_file": f"{entry}/pg_hba.conf", "port": "5432"})
    (entry / "postgresql.conf").write_text(own)
    (entry / "conf.d/own.conf").write_text("timezone = 'Asia/Tokyo'\n")
    (entry / "pg_hba.conf").write_text("local all all peer\n")
    (data / "postmaster.opts").write_text(f'postgres "-D" "{data}" "-c" "config_file={entry}/postgresql.conf"\n')
    return entry, data


def release(entry, data):
    for _ in range(2):
        debian_entry.release(data, data, entry.parents[1])


def test_a_stopped_server_gets_its_files_and_loses_its_entry(adopted):
    entry, data = adopted
    release(entry, data)
    assert not list(entry.parents[1].glob("*/*/postgresql.conf"))
    values = own_file.values(data / "postgresql.conf")
    assert values["timezone"] == "Asia/Tokyo" and not {"data_directory", "hba_file"} & values.keys()
    assert (data / "pg_hba.conf").read_text() == "local all all peer\n"
    assert str(entry) not in (data / "postmaster.opts").read_text()


def test_a_running_server_reads_the_new_files_through_the_old_ones(adopted):
    entry, data = adopted
    words = [sys.executable, "-c", "print(flush=True); input()", f"config_file={entry}/postgresql.conf"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        try:
            server.stdout.readline()
            (data / "postmaster.pid").write_text(f"{server.pid}\n{data}\n1\n5432\n")
            release(entry, data)
            (data / "pg_hba.conf").write_text("changed\n")
            values = own_file.values(entry / "postgresql.conf")
            assert "data_directory" not in values and values["timezone"] == "Asia/Tokyo"
            assert (entry / "pg_hba.conf").read_text() == "changed\n" and not list((entry / "pgdata").iterdir())
        finally:
            server.kill()
    release(entry, data)
    assert not (entry / "postgresql.conf").exists() and (data / "pg_hba.conf").read_text() == "changed\n"


def test_a_clone_in_the_place_of_debians_server_keeps_its_own_files(adopted):
    entry, data = adopted
    (data / "postmaster.opts").write_text(f'postgres "-D" "{data}" "--config-file={data}/postgresql.conf"\n')
    (data / "postgresql.conf").write_text("work_mem = 7MB\n")
    release(entry, data)
    assert not (entry / "postgresql.conf").exists() and own_file.values(data / "postgresql.conf") == {"work_mem": "7MB"}


def test_the_entry_of_another_server_stays_and_so_does_one_that_the_agent_is_told_to_use(adopted):
    entry, data = adopted
    before = (entry / "postgresql.conf").read_text()
    release(entry, data.with_name("other"))
    with pytest.raises(ServerError, match="config_dir is set"):
        debian_entry.release(data, entry, entry.parents[1])
    assert (entry / "postgresql.conf").read_text() == before


def test_etcd_of_an_earlier_release_gets_pre_vote_once_and_keeps_the_operators_choice(tmp_path):
    layout, etcd = Layout(str(tmp_path)), tmp_path / "etcd.conf"
    before = (RELEASED / "etcd.conf").read_text() + "snapshot-count: 7\n"
    etcd.write_text(before)
    repair.repair(layout, None)
    assert etcd.read_text() == before + "pre-vote: true\n"
    Path(layout.etcd_changed).unlink()
    repair.repair(layout, None)
    assert not Path(layout.etcd_changed).exists()
