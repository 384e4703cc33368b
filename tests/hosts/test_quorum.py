"""Two hosts are lost permanently. The one that is left becomes the primary, also if it was not a synchronous standby."""

import pytest

from tests.hosts.losses import lose_two_hosts


@pytest.mark.also_ipv6
def test_the_last_host_can_continue_alone(hosts):
    lose_two_hosts(hosts.start_cluster())
