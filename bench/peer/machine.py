"""Describes the machine and the programs that a table comes from."""

import os
import platform
import re
import subprocess
from pathlib import Path

from pgctl.cli.demo import host
from tests.e2e import patroni_peer


def describe() -> str:
    programs = {"PostgreSQL": f"{host.find_postgres()}/postgres", "etcd": "etcd", "Patroni": patroni_peer.program()}
    versions = ", ".join(f"{name} {_read_version(program)}" for name, program in programs.items() if program)
    return (
        f"{len(os.sched_getaffinity(0))} processors ({_read_field('cpuinfo', 'model name')}),"
        f" {read_memory('MemTotal'):.0f} GiB, Linux {platform.release()}; {versions}, Python {platform.python_version()}"
    )


def read_memory(name: str) -> float:
    """Returns a field of /proc/meminfo, in GiB."""
    return int(_read_field("meminfo", name).split()[0]) / 2**20


def is_busy() -> bool:
    return os.getloadavg()[0] > len(os.sched_getaffinity(0)) / 2


def _read_field(file: str, name: str) -> str:
    field = re.search(rf"^{name}\s*:(.*)", Path("/proc", file).read_text(encoding="utf-8"), re.MULTILINE)
    return field[1].strip() if field else "unknown"


def _read_version(program: str) -> str:
    version = re.search(r"\d+(\.\d+)+", subprocess.check_output([program, "--version"], text=True, timeout=60))
    return version[0] if version else "unknown"
