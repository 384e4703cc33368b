"""Demos of earlier releases are read, seen and stopped. `released/` holds files as they wrote them."""

import fcntl
import json
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner

from pgctl.cli.demo import files
from pgctl.cli.demo.plan import Node, Plan, StoreServer
from pgctl.cli.program import cli
from pgctl.primitives.errors import ConfigError

RELEASED = Path(__file__).with_name("released")


@pytest.mark.parametrize("release", ["format-2", "format-3"])
def test_the_files_of_a_release_are_read(release):
    directory = str(RELEASED / release)
    assert files.read_plan(directory) == Plan(
        directory,
        "/usr/lib/postgresql/15/bin",
        (Node("pg1", 15001, 15002), Node("pg2", 15003, 15004)),
        StoreServer("etcd3", "/usr/bin/etcd", (15005, 15006)),
        passwords={"superuser": "s", "replication": "r", "rewind": "w", "restapi": "a"},
    )
    assert files.read_demo_directory(f"{directory}/user.yaml") == "/home/alice/demo"


def test_a_later_version_is_refused(tmp_path):
    document = json.loads((RELEASED / "format-3/demo.json").read_text())
    (tmp_path / "demo.json").write_text(json.dumps({**document, "version": 2}))
    with pytest.raises(ConfigError, match="this version cannot read"):
        files.read_plan(str(tmp_path))


@pytest.fixture
def earlier(tmp_path):
    """The processes of a demo of format 2, whose supervisor holds an empty lock file and ends without its children."""
    shutil.copy(RELEASED / "format-2/demo.json", tmp_path)
    recorded, processes = json.loads((RELEASED / "format-2/processes.json").read_text()), {}
    with ExitStack() as stack:
        with open(tmp_path / "demo.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            for name, entry in recorded.items():
                process = subprocess.Popen(["sleep", "600"], stdin=lock if name == "supervisor" else subprocess.DEVNULL)
                processes[name] = stack.enter_context(process)
                stack.callback(process.kill)
                entry[:] = process.pid, int(Path(f"/proc/{process.pid}/stat").read_text().split()[21])
        recorded["pg2"][1] -= 1  # another process has its id now
        (tmp_path / "processes.json").write_text(json.dumps(recorded))
        yield processes


@pytest.mark.parametrize("supervised", [True, False])
def test_a_demo_of_the_earlier_release_is_stopped(earlier, tmp_path, supervised):
    def demo(action):
        return CliRunner().invoke(cli, ["demo", action, "--dir", str(tmp_path)], env={"PGCTL_DEMO_CONFIG": ""}).exit_code

    if not supervised:
        earlier["supervisor"].terminate()
        earlier["supervisor"].wait()
    assert (demo("status"), demo("stop"), demo("status")) == (0, 0, 1)
    ended = {name: process.poll() for name, process in earlier.items()}
    assert ended == {**dict.fromkeys(("supervisor", "etcd", "pg1"), -signal.SIGTERM), "pg2": None}
