"""What a test needs that runs the servers of a store in namespaces of its own."""

import shutil
import subprocess
from collections.abc import Callable, Mapping
from functools import cache

import pytest

from tests.contract import services, services_consul, services_kubernetes, services_zookeeper
from tests.contract.cut_off_leader import APART


def _zookeeper() -> None:
    if not services_zookeeper.there():
        pytest.skip(services_zookeeper.HINT)


NEEDS: Mapping[str, Callable[[], object]] = {
    "etcd3": services.etcd_program,
    "etcd": services.etcd_program,
    "consul": services_consul.consul_program,
    "zookeeper": _zookeeper,
    "kubernetes": services_kubernetes.program,
}


@cache
def why_not() -> str:
    """Why a user may make no network of their own here; empty when they may."""
    if missing := [name for name in (APART[0], "nsenter", "ip", "mount") if shutil.which(name) is None]:
        return f"needs {', '.join(missing)}: apt-get install util-linux iproute2"
    tried = subprocess.run(
        [*APART, "mount", "-t", "tmpfs", "none", "/run"], capture_output=True, text=True, timeout=10, check=False
    )
    return f"needs namespaces that a user may make: {tried.stderr.strip()}" if tried.returncode else ""
