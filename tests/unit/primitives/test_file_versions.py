"""Files that outlive an agent: every released form is read, earlier releases read today's, and a later one is refused."""

import gzip
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pgctl.agent.fencing import record
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.shared import failsafe_promise
from pgctl.agent.shared.leader_record import LeaderRecordFile
from pgctl.config.sections import StoreSection
from pgctl.dcs.sqlite.store import SqliteStore
from pgctl.postgresql.config import dcs_copies, last_run, recovery_target, settings_copy, yield_mark
from pgctl.postgresql.operations import outside, restored, tablespaces
from pgctl.postgresql.process import rewinding
from pgctl.postgresql.wal import archive_backlog
from pgctl.primitives.clock import SystemClock
from tests import released_files
from tests.released_files import LINE, OBJECT, RELEASED, instance

BOOT = bytes(range(16))


def fence(directory):
    with (directory / "fence").open("rb") as file:
        found = record.read_record(file.fileno(), BOOT)
        return found.armed, found.deadline, found.margin, found.agent_pid, record.read_mark(file.fileno())


def promise(directory):
    file = failsafe_promise.PromiseFile(str(directory))
    file._boot = BOOT
    found = file.load()
    return found.until, found.ping.name


def keys(directory):
    (directory / "store").write_bytes(gzip.decompress((directory / "store.gz").read_bytes()))
    section = StoreSection("sqlite", {"path": str(directory / "store")}, "/service/", "prod")
    with closing(SqliteStore(section, SystemClock())) as store:
        return {key: item.value for key, item in store.snapshot(budget=10).items.items()}


def leader(directory):
    found = LeaderRecordFile(str(directory / "data")).load()
    return found.is_leaders, found.timeline, sorted(found.members), found.permits_resumption


def promotion(directory):
    (line,) = dcs_copies.read_promotion(directory / "data").lines
    return line.timeline, line.reason


def last_parameters(directory):
    (directory / "data/PG_VERSION").write_text("15\n")
    return last_run.read(instance(directory)).values["max_connections"]


READ = {
    "data/pgctl.leader.json": (leader, (True, 2, ["pg1", "pg2"], True)),
    "data/pgctl.promotion.json": (promotion, (1, "no recovery target specified")),
    "data/pgctl.names.json": (lambda at: bool(dcs_copies.read_names(at / "data", "demo").synchronous), True),
    "data/pgctl.parameters.json": (last_parameters, "50"),
    "data/pgctl.yields.json": (lambda at: yield_mark.read(at / "data"), "7001"),
    "data/pg_wal/pgctl.backlog.json": (
        lambda at: archive_backlog.read(at / "data"),
        (2, ("000000010000000000000003",), "000000010000000000000002", ""),
    ),
    "fence": (fence, (True, 30 * 10**9, 5 * 10**9, 4711, (2 * 10**9, 4712, record.checksum("/data")))),
    "promise": (promise, (40.0, "alpha")),
    "store.gz": (keys, {"config": '{"ttl":30}'}),
    "data/recovery.target": (
        lambda at: (recovery_target.target_time(at / "data"), recovery_target.recovery_settings(at / "data")),
        ("2026-01-02T03:04:05+00:00", {"recovery_target_lsn": "0/3000000"}),
    ),
    "data/patroni.dynamic.json": (lambda at: settings_copy.read(at / "data"), {"ttl": 30}),
    "data/patroni.dynamic.since": (lambda at: settings_copy.written_at(at / "data"), 1767323045),
    "data/pgctl.tablespaces.json": (
        lambda at: tablespaces._listed_directories(at / "data"),
        [Path("/space/former.PG_15_1")],
    ),
    "data.places": (lambda at: outside._read_record(at / "data"), ("/wal", "7001", (("/space/PG_15_1", 12),))),
    "data.rewinding": (lambda at: rewinding._read_marker(at / "data"), ["34", "5"]),
}
"""File → how it is read from the folder of a release, and what it says."""


@pytest.mark.parametrize("form", released_files.forms(of_upgrade=False))
def test_every_released_form_is_read(form, tmp_path):
    read, expected = READ[released_files.install(form, tmp_path)]
    assert read(tmp_path) == expected


def test_what_is_written_today_has_the_newest_form(tmp_path):
    (data := tmp_path / "data").mkdir()
    recovery_target.write(data, datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC), {"recovery_target_lsn": "0/3000000"})
    assert (data / "recovery.target").read_text() == (RELEASED / "format-4/data/recovery.target").read_text()
    packed = record.FenceRecord(7, True, 30 * 10**9, 5 * 10**9, 10**9, 4711, 99).pack(BOOT)
    assert (RELEASED / "format-4/fence").read_bytes().startswith(packed)


LATER = {
    "fence": ("pgfence3", lambda at: Fence(str(at), str(at / "data")).adopt()),
    "promise": ("pgpromi3", promise),
    "data/recovery.target": (OBJECT, lambda at: recovery_target.target_time(at / "data")),
    "data/bootstrap.unfinished": (LINE, lambda at: restored.remove_unfinished_mark(instance(at))),
    "data/pgctl.tablespaces.json": (OBJECT, lambda at: tablespaces.take_back(at / "data")),
    "data.places": (OBJECT, lambda at: outside.move_orphans_away(at / "data", 0)),
    "data.rewinding": (LINE, lambda at: rewinding.check(at / "data")),
}


@pytest.mark.parametrize("name", LATER)
def test_a_file_of_a_later_release_is_refused_and_kept(name, tmp_path):
    released_files.assert_refused_and_kept(tmp_path, name, *LATER[name])
