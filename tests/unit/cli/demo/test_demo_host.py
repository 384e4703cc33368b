"""What a host offers: programs found or their lack explained, and ports."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from pgctl.cli.demo import host
from pgctl.primitives.errors import ServerError


def _programs(directory: Path) -> str:
    directory.mkdir(parents=True)
    (directory / "initdb").touch(0o755)
    return str(directory)


def test_programs_in_the_path_are_taken_before_those_of_distributions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found, client, good = (str(tmp_path / name) for name in ("path", "client", "good"))
    monkeypatch.setattr(host, "versioned_directories", lambda: {client: 18, good: 15})
    monkeypatch.setenv("PATH", found)
    with pytest.raises(ServerError, match="is not installed"):
        host.find_postgres()
    _programs(tmp_path / "good")
    assert host.find_postgres() == good
    _programs(tmp_path / "path")
    assert host.find_postgres() == found


def test_a_missing_store_is_explained() -> None:
    with pytest.raises(ServerError, match="is not installed"):
        host.find("no-such-store", "")


def test_ports_are_free_and_different() -> None:
    ports = host.free_ports(20)
    assert len(set(ports)) == 20
    assert all(host.port_free(port) for port in ports)


def test_ports_are_none_that_an_outgoing_connection_may_get_and_are_not_given_twice() -> None:
    first = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()[0])
    ports = [*host.free_ports(20), *host.free_ports(20)]
    assert len(set(ports)) == 40 and max(ports) < max(20000, first)


def test_first_processes_of_several_containers_do_not_look_at_the_same_ports() -> None:
    program = "import os; os.getpid = lambda: 1; from pgctl.cli.demo import host; print(host.free_ports(1))"
    found = {
        subprocess.run([sys.executable, "-c", program], capture_output=True, check=True, timeout=30).stdout for _ in range(4)
    }
    assert len(found) > 1


def test_a_taken_port_is_not_free() -> None:
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        one.listen()
        assert not host.port_free(one.getsockname()[1])
