"""Each host loses its power, its cable and its disk, while an application writes. No acknowledged row may be lost."""

from tests.hosts.losses import fail_each_host


def test_any_one_host_may_fail(hosts):
    fail_each_host(hosts.start_cluster())
