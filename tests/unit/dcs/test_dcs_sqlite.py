"""The SQLite store where files go wrong, and between a root command line and agents of another user."""

import gc
import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from queue import SimpleQueue
from types import FrameType

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.sqlite import file as sqlite_file
from pgctl.dcs.sqlite.store import SqliteStore
from pgctl.dcs.store import Applied, Rejected
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.units import Seconds

SOON = Seconds(10)
CLOCK = SystemClock()
OPEN = ExitStack()


@pytest.fixture(autouse=True)
def close_the_stores() -> Iterator[None]:
    with OPEN:
        yield


def opened(path: Path) -> SqliteStore:
    return OPEN.enter_context(closing(SqliteStore(StoreSection("sqlite", {"path": str(path)}, scope="prod"), CLOCK)))


@contextmanager
def watching(store: SqliteStore, since: Revision) -> Iterator[SimpleQueue[frozenset[str]]]:
    """What a watch reports. The DCS is closed at the end."""
    heard: SimpleQueue[frozenset[str]] = SimpleQueue()
    thread = threading.Thread(target=lambda: store.watch(since, heard.put, budget=Seconds(120)))
    thread.start()
    try:
        yield heard
    finally:
        store.close()
        thread.join()


def refused(call: Callable[[], object]) -> str:
    with pytest.raises(StoreUnreachable) as caught:
        call()
    return str(caught.value)


def test_a_path_is_needed() -> None:
    with pytest.raises(ConfigError, match="sqlite.path is missing"):
        factory.open_store(StoreSection("sqlite", {}, scope="prod"), CLOCK)


def test_reading_makes_no_file(tmp_path: Path) -> None:
    store = opened(tmp_path / "store")
    assert store.snapshot(budget=SOON).items == {}
    assert list(tmp_path.iterdir()) == []


def test_a_missing_directory_is_said(tmp_path: Path) -> None:
    store = opened(tmp_path / "absent" / "store")
    for call in (lambda: store.snapshot(budget=SOON), lambda: store.put("config", "1", budget=SOON)):
        assert "the directory of DCS file" in refused(call)


def test_a_file_of_another_kind_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "store"
    path.write_text("some text that is long enough to be taken for a database header " * 20)
    before = path.read_bytes()
    store = opened(path)
    assert "is damaged, or is not a DCS file" in refused(lambda: store.put("config", "1", budget=SOON))
    assert path.read_bytes() == before


def test_a_database_of_another_program_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "store"
    with sqlite3.connect(path) as other:
        other.execute("CREATE TABLE theirs (x)")
    other.close()
    store = opened(path)
    assert "is a database of another program" in refused(lambda: store.put("config", "1", budget=SOON))
    assert "is a database of another program" in refused(lambda: store.snapshot(budget=SOON))


def test_a_later_format_is_said(tmp_path: Path) -> None:
    path = tmp_path / "store"
    first = opened(path)
    first.put("config", "1", budget=SOON)
    first.close()
    other = sqlite3.connect(path)
    other.execute("PRAGMA user_version = 9")
    other.close()
    assert "later release of pgctl: it has format 9" in refused(lambda: opened(path).snapshot(budget=SOON))


