"""Advice names the package manager and the packages of the host's own system."""

from pgctl.config import distribution


def test_packages_have_the_names_of_the_system():
    wanted = ("postgresql-17", "etcd-server", "pgbouncer")
    assert distribution.install_command(*wanted, red_hat=False) == "apt install postgresql-17 etcd-server pgbouncer"
    assert distribution.install_command(*wanted, red_hat=True) == "dnf install postgresql17-server etcd pgbouncer"
