"""The manual, as printed, on a cluster with backups, one address, a pooler and alerts. tests/rehearsal plays it.

PLAY="reboot pitr"   only these procedures, after those that make the cluster
KEEP=1               the hosts stay, also after a success, and the next run continues on them
RECORD=1             the commands' output is written into the pages
MANUAL=DIRECTORY     the pages of another checkout, such as that of the package
"""

import pytest

from tests.hosts.manual import rehearse


@pytest.mark.only_ipv4("the manual's addresses are those of IPv4")
def test_the_manual_works_as_printed(hosts):
    rehearse(hosts)
