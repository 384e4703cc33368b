"""Losses of hosts that every cluster of three must survive, with or without a witness."""

from tests.hosts.application import Application
from tests.hosts.shell import log, wait_for


def fail_each_host(hosts):
    application = Application(hosts)
    used_line = hosts[3].run("cat joined-by")
    for host in hosts:
        other = hosts[host.number % 2 + 1]
        log.info("%s loses its power", host)
        host.crash()
        application.await_writes()
        host.power()
        other.await_healthy()

        log.info("%s loses its cable", host)
        host.cut()
        application.await_writes()
        host.mend()
        other.await_healthy()

        log.info("%s loses its disk, and joins again", host)
        host.crash()
        application.await_writes()
        other.eventually(f"pgctl list | grep -q '{host.name} .*unreachable'")
        # That may be said of its etcd. The name is taken until its lease ends, which each new leader of etcd extends.
        other.eventually(f"pgctl list -f tsv >list && ! grep -E '{host.name}.*(running|streaming)' list")
        host.wipe()
        host.install()
        host.refuses(host.join_command(f"pgctl join {other.address} {used_line.split()[-1]}"), "valid only once")
        used_line = other.new_token()
        host.join(used_line)
        other.await_healthy()
        application.check_rows()


def lose_two_hosts(hosts):
    db1 = hosts[1]
    application = Application(hosts)
    db1.await_synchronous_standby()
    survivor = db1.with_role("Replica") or hosts[2]
    other = hosts[5 - survivor.number]
    application.await_writes()
    application.stop()
    replayed = f"select pg_last_wal_replay_lsn() >= '{db1.sql('select pg_current_wal_lsn()')}'"
    wait_for(f"{survivor} to replay all rows", lambda: survivor.sql(replayed) == "t")

    log.info("db1 and %s are lost, and %s boots without a quorum: its agent does not wait for etcd", other, survivor)
    for host in hosts:
        host.crash()
    survivor.power()
    assert survivor.run("systemctl is-active pgctl-agent") == "active"
    assert survivor.run("systemctl show -P NRestarts pgctl-etcd") == "0"
    survivor.run("pgctl reset-votes --dry-run && pgctl reset-votes --yes")
    survivor.assert_serves(but="db1 is unreachable.*")
    survivor.run("cd /var/lib/pgctl/etcd/member.before-reset-* && test -s snap/db && ls wal/*.wal")
    assert survivor.sql("select pg_is_in_recovery()") == "f"
    survivor.sql("insert into rows values (0)", "shop")
    application.check_rows()

    log.info("they come back after all, one after the other, and join again")
    db1.power()
    # This is db1's file if it was lost before it had heard of the survivor.
    db1.run(f"""sed -i '/^  hosts:/s/:.*/: ["{db1.endpoint(2379)}", "{other.endpoint(2379)}"]/' /etc/pgctl/pgctl.yaml""")
    db1.join(survivor.new_token())
    other.power()
    other.join(survivor.new_token())
    survivor.await_healthy()
    application.check_rows()
