"""Six hosts in two networks: a cluster can span both, and the link between them can be lost."""

from tests.hosts.shell import wait_for

_LISTEN = "systemd-run -q python3 -m http.server --bind :: --directory /srv 8000"


def reaches(shell, host):
    return shell.succeeds(f"timeout 3 bash -c 'exec 3<>/dev/tcp/{host.address}/8000'")


def test_the_networks_can_be_separated_and_connected_again(hosts):
    db1, db2, db3, db4, db5, db6 = hosts.boot(6)
    for host in hosts:
        assert f" {host.address}/" in host.run("ip -o address")
        host.run(_LISTEN)
    for host in hosts:
        wait_for(f"{host} to listen", lambda host=host: reaches(hosts.client, host))
    assert reaches(db1, db6) and reaches(db5, db3)

    db1.run(f"pgctl setup --yes --address {db1.address}")
    db1.sql("create table kept as select 42 n")
    db4.join(db1.new_token())
    assert db4.sql("table kept") == "42"

    hosts.split()
    assert not reaches(db1, db6) and not reaches(db5, db3)
    assert reaches(db1, db2) and reaches(db5, db6)
    assert reaches(hosts.client, db1) and reaches(hosts.client, db6)

    hosts.unite()
    assert reaches(db1, db6) and reaches(db5, db3)
