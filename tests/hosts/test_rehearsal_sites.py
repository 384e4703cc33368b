"""The pages on a second site and on moving a plain server, as printed. The variables are those of test_rehearsal.py.

Each site has three hosts, and a round trip between the sites takes 30 ms. With KEEP or PLAY, choose one test by -k.
"""

import pytest

from tests.hosts.manual import rehearse

pytestmark = pytest.mark.only_ipv4("the manual's addresses are those of IPv4")


def test_the_standby_cluster_works_as_printed(hosts):
    rehearse(hosts, "second-site")


def test_a_plain_server_moves_as_printed(hosts):
    rehearse(hosts, "move", count=4)
