"""`setup --adopt` and `leave` work for a server that Debian does not know, however its unit starts it."""

import pytest

from tests.hosts.obstacles import AS_POSTGRES, refused
from tests.hosts.shell import log, wait_for

_DATA = "/var/lib/postgresql/own"
_BIN = "/opt/vendor/bin"
_UNITS = {
    "postgres": f"Type=notify\nEnvironment=PGDATA={_DATA}/\nExecStart={_BIN}/postgres -D ${{PGDATA}} -c work_mem=7MB",
    "pg_ctl": f"""Type=forking\nPIDFile={_DATA}/postmaster.pid\nExecStop={_BIN}/pg_ctl stop -D /etc/shop
ExecStart={_BIN}/pg_ctl start -D /etc/shop -o "-c work_mem=7MB" """,
}
"""The second server has its configuration outside the data directory."""
_RULE = "host shop shop 198.51.100.0/24 md5  # why"


def install_server(host, kind):
    """Starts a server with a table as shop.service."""
    host.run(f"{AS_POSTGRES} {_BIN}/initdb --no-sync -A scram-sha-256 --auth-local peer {_DATA} >/dev/null")
    host.run(f"echo '{_RULE}' >>{_DATA}/pg_hba.conf && echo logging_collector = on >>{_DATA}/postgresql.conf")
    if kind == "pg_ctl":
        host.run(f"install -d -o postgres /etc/shop && mv {_DATA}/pg_*.conf {_DATA}/postgresql.conf /etc/shop")
        host.run(f"echo \"data_directory = '{_DATA}'\" >>/etc/shop/postgresql.conf")
    unit = f"[Service]\nUser=postgres\nRestart=always\n{_UNITS[kind]}\n[Install]\nWantedBy=multi-user.target\n"
    host.run("cat >/etc/systemd/system/shop.service && systemctl enable --now shop", stdin=unit.encode())
    host.sql("create table kept as select 42 n")


def reboot(host):
    host.crash()
    host.power()
    wait_for("the server to accept writes", lambda: host.sql("update kept set n = n returning n") == "42")


@pytest.mark.parametrize(("kind", "last", "unit"), [("postgres", 2, "postgresql-standalone"), ("pg_ctl", 1, "shop")])
def test_a_server_is_adopted_and_given_back(hosts, kind, last, unit):
    db1, db2 = hosts.boot(2)
    for host in hosts:
        host.run("pg_dropcluster --stop $(ls /etc/postgresql) main && rm -r /var/log/postgresql")
        host.run(f"mv /usr/lib/postgresql/* /opt/vendor && ln -sf {_BIN}/psql /usr/bin")
    install_server(db1, kind)
    setup = f"pgctl setup --yes --address {db1.address}"
    refused(db1, f"PATH={_BIN}:$PATH {setup}", "the server shop has port 5432")
    db1.run("systemctl stop shop")
    refused(db1, f"PATH={_BIN}:$PATH {setup}", "the server shop takes port 5432 at the next boot")
    db1.run(*refused(db1, f"{setup} --adopt", "shop must run to be adopted"))

    started = db1.sql("select pg_postmaster_start_time()")
    db1.run(f"{setup} --adopt")
    assert db1.sql("select pg_postmaster_start_time()") == started
    db1.run(f"grep -x '{_RULE}' {_DATA}/pg_hba.conf.before-pgctl")
    db1.run("pgctl restart --pending --force")
    db1.run("systemctl start shop && ! systemctl is-active shop && ! systemctl is-enabled shop")
    reboot(db1)
    db2.join(db1.new_token())
    db1.await_synchronous_standby()
    assert db2.sql("show work_mem") == "7MB"
    assert all(host.sql("select pg_current_logfile()").startswith("/var/log/postgresql/") for host in hosts)

    log.info("the last host's server becomes %s.service, and can be adopted again", unit)
    host = hosts[last]
    hosts[3 - last].run("pgctl leave --yes")
    host.run("pgctl leave --yes")
    reboot(host)
    host.run(f"systemctl is-active {unit} && ! ls /etc/pgctl/*")
    assert host.sql("show work_mem") == "7MB"
    host.run(f"pgctl setup --yes --adopt --address {host.address} && pgctl leave --yes && systemctl is-active {unit}")
    assert host.sql("table kept") == "42"
