"""A cluster of the last release with proxies gets this package while applications work. They notice nothing."""

from pathlib import Path

import pytest

from tests.drivers import session
from tests.hosts.machines import PROXIES, end, password_in, script

pytestmark = pytest.mark.only_ipv4("once is enough")


def test_the_package_refuses_no_session_and_ends_none(hosts):
    script("scripts/develop/drivers.sh")
    hosts.boot(package=Path(script("scripts/hosts-deb.sh ae2f61ff")))
    hosts.set_up()
    hosts.install_packages(PROXIES)
    address = hosts.address(50)
    password = password_in(hosts[1].run(f"pgctl setup --yes --database shop --virtual-address {address} --pooler"))

    def connect(port):
        return session.Client("libpq", f"postgresql://shop@{address}:{port}/shop", password, hosts.client.prefix[:2])

    def keep_connecting(port):
        """Returns a process that opens one session after the other, and ends at the first error."""
        psql = f"PGPASSWORD={password} psql -qXc SELECT -h {address} -p {port} shop shop >/dev/null"
        return hosts.spawn(f"while {psql}; do sleep 0.05; done")

    newcomers = [keep_connecting(port) for port in (5000, 5001)]
    with connect(6432) as pooled, connect(5000) as direct, connect(5001) as reader:
        assert [each.ask("sql SET search_path = tenant") for each in (direct, reader)] == ["done"] * 2
        for host in hosts:
            host.install()
            hosts[3].run(f"pgctl edit-config --yes -q -p work_mem={host.number}MB && pgctl status")
            assert [each.ask("sql SHOW search_path") for each in (direct, reader)] == ["tenant"] * 2
            assert pooled.ask("sql SELECT current_user") == "shop"
    for process in newcomers:
        assert process.poll() is None
        end(process)
