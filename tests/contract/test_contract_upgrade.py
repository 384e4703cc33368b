"""The data of a real server become those of a later version, and are all of one version after a crash at any instant."""

import multiprocessing
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest

from pgctl.model.server.server_state import Phase
from pgctl.postgresql import programs
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.agent import on_server
from pgctl.upgrade.postgresql import column_marks, directories
from tests.contract.full_disk import fill
from tests.contract.logical_servers import LOGICAL, dsn, open_on
from tests.contract.pg_fixtures import BOOTSTRAP, CLOCK, Member, member, soon, stop_fast, upgrade_as_agent

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def create(one: Member, statement: str) -> None:
    """Creates a table without the option `pg_attver` on its columns, which the later version may not know."""
    one.sql(statement)
    column_marks.remove_from_catalogs(open_on(one), soon(30))


@pytest.fixture
def old(tmp_path: Path, bin_dir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", bin_dir) as one:
        one.bootstrap()
        create(one, "CREATE TABLE public.kept AS SELECT generate_series(1, 1000) AS id")
        yield one


def serves(one: Member) -> int:
    """Starts it with what is there; its major version. All rows are there."""
    one.server.start(one.primary_conf(), deadline=soon(60))
    assert one.sql("SELECT count(*), sum(id) FROM public.kept") == [(1000, 500500)]
    ((version,),) = one.sql("SELECT current_setting('server_version_num')::int / 10000")
    assert isinstance(version, int)
    return version


def beside(one: Member) -> list[str]:
    """What the upgrade has left beside the data directory."""
    data = Path(one.section.data_dir)
    return sorted(path.name for path in data.parent.iterdir() if path.name.startswith("data."))


@pytest.mark.slow
def test_the_data_become_those_of_a_later_version_and_a_standby_is_cloned_from_them(
    old: Member, to: int, tmp_path: Path, bin_dir: Path
) -> None:
    data = Path(old.section.data_dir)
    (data / "server.key").write_text("mine", encoding="utf-8")
    before = old.look()
    identifier = on_server.data_upgrade(old.server).prepare(to, soon(120))
    assert old.look().prepared_upgrade == identifier and old.look().phase is Phase.PRIMARY
    stop_fast(old)
    kept = on_server.data_upgrade(old.server).upgrade(0, soon(240))
    assert old.look().system_identifier == identifier != before.system_identifier
    assert serves(old) == to
    now = old.look()
    assert (now.timeline, now.prepared_upgrade) == ((before.timeline or 0) + 1, "")
    assert (now.lsn or 0) > (before.lsn or 0) and (data / "server.key").read_text() == "mine"
    assert old.server.timeline_history(now.timeline or 0), "who follows asks for it"
    with member(tmp_path, "beta", bin_dir) as standby:
        standby.clone_of(old)
        old.sql("INSERT INTO public.kept VALUES (1001)")
        assert standby.caught_up(old)
        assert standby.sql("SELECT count(*) FROM public.kept") == [(1001,)]
    assert beside(old) == [kept.name]
    assert on_server.data_upgrade(old.server).remove_former() == [kept] and beside(old) == []


def test_a_failing_pg_upgrade_leaves_the_old_version_whole(old: Member, to: int) -> None:
    on_server.data_upgrade(old.server).prepare(to, soon(120))
    stop_fast(old)
    shutil.rmtree(directories.new_data_dir(Path(old.section.data_dir)) / "pg_xact")
    with pytest.raises(ServerError, match="pg_upgrade failed"):
        on_server.data_upgrade(old.server).upgrade(0, soon(240))
    assert beside(old) == [] and serves(old) != to


@pytest.mark.slow
def test_a_failed_last_check_undoes_a_finished_pg_upgrade(old: Member, to: int) -> None:
    def refuse() -> None:
        raise ServerError("the DCS is full")

    on_server.data_upgrade(old.server).prepare(to, soon(120))
    stop_fast(old)
    with pytest.raises(ServerError, match="the DCS is full"):
        on_server.data_upgrade(old.server).upgrade(0, soon(240), refuse)
    assert beside(old) == [] and serves(old) != to


def test_what_pg_upgrade_objects_to_is_told_while_the_server_serves(old: Member, to: int) -> None:
    create(old, "CREATE TABLE public.names_a_function (called regproc)")
    with pytest.raises(NotBegun, match="names_a_function"):
        on_server.data_upgrade(old.server).prepare(to, soon(120))
    assert beside(old) == [] and old.look().phase is Phase.PRIMARY


def test_definitions_that_the_new_version_does_not_take_are_named_while_the_server_serves(old: Member, to: int) -> None:
    """pg_upgrade would fail at them halfway. Here an index whose function finds another one by the search_path."""
    old.sql("CREATE ROLE somebody IN ROLE pg_monitor PASSWORD 'hidden'")
    old.sql('CREATE DATABASE "it\'s another"')
    assert on_server.report(old.server, to, Seconds(120), bool).refused == ()
    old.sql(
        "SET search_path = public;"
        "CREATE FUNCTION half(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 / 2';"
        "CREATE FUNCTION quarter(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT half($1) / 2';"
        "CREATE INDEX quarters ON kept (quarter(id)); COMMENT ON INDEX quarters IS 'q'"
    )
    found = on_server.report(old.server, to, Seconds(120), bool)
    assert found.refused == ("INDEX quarters in postgres: function half(integer) does not exist",)
    assert (found.pg_upgrade, found.not_run) == ("", None) and old.look().phase is Phase.PRIMARY


def test_the_mark_on_columns_is_removed_from_a_copy(old: Member) -> None:
    """Here by hand, for only some minor versions write it."""
    old.sql("CREATE TABLE public.marked (both_set int, marked int, set_only int)")
    for column, options in (("both_set", "{n_distinct=5,pg_attver=22117640}"), ("marked", "{pg_attver=1}")):
        old.sql(f"UPDATE pg_attribute SET attoptions = '{options}' WHERE attname = '{column}'")
    old.sql("ALTER TABLE public.marked ALTER set_only SET (n_distinct = 7)")
    column_marks.remove_from_catalogs(open_on(old), soon(30))
    marked = "attrelid = 'public.marked'::regclass AND attoptions IS NOT NULL"
    left = f"SELECT attname, attoptions::text FROM pg_attribute WHERE {marked}"
    assert sorted(old.sql(left)) == [("both_set", "{n_distinct=5}"), ("set_only", "{n_distinct=7}")]


def test_no_mark_is_taken_from_a_server_that_serves(old: Member, to: int) -> None:
    """PostgreSQL reads composite values by it. A new version that does not know it is refused."""
    old.sql("CREATE TYPE public.pair AS (a int, b int)")
    old.sql("UPDATE pg_attribute SET attoptions = '{pg_attver=1}' WHERE attrelid = 'public.pair'::regclass")
    upgrade = on_server.data_upgrade(old.server)
    known = column_marks.is_supported_by(programs.with_major(upgrade.instance, to))
    with nullcontext() if known else pytest.raises(NotBegun, match="does not know the mark of row types: in postgres"):
        upgrade.prepare(to, soon(120))
    assert old.sql("SELECT DISTINCT attoptions::text FROM pg_attribute WHERE attrelid = 'public.pair'::regclass") == [
        ("{pg_attver=1}",)
    ]


SLOTS = """SELECT slot_name, plugin, database, two_phase, failover FROM pg_replication_slots
WHERE slot_type = 'logical' AND wal_status = 'reserved' ORDER BY 1"""


@pytest.mark.pg(">= 17")
def test_consumers_of_logical_slots_get_every_change_once(old: Member, to: int, tmp_path: Path) -> None:
    """One that has not confirmed everything ends the upgrade, as the new version does not have its changes."""
    old.sql("ALTER SYSTEM SET autovacuum = off")  # the commit of an ANALYZE would be one that `spare` has not confirmed
    old.server.restart(old.primary_conf(postgresql=LOGICAL), deadline=soon())
    old.sql("CREATE DATABASE other")
    old.sql("SELECT pg_create_logical_replication_slot('feed', 'test_decoding', false, true)")
    old.sql("SELECT pg_create_logical_replication_slot('spare', 'pgoutput', false, false, true)")
    slots = old.sql(SLOTS)
    assert slots == [("feed", "test_decoding", "postgres", True, False), ("spare", "pgoutput", "postgres", False, True)]
    received = tmp_path / "received"

    def write(first: int) -> None:
        old.sql(f"INSERT INTO public.kept SELECT generate_series({first}, {first + 9})")

    upgrade = on_server.data_upgrade(old.server)
    write(1001)
    upgrade.prepare(to, soon(120))
    stop_fast(old)
    with pytest.raises(ServerError, match="feed"):
        upgrade.upgrade(0, soon(240))
    old.server.start(old.primary_conf(postgresql=LOGICAL), deadline=soon(60))

    words = [f"{old.section.bin_dir}/pg_recvlogical", "-d", dsn(old, "postgres"), "--start", "--slot=feed", "-f", received]
    with subprocess.Popen(words) as consumer, ExitStack() as stack:
        stack.callback(consumer.terminate)
        write(1011)
        old.sql("SELECT pg_replication_slot_advance('spare', pg_current_wal_lsn())")
        upgrade.prepare(to, soon(120))
        stop_fast(old)
        upgrade.upgrade(0, soon(240))
        old.server.start(old.primary_conf(postgresql=LOGICAL), deadline=soon(60))
        assert old.sql(SLOTS) == slots
        write(1021)
        until = soon(30)
        while "[integer]:1030" not in received.read_text("utf-8") and soon(0) < until:
            CLOCK.sleep(Seconds(0.05))
    assert re.findall(r"id\[integer\]:(\d+)", received.read_text("utf-8")) == [str(n) for n in range(1001, 1031)]


@pytest.mark.slow
def test_after_a_crash_at_any_rename_the_data_are_all_of_one_version(
    old: Member, to: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each time one rename or mark later than before, until the upgrade comes to its end."""

    class PowerFails(BaseException):
        pass

    steps = 0

    def limited(function):
        def call(*arguments, **named):
            nonlocal steps
            steps -= 1
            if steps < 0:
                raise PowerFails
            return function(*arguments, **named)

        return call

    versions = []
    for number in range(20):
        on_server.data_upgrade(old.server).prepare(to, soon(120))
        stop_fast(old)
        with monkeypatch.context() as patched:
            steps = number
            patched.setattr(Path, "rename", limited(Path.rename))
            patched.setattr(directories.files, "write", limited(directories.files.write))
            try:
                on_server.data_upgrade(old.server).upgrade(0, soon(240))
            except PowerFails:
                pass
            else:
                break
        said = directories.clean_up(on_server.data_upgrade(old.server).instance)
        versions.append(serves(old))
        assert said in ("", str(versions[-1])) and directories.clean_up(on_server.data_upgrade(old.server).instance) == ""
        if versions[-1] == to:
            break
    assert len(set(versions)) == 2, versions


@pytest.mark.slow
def test_a_pg_upgrade_whose_agent_was_killed_is_ended_and_undone(old: Member, to: int) -> None:
    """It would go on by itself, and link files of a server that runs again."""
    on_server.data_upgrade(old.server).prepare(to, soon(120))
    stop_fast(old)
    work = directories.work_dir(Path(old.section.data_dir))
    agent = multiprocessing.get_context("spawn").Process(target=upgrade_as_agent, args=(old.name, old.section))
    agent.start()
    until = soon(60)
    while not any(directories.new_data_dir(Path(old.section.data_dir)).glob("postmaster.pid")) and soon(0) < until:
        CLOCK.sleep(Seconds(0.01))
    agent.kill()
    agent.join()
    assert work.exists()
    assert directories.clean_up(on_server.data_upgrade(old.server).instance) != str(to)
    assert beside(old) == [] and serves(old) != to


@pytest.mark.xdist_group("small disk")
@pytest.mark.skipif("PGCTL_SMALL_DISK" not in os.environ, reason="there is no small disk")
def test_a_full_disk_leaves_the_old_version_whole(bin_dir: Path, to: int, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Path(os.environ["PGCTL_SMALL_DISK"], "upgrade")
    try:
        with member(disk, "alpha", bin_dir) as one:
            small = BOOTSTRAP._replace(initdb=(*BOOTSTRAP.initdb, {"wal-segsize": "1"}))
            one.bootstrap(small)
            create(one, "CREATE TABLE public.kept AS SELECT generate_series(1, 1000) AS id")
            on_server.data_upgrade(one.server).prepare(to, soon(120))
            stop_fast(one)
            filler, mark = disk / "filler", directories.write_mark

            def fill_once_begun(data_dir: Path, name: str, text: str = "") -> None:
                mark(data_dir, name, text)
                if name == directories.BEGUN_MARK:
                    fill(filler)

            monkeypatch.setattr(directories, "write_mark", fill_once_begun)
            with pytest.raises(ServerError, match="No space left"):
                on_server.data_upgrade(one.server).upgrade(0, soon(240))
            filler.unlink()
            assert beside(one) == [] and serves(one) != to
    finally:
        shutil.rmtree(disk, ignore_errors=True)


def test_a_tablespace_and_a_log_that_lie_elsewhere_are_upgraded_in_their_places(
    old: Member, to: int, tmp_path: Path
) -> None:
    """First an upgrade that fails, which leaves nothing there."""
    data, space, wal = Path(old.section.data_dir), tmp_path / "space", tmp_path / "wal" / "prod"
    space.mkdir()
    old.sql(f"CREATE TABLESPACE elsewhere LOCATION '{space}'")
    old.sql("ALTER TABLE public.kept SET TABLESPACE elsewhere")
    stop_fast(old)
    wal.parent.mkdir()
    (data / "pg_wal").rename(wal)
    (data / "pg_wal").symlink_to(wal)
    before = serves(old)
    on_server.data_upgrade(old.server).prepare(to, soon(120))
    stop_fast(old)
    shutil.rmtree(directories.new_data_dir(data) / "pg_xact")
    with pytest.raises(ServerError):
        on_server.data_upgrade(old.server).upgrade(0, soon(240))
    assert serves(old) == before and [path.name[:6] for path in space.iterdir()] == [f"PG_{before}_"]

    on_server.data_upgrade(old.server).prepare(to, soon(120))
    stop_fast(old)
    on_server.data_upgrade(old.server).upgrade(0, soon(240))
    assert serves(old) == to and (data / "pg_wal").resolve() == wal.with_name(f"prod.pg{to}")
    assert len(on_server.data_upgrade(old.server).remove_former()) == 1
    assert [path.name[:6] for path in space.iterdir()] == [f"PG_{to}_"]
    stop_fast(old)
    assert serves(old) == to
