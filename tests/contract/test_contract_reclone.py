"""A real standby keeps its data until their replacement works, and always keeps its host's own files."""

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server.clone_plan import Volume
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import Replacement
from pgctl.model.server.server_state import Phase
from pgctl.postgresql import files
from pgctl.postgresql.operations import clone, disk_space, replaced_data, source_size, staging
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import member, soon, stop_fast
from tests.contract.services import PATIENCE
from tests.permissions import FOR_PRESENT_DATA, FOR_REPLACED_DATA

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

REQUESTED = Replacement("requested by an operator")
MAY_DELETE_FIRST = REQUESTED._replace(permission=FOR_PRESENT_DATA)


@pytest.fixture
def pair(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        yield alpha.bootstrap(), beta


def with_settings(conf, **settings):
    return replace(conf, postgresql={**conf.postgresql, **settings})


def plan(standby, source):
    return standby.server.plan_clone(source.upstream(), None, loss_accepted=False)


def damage_a_page(primary):
    """Leaves a page of the table `t` with a wrong checksum on the primary's disk."""
    ((path,),) = primary.sql("SELECT pg_relation_filepath('public.t')")
    stop_fast(primary)
    with Path(primary.section.data_dir, path).open("r+b") as table:
        table.seek(8000)
        table.write(b"damaged")
    primary.server.start(primary.primary_conf(), deadline=soon())


def test_the_only_sound_copy_of_a_table_outlives_every_kind_of_failed_clone(pair, tmp_path):
    alpha, beta = pair
    theirs, ours, wal = (tmp_path / name for name in ("theirs", "ours", "wal"))
    theirs.mkdir()
    alpha.sql(f"CREATE TABLESPACE far LOCATION '{theirs}'")
    alpha.sql("CREATE TABLE public.t TABLESPACE far AS SELECT generate_series(1, 1000) AS n")
    options = [{"tablespace-mapping": f"{theirs}={ours}"}, {"waldir": str(wal)}, "no-sync"]
    conf = with_settings(beta.standby_conf(alpha, slot=False), basebackup=options)
    beta.server.clone(alpha.upstream(), conf)
    damage_a_page(alpha)

    assert plan(beta, alpha) == (None, None, None)
    with pytest.raises(ServerError, match="checksum"):
        beta.server.clone(alpha.upstream(), conf, replacing=REQUESTED)

    overwritten = tmp_path / "overwritten"
    in_place = {"command": f"touch {overwritten}", "keep_data": True, "no_params": True}
    delta = with_settings(conf, create_replica_methods=["delta"], delta=in_place)
    with pytest.raises(ServerError, match="cannot be read to its end"):
        beta.server.clone(alpha.upstream(), delta, replacing=MAY_DELETE_FIRST)
    assert not overwritten.exists() and "overwrites them in place" in plan(beta, alpha).data_go_first

    beta.server.start(conf, deadline=soon())
    assert beta.sql("SELECT count(*) FROM public.t") == [(1000,)]
    assert not list(tmp_path.rglob("*replaced*"))

    alpha.sql("TRUNCATE public.t")
    alpha.sql("CHECKPOINT")
    clone.check_source_readable(beta.server.configured(conf), alpha.upstream())
    stop_fast(beta)
    beta.server.clone(alpha.upstream(), conf, replacing=REQUESTED)
    beta.server.start(conf, deadline=soon())
    assert beta.sql("SELECT count(*) FROM public.t") == [(0,)]
    assert Path(beta.look().replaced_data.path).is_dir() and Path(beta.section.data_dir, "pg_wal").resolve() == wal
    beta.server.remove_replaced_data(FOR_REPLACED_DATA)
    assert beta.look().replaced_data is None and not list(tmp_path.rglob("*replaced*"))


def test_the_source_is_measured_and_no_failure_deletes_the_data(pair, tmp_path, monkeypatch):
    alpha, beta = pair
    alpha.sql("CREATE UNLOGGED TABLE public.cache AS SELECT generate_series(1, 100000) AS n")
    Path(alpha.section.data_dir, "forgotten.dump").write_bytes(bytes(3 << 20))
    conf = with_settings(beta.standby_conf(alpha, slot=False), basebackup=["no-sync"])
    beta.server.clone(alpha.upstream(), conf)
    data = Path(beta.section.data_dir)
    measured = source_size.measure(beta.server.configured(conf), alpha.upstream())
    assert measured.data == pytest.approx(files.size_of(data) - files.size_of(data / "pg_wal"), abs=1 << 20)
    (data / "ours").touch()

    def fails(why):
        with pytest.raises(ServerError, match=why):
            beta.server.clone(alpha.upstream(), conf, replacing=MAY_DELETE_FIRST)
        assert (data / "ours").exists() and not list(tmp_path.rglob("*replaced*"))

    with monkeypatch.context() as patch:
        patch.setattr(staging, "finish", lambda _: Path("/dev/full").write_bytes(b"x"))
        fails("No space left")
        patch.setattr(replaced_data, "shelter", lambda *_: os.rmdir(data))
        fails("could not move")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: shutil._ntuple_diskusage(1 << 30, 0, 1 << 20))
    fails("would free only")


