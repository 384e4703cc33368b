"""The entries of docs/how-to/troubleshooting.md, with what their commands print. The rehearsal plays the other pages."""

from tests.hosts.shell import log

_HOME = "/var/lib/postgresql"


def await_status(host, pattern):
    host.eventually(f"COLUMNS=80 pgctl status >status 2>&1; grep -q '{pattern}' status && cat status")


def test_status_names_each_trouble_and_the_page_fixes_it(hosts):
    db1, db2, db3 = hosts.boot()
    db3.run(f"mount -t tmpfs -o size=600M,uid=postgres,gid=postgres,mode=755 tmpfs {_HOME}")
    hosts.set_up("--cluster shop")
    await_status(db2, "shop: healthy")

    log.info("a standby does not stream")
    db3.run(f"ip -{hosts.ip} rule add dport 5432 prohibit")
    db3.sql("select pg_terminate_backend(pid) from pg_stat_wal_receiver")
    await_status(db2, "db3 does not stream")
    db3.eventually("grep -h 'could not connect' /var/log/postgresql/postgresql-shop-*.log | tail -n 1 | grep .")
    db3.run(f"ip -{hosts.ip} rule del dport 5432 prohibit")
    db2.run("pgctl reinit shop db3 --force --wait")
    await_status(db2, "shop: healthy")

    log.info("a disk is full")
    free = int(db3.run(f"df -B1 --output=avail {_HOME}").split()[-1])
    db3.run(f"fallocate -l {free - 20_000_000} {_HOME}/dump.sql")
    await_status(db2, "db3 has.* left")
    db3.run(f"du -xsh {_HOME}/* {_HOME}/data/pg_wal; rm {_HOME}/dump.sql")
    await_status(db2, "shop: healthy")

    log.info("etcd is down")
    for host in (db2, db3):
        host.run("systemctl stop pgctl-etcd")
    await_status(db1, "accepts writes, but")
    for host in (db2, db3):
        host.run("systemctl restart pgctl-etcd")
    await_status(db1, "shop: healthy")

    log.info("there is no primary")
    synchronous = db1.await_synchronous_standby()
    leader = db1.with_role("Leader")
    (survivor,) = set(hosts) - {leader, synchronous}
    leader.crash()
    synchronous.run("systemctl stop pgctl-agent")
    failover = f"pgctl failover shop --candidate {survivor.name}"
    await_status(survivor, failover)
    survivor.run(f"{failover} --force")
    await_status(survivor, f"Primary {survivor.name} accepts writes")
