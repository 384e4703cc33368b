"""A real server copies another one beside its own data, which stay as they are, and changes over to the copy later."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgctl.agent.wiring import FEATURES
from pgctl.model.server.server_state import DiskSpace, Phase
from pgctl.postgresql import files
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.upgrade.agent import on_server
from pgctl.upgrade.postgresql import directories
from tests.contract.pg_fixtures import Member, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def old(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


@pytest.fixture
def new(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    """Of the same version: what the copy is made of does not matter to it."""
    with member(tmp_path, "beta", pg_bindir) as one:
        one.bootstrap()
        one.sql("CREATE TABLE public.kept AS SELECT generate_series(1, 1000) AS id")
        yield one


def copy(one: Member, source: Member, cancelled: object = bool) -> str:
    major = files.known_major(Path(source.section.data_dir))
    server = one.server.for_job(one.progress.append, cancelled)
    return on_server.live_upgrade(server).copy(source.upstream(one), major, soon(60))


def test_a_server_changes_over_to_a_copy_and_gets_what_was_written_since(
    old: Member, new: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where its pg_wal lies elsewhere. A copy that fails leaves nothing, and one that is not needed is removed."""
    data = Path(old.section.data_dir)
    work = directories.work_dir(data)
    stop_fast(old)
    (data / "pg_wal").rename(data.parent / "wal")
    (data / "pg_wal").symlink_to(data.parent / "wal")
    old.server.start(old.primary_conf(), deadline=soon())
    with pytest.raises(ServerError):
        copy(old, new, work.exists)
    assert old.look().upgraded_copy == "unfinished"  # it has no time to remove it
    on_server.live_upgrade(old.server).drop_copy()
    assert not work.exists()
    with monkeypatch.context() as patched, pytest.raises(NotBegun, match="not enough disk space for a copy.*1 kB are left"):
        patched.setattr(files, "disk_space", lambda _: DiskSpace(1024, 10**9, 1024, 10**9))
        copy(old, new)
    assert not work.exists()
    copy(old, new)
    on_server.live_upgrade(old.server).drop_copy()
    assert not work.exists()

    copied = copy(old, new)
    for clean_up in FEATURES.cleanups:  # as an agent does that starts
        clean_up(old.server.instance)
    assert (old.look().phase, old.look().upgraded_copy) == (Phase.PRIMARY, copied) and copied == new.look().system_identifier
    new.sql("INSERT INTO public.kept SELECT generate_series(1001, 3000)")
    new.sql("SELECT pg_switch_wal()")
    new.sql("CHECKPOINT")
    stop_fast(old)
    kept = Path(on_server.live_upgrade(old.server).change_over())
    old.server.start(old.standby_conf(new), deadline=soon())
    assert old.caught_up(new) and old.sql("SELECT count(*) FROM public.kept") == [(3000,)]
    assert (data / "pg_wal").resolve() == data.parent / "wal.upgrade" and old.look().upgraded_copy == ""
    assert on_server.data_upgrade(old.server).remove_former() == [kept] and os.listdir(data.parent / "wal") == []
