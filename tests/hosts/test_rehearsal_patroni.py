"""The guides for Patroni's users, as printed, on clusters that somebody else has built. tests/rehearsal/patroni plays them.

PLAY="playbook reinit"   only these procedures, on hosts that a run with KEEP has left
KEEP=1                   the hosts stay, also after a success, and the next run continues on them. Choose one layout by -k.
"""

import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.hosts.machines import script
from tests.rehearsal.patroni import layouts

_ON_OFFER = "etcd-server haproxy pgbackrest pgbouncer keepalived"
"""apt would find these on a real host, so it could bring them along."""


@pytest.mark.only_ipv4("the manual's addresses are those of IPv4")
@pytest.mark.parametrize("layout", layouts.LAYOUTS)
def test_a_cluster_of_patroni_moves_and_returns_as_printed(hosts, layout):
    hosts.keep = bool(os.environ.get("KEEP"))
    outside = hosts.directory / "outside"
    if outside.exists():
        hosts.take_over(4)
    else:
        boot(hosts, layouts.LAYOUTS[layout])
    words = f"{outside} {layout} {os.environ.get('PLAY', '')}"
    assert hosts.spawn(f"{sys.executable} -u -m tests.rehearsal.patroni.rehearse {words}").wait() == 0


def boot(hosts, layout):
    """Boots three members and one other machine, beside an archive for apt, certificates, and Patroni from PyPI."""
    script("command -v dpkg-scanpackages || install_packages dpkg-dev")
    from_pip = Path(script("scripts/develop/peer.sh")).parents[1]
    hosts.boot_bare(4, NET="192.0.2", SECOND_NET="198.51.100", IN_MEMORY="1")
    archive = hosts.download_packages(f"--reinstall {_ON_OFFER} {layout.packages}", hosts.shared / "archive")
    script(f"cd {archive} && dpkg-scanpackages . >Packages 2>/dev/null")
    script(f"mkdir {hosts.shared}/tls && cd {hosts.shared}/tls{layouts.CERTIFICATES}")
    shutil.copytree(from_pip, hosts.shared / "patroni", symlinks=True)
    shutil.copy(hosts.package, hosts.shared / "pgctl_0.deb")