def test_a_standby_promoted_by_hand_has_its_commits_counted_and_keeps_its_hosts_files(pair, monkeypatch):
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t (n int)")
    beta.clone_of(alpha)
    for each in pair:
        data = Path(each.section.data_dir)
        (data / "tls").mkdir()
        (data / "server.crt").symlink_to(f"tls/{each.name}.crt")
        for name in (f"tls/{each.name}.crt", "server.key", "tls/ca.pem"):
            (data / name).write_text(each.name)
    conf = beta.standby_conf(alpha)
    conf = with_settings(conf, parameters={**conf.postgresql["parameters"], "ssl_ca_file": "tls/ca.pem"})

    def owners():
        data = Path(beta.section.data_dir)
        return {(data / name).read_text() for name in ("server.crt", "server.key", "tls/ca.pem")}

    beta.sql("SELECT pg_promote()")
    for _ in range(5):
        beta.sql("INSERT INTO public.t VALUES (1)")
    stop_fast(beta)
    assert beta.server.own_wal(alpha.upstream(), Seconds(PATIENCE)).commits == 5

    with monkeypatch.context() as patch, pytest.raises(ServerError, match="before it filled the disk"):
        patch.setattr(disk_space, "volumes", lambda *_: [Volume(beta.section.data_dir, 1 << 29, 1 << 30)])
        patch.setattr(shutil, "disk_usage", lambda _: shutil._ntuple_diskusage(1 << 30, 0, 40 << 20))
        beta.server.rewind(alpha.upstream(), conf)
    beta.server.rewind(alpha.upstream(), conf)
    beta.server.start(conf, deadline=soon())
    assert owners() == {"beta"}
    stop_fast(beta)
    beta.server.clone(alpha.upstream(beta), conf, replacing=REQUESTED)
    beta.server.start(conf, deadline=soon())
    assert owners() == {"beta"} and beta.look().phase is Phase.STANDBY
    assert os.stat(Path(beta.section.data_dir, "server.key")).st_mode & 0o077 == 0


def test_the_next_agent_knows_of_a_reinitialization_that_was_not_finished(pair):
    alpha, beta = pair
    conf = with_settings(beta.standby_conf(alpha, slot=False), basebackup=["no-sync"])
    requested = REQUESTED._replace(requested=True)

    def reported():
        beta.server.failures.clear(Subject.REQUEST)
        beta.server.recover_interrupted_clone()
        return [error.work for error in beta.server.failures.published() if error.subject == Subject.REQUEST]

    beta.server.clone(alpha.upstream(), conf)
    with pytest.raises(ServerError):
        beta.server.clone(alpha.upstream(), with_settings(conf, basebackup=["no-such-option"]), replacing=requested)
    assert reported() == ["reinitialize"]
    beta.server.clone(alpha.upstream(), conf, replacing=requested)
    assert reported() == []
