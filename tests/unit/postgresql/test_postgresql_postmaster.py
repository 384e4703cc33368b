"""`process`: which process is the postmaster of a data directory, told apart from all others by the kernel's word."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.model.server.server_state import Postmaster
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import leftovers, os_processes, postmasters
from pgctl.primitives import linux
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import FakeClock

CLOCK = SystemClock()


@pytest.fixture
def instance(tmp_path: Path) -> Instance:
    data = tmp_path / "data"
    data.mkdir()
    return Instance(PostgresSection(str(data)), "main", "alpha", CLOCK, {})


@contextmanager
def program(cwd: Path, name: str = "postgres") -> Iterator[int]:
    """A process of that name in that directory, which sleeps."""
    script = f"open('/proc/self/comm', 'w').write({name!r}); print(flush=True); import sys; sys.stdin.read()"
    child = subprocess.Popen([sys.executable, "-c", script], cwd=cwd, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert child.stdout is not None
    child.stdout.readline()
    try:
        yield child.pid
    finally:
        child.kill()
        child.communicate()


def server_processes(instance: Instance) -> list[int]:
    named = (process.pid for process in os_processes.all_living() if process.name == "postgres")
    return [pid for pid in named if os_processes.works_in(pid, instance.data_dir)]


def note(instance: Instance, pid: int, *, started: float | None = None, status: str = "ready", home: str = "") -> None:
    when = int(CLOCK.wall() if started is None else started)
    rows = [str(pid), home or str(instance.data_dir), str(when), "5432", "/tmp", "localhost", "  1  2", f"{status:8}", ""]
    instance.pid_file.write_text("\n".join(rows))


def test_a_postmaster_is_found(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        note(instance, pid)
        found = postmasters.find(instance)
        assert found is not None and found.pid == pid
        assert postmasters.is_alive(found)
        assert not postmasters.is_alive(Postmaster(pid, found.started - 1))
    assert postmasters.find(instance) is None


def test_no_program_is_searched_for_to_find_it(instance: Instance) -> None:
    """Every cycle does, several times."""
    searched: list[Instance] = []
    searching = replace(instance, find_programs=lambda each: searched.append(each) or "")
    with program(instance.data_dir) as pid:
        note(instance, pid)
        assert postmasters.find(searching) is not None and searched == []


def test_a_calendar_that_was_set_does_not_hide_it(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        note(instance, pid, started=0)
        assert postmasters.find(instance) is not None


def test_a_recycled_pid_is_not_taken_for_it(instance: Instance, tmp_path: Path) -> None:
    with program(tmp_path) as pid:
        note(instance, pid)
        assert postmasters.find(instance) is None
    with program(instance.data_dir, "bash") as pid:
        note(instance, pid, started=CLOCK.wall() - 60)
        assert postmasters.find(instance) is None


def test_neither_we_nor_our_parent_are_it(instance: Instance) -> None:
    for pid in (os.getpid(), os.getppid(), -4, 0):
        note(instance, pid)
        assert postmasters.find(instance) is None


@pytest.mark.parametrize("text", ["", "12", "12\n/data", "x\n/data\n0\n"])
def test_a_half_written_file_is_no_postmaster(instance: Instance, text: str) -> None:
    instance.pid_file.write_text(text)
    assert postmasters.find(instance) is None


def test_the_files_status_is_the_servers_own_word(instance: Instance) -> None:
    note(instance, 77, status="stopping")
    noted = postmasters.read_pid_file(instance.pid_file)
    assert noted is not None and (noted.pid, noted.status) == (77, "stopping")


def test_a_single_user_server_is_seen_while_it_runs(instance: Instance) -> None:
    """After a power cut its pid may be another program's, and the next server is told to ignore the file."""
    assert not postmasters.has_single_user_server(instance)
    with program(instance.data_dir) as pid:
        note(instance, -pid)
        assert postmasters.has_single_user_server(instance) and not leftovers.stale_lock_environment(instance, ())
    with program(instance.data_dir.parent) as pid:
        note(instance, -pid)
        assert not postmasters.has_single_user_server(instance)
        assert leftovers.stale_lock_environment(instance, ()) == {"PG_GRANDPARENT_PID": str(pid)}


