"""What a clone is taken to need, the guard that ends it, and what makes it outlive a power cut."""

import shutil
from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.model.server.clone_plan import Volume
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, kept_data, source_size, staging
from pgctl.postgresql.operations.disk_space import Need
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError

MB = 1024**2


@pytest.fixture
def instance(tmp_path, monkeypatch):
    monkeypatch.setattr(disk_space, "_COMPRESSING", frozenset())
    return Instance(PostgresSection(data_dir=str(tmp_path / "data")), "prod", "a", SystemClock(), {})


def test_directories_on_one_file_system_share_its_space(instance, tmp_path):
    (volume,) = disk_space.volumes([Need(instance.data_dir, 1, 2), Need(tmp_path / "not/yet/there", 10, 20)], {})
    assert (volume.least, volume.most, volume.present) == (11, 22, 0)


def test_the_nearest_and_latest_mount_gives_the_type():
    mounts = "/dev/a / ext4 rw 0 0\nx /my\\040pg xfs rw 0 0\ntank /my\\040pg zfs rw 0 0\n"
    assert [disk_space.file_system_type(Path(path), mounts) for path in ("/my pg/data", "/my pg2")] == ["zfs", "ext4"]


def test_what_a_base_backup_leaves_out_is_not_counted():
    copied = ["12", "12.1", "12_vm", "1_init", "a.dump"]
    assert source_size.copied_names([*copied, "1", "1.2", "1_fsm", "t3_99", "t3_99.1", "pgsql_tmp", "pg_wal"]) == copied


def test_the_guard_ends_a_copy_at_the_reserve_or_when_it_announces_too_much(instance, monkeypatch):
    guarded = disk_space.guarded(instance, [Volume(str(instance.data_dir), 500 * MB, 1000 * MB)])
    free = iter([51 * MB, 49 * MB])
    monkeypatch.setattr(shutil, "disk_usage", lambda _: shutil._ntuple_diskusage(1000 * MB, 0, next(free)))
    assert not guarded.cancelled()
    with pytest.raises(ServerError, match="only 49 MB were left"):
        guarded.cancelled()
    guarded.progress("0/400000 kB (0%), 0/1 tablespace")
    with pytest.raises(ServerError, match="there is space for 450 MB"):
        guarded.progress("0/500000 kB (0%), 0/1 tablespace")


def test_kept_data_are_measured_over_several_cycles(instance, tmp_path, monkeypatch):
    monkeypatch.setattr(kept_data, "_PER_CYCLE", 0)
    kept = tmp_path / "data.diverged-1"
    kept.mkdir()
    for name in "ab":
        (kept / name).write_bytes(b"x" * 8192)
    size = sum(path.stat().st_blocks * 512 for path in kept.iterdir())
    reader = kept_data.KeptDataReader()
    assert [reader.read(instance)[0].size for _ in range(4)] == [None, None, size, size]
    shutil.rmtree(kept)
    assert reader.read(instance) == ()


def test_every_rename_is_synced_before_pg_control_is_in_place(tmp_path, monkeypatch):
    data = tmp_path / "data"
    space = tmp_path / "space"
    staged = staging.prepare(data, [], 15)
    for path in (staged / "global", staged / "pg_tblspc", staged / ".pgctl-replaced", space / staged.name / "PG_15_1"):
        path.mkdir(parents=True)
    (staged / "pg_tblspc/1").symlink_to(space / staged.name)
    synced = []
    monkeypatch.setattr(files, "sync_directory", lambda path: synced.append((path, {each.name for each in path.iterdir()})))
    staging.finish(staged)
    assert synced == [
        (space, {"PG_15_1"}),
        (staged / "pg_tblspc", {"1"}),
        (data, {staged.name, "pg_tblspc", "standby.signal"}),
        (data, {"global", "pg_tblspc", "standby.signal"}),
    ]
