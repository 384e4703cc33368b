"""A server with data is adopted. Its settings reach the other hosts, and no package can delete its data or configuration."""

from tests.hosts.machines import PURGE

_OWN_SETTINGS = b"""\
timezone = 'Asia/Tokyo'
archive_mode = on
listen_addresses = localhost
archive_command = 'cp %p /srv/archive/%f # mine'
shared_preload_libraries = auto_explain
"""


def test_an_adopted_server_keeps_its_data_and_its_settings(hosts):
    db1, db2, db3 = hosts.boot()
    db1.run("cat >/etc/postgresql/15/main/conf.d/own.conf", stdin=_OWN_SETTINGS)
    db1.run("mkdir -m 777 /srv/archive && systemctl restart postgresql@15-main")
    db1.sql("create table kept as select 42 n")
    started = db1.sql("select pg_postmaster_start_time()")

    db1.run(f"pgctl setup --yes --adopt --address {db1.address}")
    assert db1.sql("select pg_postmaster_start_time()") == started
    assert " /var/lib/postgresql/15/main" not in db1.run("pg_lsclusters")

    db1.run("pgctl restart --pending --force")
    for host in (db2, db3):
        host.join(db1.new_token())
    db1.await_healthy()
    settings = db3.run("pgctl show-config")
    for name in ("timezone", "archive_command", "shared_preload_libraries"):
        assert name in settings
        assert db3.sql(f"show {name}") == db1.sql(f"show {name}")
    assert db3.sql("show timezone") == "Asia/Tokyo"

    db1.eventually("! ls /etc/postgresql/15/*/postgresql.conf")
    for host in hosts:
        host.run(PURGE)
    db1.run("pgctl restart --force")
    db1.await_healthy()
    assert [host.sql("table kept") for host in hosts] == ["42"] * 3