def test_an_exit_is_waited_for(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        note(instance, pid)
        found = postmasters.find(instance)
        assert found is not None
        fd = postmasters.open_pidfd(found)
        assert fd is not None and not os_processes.exited(fd, 10)
        os.kill(pid, 9)
        assert os_processes.exited(fd, 5000)
        os.close(fd)
        assert postmasters.open_pidfd(found) is None


def test_what_outlived_its_postmaster_is_ended_and_nothing_else(instance: Instance, tmp_path: Path) -> None:
    with program(instance.data_dir) as orphan, program(instance.data_dir, "psql") as other, program(tmp_path) as elsewhere:
        assert server_processes(instance) == [orphan]
        leftovers.end_orphans(instance)
        assert server_processes(instance) == []
        assert Path(f"/proc/{other}/cwd").exists() and Path(f"/proc/{elsewhere}/cwd").exists()


_KILLER = """
import os, resource, sys
from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import leftovers
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError
instance = Instance(PostgresSection(sys.argv[1]), "main", "alpha", SystemClock(), {})
lowest_free = os.dup(0)
os.close(lowest_free)
resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free + int(sys.argv[2]),) * 2)
try:
    leftovers.end_orphans(instance)
except ServerError as error:
    print(error)
"""


@pytest.mark.parametrize(("descriptors", "is_enough"), [(0, False), (1, False), (2, True)])
def test_all_orphans_are_killed_with_few_descriptors_or_else_that_is_an_error(
    instance: Instance, descriptors: int, is_enough: bool
) -> None:
    with program(instance.data_dir), program(instance.data_dir), program(instance.data_dir):
        command = [sys.executable, "-c", _KILLER, str(instance.data_dir), str(descriptors)]
        output = subprocess.run(command, input="", capture_output=True, text=True, check=True).stdout
        assert ("could not kill the server's processes" in output) is not is_enough
        assert len(server_processes(instance)) == (0 if is_enough else 3)


def test_an_orphan_that_outlasts_its_kill_is_an_error_only_if_it_must_end(instance: Instance, monkeypatch) -> None:
    """It is as if it hung on its disk."""
    signals = []
    monkeypatch.setattr(os_processes, "signal_pidfd", lambda pidfd, number: signals.append(number))
    monkeypatch.setattr(os_processes, "exited", lambda pidfd, milliseconds: False)
    with program(instance.data_dir):
        leftovers.end_orphans(instance, must_end=False)
        assert signals == [9]
        with pytest.raises(ServerError, match="cannot be killed"):
            leftovers.end_orphans(instance)


def test_another_directory_of_the_same_path_is_not_taken_for_it(tmp_path: Path) -> None:
    """As in another container; here the kernel says of a deleted directory what is the name of another one."""
    former, data = tmp_path / "data", tmp_path / "data (deleted)"
    former.mkdir()
    instance = Instance(PostgresSection(str(data)), "main", "alpha", CLOCK, {})
    with program(former) as stranger:
        former.rmdir()
        data.mkdir()
        assert os.readlink(f"/proc/{stranger}/cwd") == str(data)
        note(instance, stranger)
        assert postmasters.find(instance) is None
        leftovers.end_orphans(instance)
        leftovers.end_all_in(instance, data)
        assert server_processes(instance) == [] and Path(f"/proc/{stranger}/cwd").exists()


def test_what_works_below_a_directory_is_ended(instance: Instance, tmp_path: Path) -> None:
    (below := instance.data_dir / "a" / "b").mkdir(parents=True)
    with program(below) as inside, program(instance.data_dir) as there, program(tmp_path) as above:
        fds = [linux.pidfd_open(pid) for pid in (inside, there, above)]
        leftovers.end_all_in(instance, instance.data_dir)
        assert [os_processes.exited(fd, 0) for fd in fds] == [True, True, False]
        for fd in fds:
            os.close(fd)


def test_children_of_a_living_postmaster_are_no_orphans(instance: Instance) -> None:
    with program(instance.data_dir) as postmaster, program(instance.data_dir) as child:
        note(instance, postmaster)
        leftovers.end_orphans(instance)
        assert set(server_processes(instance)) == {postmaster, child}


def test_killing_takes_the_children_along(instance: Instance) -> None:
    script = "import subprocess, sys; print(subprocess.Popen(['sleep', '60']).pid, flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        fd = linux.pidfd_open(child)
        assert list(os_processes.children(parent.pid)) == [child]
        ticks = int(Path(f"/proc/{parent.pid}/stat").read_text().rpartition(")")[2].split()[19])
        postmasters.kill_tree(instance, Postmaster(parent.pid, ticks / os.sysconf("SC_CLK_TCK")))
        assert os_processes.exited(fd, 1000)
        os.close(fd)
    assert parent.returncode == -9


def test_locks_that_a_dead_server_left_are_passed_over(instance: Instance, tmp_path: Path) -> None:
    lock = tmp_path / ".s.PGSQL.5432.lock"
    with program(tmp_path, "bash") as pid:
        note(instance, pid, started=1)
        assert leftovers.stale_lock_environment(instance, ()) == {"PG_GRANDPARENT_PID": str(pid)}
        instance.pid_file.rename(lock)
        assert leftovers.stale_lock_environment(instance, [tmp_path]) == {"PG_GRANDPARENT_PID": str(pid)}
        lock.write_text(lock.read_text().replace(str(instance.data_dir), "/another"))
        assert leftovers.stale_lock_environment(instance, [tmp_path]) == {}


def test_locks_of_a_living_server_are_believed(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        note(instance, pid)
        assert leftovers.stale_lock_environment(instance, ()) == {}


def test_killing_what_is_gone_is_done_already(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        postmasters.kill_tree(instance, Postmaster(pid, 0.0))
        assert server_processes(instance) == [pid]


def test_one_that_ends_or_has_ended_serves_nobody(instance: Instance) -> None:
    with program(instance.data_dir) as pid:
        note(instance, pid)
        found = postmasters.find(instance)
        assert found is not None and postmasters.accepts_connections(instance.pid_file, found)
        assert not postmasters.accepts_connections(instance.pid_file, Postmaster(pid, found.started - 1))
        note(instance, pid, status="stopping")
        assert not postmasters.accepts_connections(instance.pid_file, found)
        note(instance, pid)
    assert not postmasters.accepts_connections(instance.pid_file, found)


def test_a_look_at_it_counts_for_ten_milliseconds(instance: Instance) -> None:
    clock = FakeClock()
    look = postmasters.CachedReadiness(instance.pid_file, clock)
    with program(instance.data_dir) as pid:
        note(instance, pid)
        found = postmasters.find(instance)
        assert found is not None and look(found)
    assert look(found)
    assert not look(replace(found))  # another one is looked at
    clock.sleep(Seconds(0.011))
    assert not look(found)


def test_a_file_that_hangs_does_not_hold_up_a_health_check(instance: Instance) -> None:
    """A named pipe cannot be opened before it has a writer."""
    look = postmasters.CachedReadiness(instance.pid_file, FakeClock())
    with program(instance.data_dir) as pid:
        note(instance, pid)
        found = postmasters.find(instance)
        instance.pid_file.unlink()
        os.mkfifo(instance.pid_file)
        assert found is not None and look(found)
    assert not look(replace(found))
    os.close(os.open(instance.pid_file, os.O_WRONLY))