def test_damage_is_said_and_a_file_moved_away_is_begun_anew(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = opened(path)
    assert isinstance(store.hold("a", ttl=Seconds(30), budget=SOON), Applied)
    store.put("config", "x" * 100_000, budget=SOON)
    store.close()
    content = bytearray(path.read_bytes())
    content[100:20000] = os.urandom(19900)
    path.write_bytes(bytes(content))
    assert "is damaged, or is not a DCS file" in refused(lambda: store.snapshot(budget=SOON))
    path.rename(tmp_path / "damaged")
    assert store.snapshot(budget=SOON).items == {}
    assert isinstance(store.renew(ttl=Seconds(30), budget=SOON), Rejected)
    assert isinstance(store.hold("a", ttl=Seconds(30), budget=SOON), Applied)


def test_a_file_removed_under_open_stores_is_the_same_new_one_for_all(tmp_path: Path) -> None:
    path = tmp_path / "store"
    a, b = opened(path), opened(path)
    assert isinstance(a.hold("a", ttl=Seconds(30), budget=SOON), Applied)
    assert b.snapshot(budget=SOON).items["leader"].value == "a"
    since = b.snapshot(budget=SOON).revision
    for file in tmp_path.glob("store*"):
        if file.is_file():
            file.unlink()
    assert isinstance(b.hold("b", ttl=Seconds(30), budget=SOON), Applied)
    assert isinstance(a.hold("a", ttl=Seconds(30), budget=SOON), Rejected)
    found = a.snapshot(budget=SOON).items["leader"]
    assert (found.value, found.mine) == ("b", False)  # though both leases have the number 1
    with watching(a, Revision(since + 5)) as heard:
        assert heard.get(timeout=60) == frozenset()


def test_a_locked_file_costs_the_budget(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = opened(path)
    store.put("config", "1", budget=SOON)
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    started = time.monotonic()
    assert "is locked by another process" in refused(lambda: store.put("config", "2", budget=Seconds(0.5)))
    assert time.monotonic() - started > 0.4
    assert store.snapshot(budget=SOON).items["config"].value == "1"  # readers do not wait for a writer
    other.execute("ROLLBACK")
    other.close()
    assert isinstance(store.put("config", "2", budget=SOON), Applied)


def test_a_thread_that_waits_in_vain_for_its_turn_ends_in_time(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = opened(path)
    store.put("config", "1", budget=SOON)
    with ThreadPoolExecutor(1) as pool, store._file.reading(CLOCK.now() + SOON):
        assert "is busy" in pool.submit(refused, lambda: store.put("config", "3", budget=Seconds(0.1))).result(60)


def test_leases_of_an_earlier_boot_have_ended(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = opened(path)
    assert isinstance(store.hold("a", ttl=Seconds(3000), budget=SOON), Applied)
    store.put("config", "1", budget=SOON)
    store.close()
    other = sqlite3.connect(path)
    with other:
        other.execute("UPDATE state SET boot = 'an earlier one'")
    other.close()
    assert set(opened(path).snapshot(budget=SOON).items) == {"config"}


def test_what_a_write_left_unfinished_is_not_there(tmp_path: Path) -> None:
    """A process killed within a transaction: the next one finds the file usable and nothing half-done."""
    path = tmp_path / "store"
    store = opened(path)
    store.put("config", "1", budget=SOON)
    code = """
import sqlite3, sys, time
connection = sqlite3.connect(sys.argv[1], isolation_level=None)
connection.execute("BEGIN IMMEDIATE")
connection.execute("UPDATE keys SET value = '2'")
print("ready", flush=True)
time.sleep(60)
"""
    with subprocess.Popen([sys.executable, "-c", code, str(path)], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline() == b"ready\n"
        process.send_signal(signal.SIGKILL)
    assert store.snapshot(budget=SOON).items["config"].value == "1"
    assert isinstance(store.put("config", "3", budget=SOON), Applied)


# Ctrl-C right after `connect` drops a connection that nobody has got yet. Python closes it, from 3.13 on with a warning.
@pytest.mark.filterwarnings("ignore:unclosed database:ResourceWarning")
def test_ctrl_c_at_any_step_of_a_reader_leaves_a_file_that_can_be_closed(tmp_path: Path) -> None:
    opened(tmp_path / "store").put("config", "1", budget=SOON)
    step = 0
    while interrupted_at(step, store := opened(tmp_path / "store")):
        store.close()
        step += 1
    gc.collect()
    assert step > 100


def interrupted_at(step: int, store: SqliteStore) -> bool:
    """Reads until Ctrl-C comes after so many instructions in the file's module; whether it came before the end."""
    left = step

    def trace(frame: FrameType, event: str, _: object) -> Callable[..., object]:
        nonlocal left
        frame.f_trace_opcodes = frame.f_code.co_filename == sqlite_file.__file__
        left -= event == "opcode"
        if left < 0:
            sys.settrace(None)
            raise KeyboardInterrupt
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        store.snapshot(budget=SOON)
    except KeyboardInterrupt:
        return True
    finally:
        sys.settrace(before)
    return False


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (sqlite3.SQLITE_FULL, "no space left"),
        (sqlite3.SQLITE_READONLY, "could not open"),
        (sqlite3.SQLITE_CANTOPEN, "could not open"),
        (sqlite3.SQLITE_IOERR, "could not use"),
        (sqlite3.SQLITE_CORRUPT, "damaged"),
        (sqlite3.SQLITE_LOCKED, "locked"),
    ],
)
def test_errors_are_said_in_words(code: int, words: str) -> None:
    error = sqlite3.OperationalError("some text")
    error.sqlite_errorcode = code
    assert words in str(sqlite_file.error_for(error, Path("/x/store")))


def test_a_full_disk_is_said_and_ends_with_the_space(tmp_path: Path) -> None:
    """The limit on file size stands in for the disk: SQLite meets it where it would meet a full one."""
    code = """
import resource, signal, sys
from pgctl.primitives.clock import SystemClock
from pgctl.config.sections import StoreSection
from pgctl.dcs.sqlite.store import SqliteStore
from pgctl.primitives.errors import StoreUnreachable, OutcomeUnknown
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
store = SqliteStore(StoreSection("sqlite", {"path": sys.argv[1]}, scope="prod"), SystemClock())
store.put("config", "1", budget=5)
resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, resource.RLIM_INFINITY))
try:
    store.put("config", "x" * 1_000_000, budget=5)
except (StoreUnreachable, OutcomeUnknown) as error:
    print(type(error).__name__)
print(store.snapshot(budget=5).items["config"].value)
resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
store.put("config", "2", budget=5)
print(store.snapshot(budget=5).items["config"].value)
"""
    done = subprocess.run(
        [sys.executable, "-c", code, str(tmp_path / "store")],
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        timeout=60,
    )
    assert done.stdout.split()[1:] == ["1", "2"], done.stderr
    assert done.stdout.split()[0] in ("StoreUnreachable", "OutcomeUnknown")


# --- waking ---


def test_a_dcs_that_is_made_later_is_watched_all_the_same(tmp_path: Path) -> None:
    store = opened(tmp_path / "store")
    with watching(store, store.snapshot(budget=SOON).revision) as heard:
        for key in ("config", "sync"):
            opened(tmp_path / "store").put(key, "1", budget=SOON)
            assert heard.get(timeout=60) == {key}


def test_a_dcs_that_was_closed_can_be_closed_again_and_forgotten(tmp_path: Path) -> None:
    before = len(os.listdir("/proc/self/fd"))
    for store in [opened(tmp_path / "store") for _ in range(5)]:
        store.put("config", "1", budget=SOON)
        store.close()
        store.close()
    del store
    assert len(os.listdir("/proc/self/fd")) <= before + 1


# --- users ---


@pytest.mark.root
def test_what_root_writes_the_owner_can_open() -> None:
    """A root command line makes the file and its companions; the agents' user reads, writes and wakes."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name) / "dcs"
        directory.mkdir()
        Path(name).chmod(0o755)
        os.chown(directory, 65534, 65534)
        root = opened(directory / "store")
        root.put("config", "1", budget=SOON)
        since = root.snapshot(budget=SOON).revision
        owners = {path.name: path.stat().st_uid for path in directory.iterdir()}
        assert set(owners.values()) == {65534} and {"store", "store-wal", "store-shm"} <= set(owners)
        subprocess.run([sys.executable, "-c", WRITE_AS_NOBODY, directory / "store"], check=True, timeout=60)
        with watching(root, since) as heard:
            assert heard.get(timeout=60) == {"sync"}
            assert root.snapshot(budget=SOON).items["sync"].value == "1"


WRITE_AS_NOBODY = """
import os, pathlib, sys
from tests.unit.dcs.test_dcs_sqlite import SOON, Applied, opened
os.setgroups([])
os.setgid(65534)
os.setuid(65534)
store = opened(pathlib.Path(sys.argv[1]))
assert store.snapshot(budget=SOON).items["config"].value == "1"
assert isinstance(store.put("sync", "1", budget=SOON), Applied)
"""


def test_a_write_that_outlives_the_store_leaves_nothing_open(tmp_path: Path) -> None:
    store = opened(tmp_path / "store")
    store.close()
    store.put("config", "1", budget=SOON)
    assert not (tmp_path / "store-wal").exists()  # SQLite removes it with the last connection
