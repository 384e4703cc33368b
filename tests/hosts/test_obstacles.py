"""`setup` and `join` name all obstacles at once and change nothing. The commands that they print remove the obstacles.

Old programs and SELinux are imitated by scripts that answer as those do. The firewalls are real.
"""

import re

from tests.hosts.machines import PROXIES
from tests.hosts.obstacles import _DATA, AS_POSTGRES, refused
from tests.hosts.shell import log

BIN = "$(dirname /usr/lib/postgresql/*/bin/initdb)"


def imitate(host, name, script):
    host.run(f"cat >/usr/local/bin/{name} && chmod 755 /usr/local/bin/{name}", stdin=f"#!/bin/sh\n{script}\n".encode())


def enforce_selinux(host):
    imitate(host, "getenforce", "echo Enforcing")
    imitate(host, "semanage", "echo permissive_$3 >>/root/modules")
    imitate(host, "semodule", "cat /root/modules")


def create_stopped_server(host):
    host.run(f"{AS_POSTGRES} {BIN}/initdb --no-sync -A trust {_DATA} >/dev/null")


def test_all_obstacles_are_named_at_once_and_their_commands_remove_them(hosts):
    db1, db2 = hosts.boot(2)
    hosts.install_packages("firewalld", on=[db1])
    hosts.install_packages("ufw", on=[db2])
    db1.eventually("firewall-cmd --state")
    db2.run("ufw --force enable")
    line = set_up_despite_everything(db1)
    join_despite_everything(db2, line)
    add_proxies_behind_firewalls(hosts)


def set_up_despite_everything(host):
    setup = f"pgctl setup --yes --address {host.address}"
    create_stopped_server(host)
    enforce_selinux(host)
    imitate(host, "etcd", "echo 'etcd Version: 3.3.25'")
    imitate(host, "haproxy", "echo 'HAProxy version 2.4.24-0ubuntu0.22.04.1 2023/10/31'")
    host.run("mv /etc/os-release . && printf 'ID=ubuntu\\nID_LIKE=debian\\nVERSION_ID=\"22.04\"\\n' >/etc/os-release")
    host.run("mkdir -p /usr/lib/postgresql/99/bin && touch /usr/lib/postgresql/99/bin/psql")
    host.run("systemd-run --unit other python3 -m http.server --bind 127.0.0.1 --directory /mnt 8008")
    host.eventually("ss -ltn | grep :8008")
    data, firewall, selinux = "data of an existing server", "firewalld blocks 2379/tcp, 2380/tcp", "SELinux"
    programs = ("Ubuntu 22.04", "99 is not installed", "etcd 3.3.25 is too old")
    proxies = ("lacks pgbouncer", "haproxy 2.4.24 is too old")
    refused(host, f"{setup} --version 99 --pooler", *programs, data, "port 8008", *proxies, firewall, selinux)
    host.run("mv os-release /etc && rm /usr/local/bin/etcd /usr/local/bin/haproxy && systemctl stop other")

    refused(host, f"{setup} --dry-run", data, firewall, selinux)
    refused(host, f"{setup} --ignore firewall --ignore selinux --data-dir /opt/data", "cannot create /opt/data")
    refused(host, f"echo x | {setup} --from-backup /srv/none --passphrase-file -", "pgBackRest", data, firewall, selinux)
    for fix in refused(host, setup, data, firewall, selinux):
        host.run(fix)

    log.info("the clients of a later version are not taken for a server, and the log's directory is created")
    host.run("rm -r /var/log/postgresql")
    initdb = host.run(f"echo {BIN}/initdb")
    imitate(host, "failing", "sleep 3; echo 'initdb: error: no such locale' >&2; exit 1")
    host.run(f"mv {initdb} . && mv /usr/local/bin/failing {initdb}")
    host.refuses(setup, "the server could not be created: .*no such locale")
    host.run(f"mv initdb {initdb}")
    host.eventually(f"ls {_DATA}/PG_VERSION")  # the agent keeps trying
    output = host.run(setup)
    host.run("rm -r /usr/lib/postgresql/99")
    host.run(f"grep 'ready to accept' /var/log/postgresql/* && ls {_DATA}.before-pgctl/PG_VERSION")
    return re.search(r"pgctl join .*", output)[0]


def join_despite_everything(host, line):
    create_stopped_server(host)
    enforce_selinux(host)
    host.sql("create table mine ()")
    imitate(host, "etcd", "echo 'etcd Version: 3.3.25'")
    refused(host, f"{line} --yes --witness", "etcd 3.3.25 is too old", "ufw blocks 2379/tcp and 2380/tcp$")
    imitate(host, "etcd", "echo 'etcd Version: 3.9.0'")
    others = ("data of an existing server", "main has port 5432", "ufw blocks", "SELinux")
    refused(host, f"{line} --yes", "etcd 3.9.0 cannot follow", *others)
    _, _, source, token = line.split()
    standby_of = f"pgctl setup --yes --cluster dr --standby-of {source} --token {token} --etcd /usr/bin/etcd"
    refused(host, standby_of, *others)
    host.refuses(f"{line[:-8]}00000000 --yes", "this token is not known")
    host.run("! ls /etc/pgctl/*")

    for fix in refused(host, f"{line} --yes --etcd /usr/bin/etcd", *others):
        host.run(fix)
    host.run("install -d -o postgres /etc/pgctl && echo mine >/etc/pgctl/ca.crt")
    host.join(line, "--etcd /usr/bin/etcd")
    host.run("grep 3.9.0 /usr/local/bin/etcd.before-pgctl && grep mine /etc/pgctl/ca.crt.before-pgctl")


def add_proxies_behind_firewalls(hosts):
    db1, db2 = hosts
    hosts.install_packages(PROXIES)
    setup = f"pgctl setup --yes --pooler --virtual-address {hosts.address(50)}"
    db1.run(*refused(db1, setup, "blocks 5000/tcp, .* 6432/tcp and VRRP"))

    log.info("the firewall of another host is noticed by its effect")
    db1.refuses(setup, "db1 and db2 hold .* at once")
    db2.run(*refused(db2, "pgctl setup --proxy --dry-run", "blocks 5000/tcp, .* 6432/tcp and VRRP"))
    db1.run(setup)
    db2.run("pgctl setup --proxy --dry-run >/dev/null")
