"""A fence that an earlier version left for this data directory, in a run directory named after cluster and member."""

import binascii
import os
import struct
import subprocess
import sys
import time

import pytest

from pgctl.agent.fencing import other_fences, signals
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.shared.disk_record import boot_id
from tests.unit.agent.fakes import PATIENCE

STANDS_STILL = "import time; print('.', flush=True); time.sleep(600)"


@pytest.fixture
def earlier(tmp_path):
    """Its process, with the command line and the record of a fence that is armed for an hour."""
    program, run_dir, data = tmp_path / "old/pgctl/agent/fencing/process.py", tmp_path / "run/prod-a", tmp_path / "data"
    for directory in (program.parent, run_dir, data):
        directory.mkdir(parents=True)
    program.write_text(STANDS_STILL)
    deadline = time.clock_gettime_ns(time.CLOCK_BOOTTIME) + 3600 * 10**9
    body = struct.pack("<8s16sQBqqqqQ", b"pgfence1", boot_id(), 7, 1, deadline, 10**9, deadline, 0, 0)
    (run_dir / "fence").write_bytes((body + struct.pack("<I", binascii.crc32(body))).ljust(1024, b"\0"))
    (run_dir / "watchdog").write_text("/dev/none")
    command = [sys.executable, "-I", "-S", str(program), str(run_dir), str(data)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.read(1) == b"."
        yield process, run_dir, data
        process.kill()


def test_it_is_taken_over_with_its_records(earlier, tmp_path):
    process, old, data = earlier
    run_dir = tmp_path / "run/data-1"
    run_dir.mkdir()
    fence = Fence(str(run_dir), str(data))
    with other_fences.taken_over(str(run_dir), str(data)):
        assert process.poll() is None
        fence.start()
    assert fence.armed and 3600 - 10 * PATIENCE < fence.deadline - time.clock_gettime(time.CLOCK_BOOTTIME) <= 3600
    assert process.wait(timeout=60) == -signals.SIGKILL
    assert fence.alive() and (run_dir / "watchdog").read_text() == "/dev/none" and not old.exists()
    ((pid, begun, _),) = other_fences.find_other_fences("elsewhere", str(data))
    signals.send(pid, signals.SIGKILL, begun)
    os.waitpid(pid, 0)


def test_that_of_another_data_directory_is_left_alone(earlier, tmp_path):
    process, old, _ = earlier
    with other_fences.taken_over(str(tmp_path), str(tmp_path / "other")):
        pass
    assert process.poll() is None and (old / "fence").exists()
