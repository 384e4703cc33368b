"""A name server that does not answer costs no write."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e import cluster as clusters

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.needs("ip")]

APART = ("unshare", "--user", "--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
# Each lookup lasts for minutes, so whatever waits for one fails the test.
_WITH_OWN_DNS = f"""
ip link set lo up
echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start
printf 'nameserver 127.0.0.1\\noptions timeout:30 attempts:5\\n' >"$1/resolv.conf"
sed 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf >"$1/nsswitch.conf"
for file in resolv.conf nsswitch.conf; do mount --bind "$1/$file" "/etc/$file"; done
unshare --user --map-user={os.getuid()} --map-group={os.getgid()} "$2" -m tests.e2e.silent_dns "$1/cluster" &
wait $!
"""


def test_the_primary_outlasts_its_lease_with_silent_dns_and_all_tasks_due(tmp_path: Path) -> None:
    if reason := clusters.why_not("etcd3"):
        pytest.skip(reason)
    command = [*APART, "sh", "-euc", _WITH_OWN_DNS, "sh", tmp_path, sys.executable]
    subprocess.run(command, check=True, timeout=2 * clusters.START, cwd=Path(__file__).parents[2])
