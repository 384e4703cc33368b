"""The system calls work alike on a Python that has them and on one that lacks them, such as conda-forge's."""

import _signal
import os
import select
import signal
import subprocess

import pytest

from pgctl.primitives import linux


@pytest.fixture(autouse=True, params=["as built", "without them"])
def python(request, monkeypatch):
    if request.param == "without them":
        for module, name in ((os, "pidfd_open"), (os, "memfd_create"), (_signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)


def test_a_process_is_signalled_and_awaited_by_its_descriptor():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        pidfd = linux.pidfd_open(child.pid)
        assert not os.get_inheritable(pidfd) and not select.select([pidfd], [], [], 0)[0]
        linux.pidfd_send_signal(pidfd, signal.SIGTERM)
        assert select.select([pidfd], [], [], 60)[0] and child.wait() == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        linux.pidfd_send_signal(pidfd, signal.SIGTERM)
    os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        linux.pidfd_open(child.pid)


def test_a_file_in_memory_has_a_path_and_is_not_inherited():
    with open(linux.memfd_create("x"), "wb", buffering=0) as file:
        file.write(b"secret")
        assert not os.get_inheritable(file.fileno())
        with open(f"/proc/self/fd/{file.fileno()}", "rb") as again:
            assert again.read() == b"secret"
