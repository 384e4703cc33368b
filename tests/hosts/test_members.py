"""Joins that fail, a second address, a replacement under a new address, and all hosts leaving."""

import pytest

from tests.hosts.machines import ALONE, TWO_HOSTS
from tests.hosts.shell import log, wait_for

_HANGING_ETCD = b"""\
#!/bin/sh
[ $1 = --version ] && exec /usr/bin/etcd --version
exec sleep 999
"""
_SIGNAL_JOIN = """env --default-signal=INT {line} --yes >said 2>&1 &
until systemctl -q is-active pgctl-etcd; do kill -0 $! || exit; sleep 0.5; done
kill -{signal} $!; wait; cat said"""
_KILL_AT = """mkfifo lines; {command} >lines 2>&1 &
while read -r line; do case $line in "{words}"*) kill -KILL $! ;; esac; echo "$line"; done <lines"""


@pytest.mark.also_ipv6
def test_hosts_join_are_replaced_and_leave(hosts):
    db1, db2, db3 = hosts.boot()
    db1.run(f"pgctl setup --yes --address {db1.address}")
    db1.assert_serves(but=ALONE)
    db1.sql("create table kept as select 42 n")
    interrupt_joins(db1, db3)

    log.info("a host joins with its second address")
    second = hosts.address(12)
    db2.run(f"ip address add {second}/{'24 dev eth0' if hosts.ip == 4 else '64 dev eth0 nodad preferred_lft 0'}")
    db2.join(db1.new_token(), f"--address {second}")
    db2.assert_serves(but=TWO_HOSTS)
    db3.join(db1.new_token())
    db3.assert_serves()
    db1.await_healthy()

    log.info("a lost host is replaced by one with another name and address")
    db3.wipe()
    db3.install()
    another = hosts.address(13)
    db3.run(f"ip address add {another}/{'24 dev eth0' if hosts.ip == 4 else '64 dev eth0 nodad'}")
    line = db1.new_token()
    db3.refuses(db3.join_command(line, f"--name db4 --address {another}"), "pgctl forget db3")
    db1.run("pgctl forget --force db3")
    db3.join(line)
    db1.await_healthy()

    log.info("the primary leaves, and joins again under another name")
    db1.run("pgctl leave --yes")
    db2.assert_serves(but=TWO_HOSTS)
    db2.await_healthy("2 members")
    db1.join(db2.new_token(), "--name db5")
    db2.await_healthy()

    for secret in ("passwords", "ca"):
        db2.run(f"pgctl rotate {secret} --yes")
        db2.assert_serves()

    leave_all(hosts)


def test_what_is_unfinished_is_reported_until_its_command_is_repeated(hosts):
    db1, db2, db3 = hosts.boot()
    for host in (db1, db2):
        host.run(f"pgctl setup --yes --address {host.address}")
    db2.refuses(db2.join_command(db1.new_token()), "belongs to another cluster already")
    db2.run("pgctl leave --yes")
    db2.is_witness = True
    db2.join(db1.new_token())

    log.info("a join ends between etcd and the agent")
    db3.run(_KILL_AT.format(command=f"{db1.new_token()} --yes", words="etcd:"))
    db1.refuses("pgctl status", "db3 is listed in .*, and is no member")
    assert "is unfinished on this host" in db3.attempt("pgctl doctor").stdout
    db3.join(db1.new_token())
    db1.eventually("pgctl status")

    log.info("a rotation ends after its first member")
    db1.run(_KILL_AT.format(command="pgctl rotate passwords --yes", words="db1 accepts"))
    db3.eventually("pgctl status | grep 'the rotation of the passwords is unfinished'")
    db3.run("pgctl rotate passwords --yes")
    db1.eventually("pgctl status >said && ! grep unfinished said")
    for host in hosts:
        assert "unfinished" not in host.attempt("pgctl doctor").output


def interrupt_joins(member, host):
    log.info("a join that is interrupted leaves no learner; one that is killed does, and list and forget know it")
    host.run("cat >/usr/local/bin/etcd && chmod 755 /usr/local/bin/etcd", stdin=_HANGING_ETCD)
    line = member.new_token()
    assert "begun, and not finished: the join of this host" in host.run(_SIGNAL_JOIN.format(line=line, signal="INT"))
    assert "not finished" not in host.attempt("pgctl list").stdout
    host.run(_SIGNAL_JOIN.format(line=line, signal="KILL"))
    assert "is unfinished on this host" in host.attempt("pgctl doctor").stdout
    assert f"pgctl forget {host.address}" in member.run("pgctl list")
    member.run(f"pgctl forget --force {host.address}")
    assert "not finished" not in member.run("pgctl list")
    host.run("rm /usr/local/bin/etcd && pgctl leave --yes && ! ls /etc/pgctl/*")


def leave_all(hosts):
    db1, db2, db3 = hosts
    log.info("all leave: the last one is a plain server of Debian, also after a reboot")
    for host in (db1, db3, db2):
        host.run("pgctl leave --yes")
    db2.run("pg_lsclusters | grep 'main *5432 online' && ! ls /etc/pgctl/* && ! pgrep -x etcd")
    db2.sql("insert into kept values (43)")
    db2.crash()
    db2.power()
    wait_for("the server to start", lambda: db2.sql("select 1"))
    assert db2.sql("select sum(n) from kept") == "85"
    db2.run(f"pgctl setup --yes --adopt --address {db2.address}")
    assert db2.sql("select sum(n) from kept") == "85"
