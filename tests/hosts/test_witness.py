"""Two servers and a witness go through the faults of every host, and through the loss of two."""

from tests.hosts.losses import fail_each_host, lose_two_hosts


def test_any_one_host_may_fail(hosts):
    fail_each_host(hosts.start_cluster(witness=True))


def test_the_last_server_can_continue_alone(hosts):
    lose_two_hosts(hosts.start_cluster(witness=True))
