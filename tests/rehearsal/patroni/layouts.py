"""Builds a cluster of Patroni as a team would have it, before pgctl comes. Each layout has etcd on its three hosts."""

import shlex
from collections.abc import Callable
from typing import NamedTuple

from tests.hosts.shell import wait_for
from tests.rehearsal import hosts
from tests.rehearsal.pages import HOSTS, LAPTOP, NUMBERS
from tests.rehearsal.procedures import on_all

ADDRESSES = {host: f"192.0.2.{NUMBERS[host]}" for host in HOSTS}
_ETCD_HOSTS = ",".join(f"{address}:2379" for address in ADDRESSES.values())
_IMAGE = """
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/unsafe-io
echo 'deb [trusted=yes] file:/srv/archive ./' >/etc/apt/sources.list
apt-get -qq update
cp /srv/pgctl_*.deb .
"""


class Layout(NamedTuple):
    scope: str
    unit: str
    file: str
    dcs: str
    """The lines of that file which lead to the cluster."""
    port: int
    """The applications connect to it, on any host."""
    services: str
    """The team's other units."""
    packages: str
    """These come from Debian."""
    install: Callable[[str], None]
    finish: Callable[[str], None] = lambda primary: None
    """Runs when the primary serves."""


def build(layout):
    """Starts the cluster with db1 as its primary, and prepares a fourth machine that has no server at all."""
    on_all(lambda host: hosts.run(host, f"set -e{_IMAGE}"), (*HOSTS, LAPTOP))
    hosts.run(LAPTOP, "DEBIAN_FRONTEND=noninteractive apt-get -qq purge etcd-server 'postgresql*'")
    on_all(lambda host: hosts.run(host, f"DEBIAN_FRONTEND=noninteractive apt-get -qq install {layout.packages}"))
    on_all(layout.install)
    hosts.run("db1", f"systemctl enable --now {layout.unit}")
    wait_for("the primary", lambda: hosts.run("db1", f"patronictl -c {layout.file} list | grep 'Leader.*running'"))
    layout.finish("db1")
    on_all(lambda host: hosts.run(host, f"systemctl enable --now {layout.unit}"), HOSTS[1:])
    wait_for("the standbys", lambda: hosts.sql("db1", "SELECT count(*) FROM pg_stat_replication", "postgres") == "2")


def write(host, path, text, owner="root", mode=644):
    hosts.run(host, f"install -D -o {owner} -m {mode} /dev/null {path} && printf %s {shlex.quote(text)} >{path}")


def _etcd_variables(host, scheme):
    peers = ",".join(f"{name}={scheme}://{address}:2380" for name, address in ADDRESSES.items())
    own = f"{scheme}://{ADDRESSES[host]}"
    return f"""\
ETCD_NAME={host}
ETCD_LISTEN_CLIENT_URLS={own}:2379
ETCD_ADVERTISE_CLIENT_URLS={own}:2379
ETCD_LISTEN_PEER_URLS={own}:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS={own}:2380
ETCD_INITIAL_CLUSTER={peers}
ETCD_ELECTION_TIMEOUT=5000
ETCD_HEARTBEAT_INTERVAL=500
"""


# --- Debian's packages, its template and its unit patroni@ ----------------------------------------------------------------

_DEBIANS_DCS = f"etcd3:\n  hosts: {_ETCD_HOSTS}\n"
# The template keeps its superuser without a password. Commits wait for a standby, so that no row may be lost.
_EDIT_TEMPLATE = r"""sed -i -e 's/^#    synchronous_mode: false/    synchronous_mode: true/' \
    -e 's/^#\(      - host  *all  *all  *\)@NETWORK@/\1192.0.2.0\/24/' -e 's/@NETWORK@/192.0.2.0\/24/' \
    -e 's/loop_wait: 10/loop_wait: 3/' -e 's/@HOSTIP@/{address}/' /etc/patroni/config.yml.in"""


def _install_debians(host):
    write(host, "/etc/default/etcd", _etcd_variables(host, "http"))
    hosts.run(host, "systemctl stop etcd && rm -r /var/lib/etcd/* && systemctl start etcd")
    write(host, "/etc/patroni/dcs.yml", _DEBIANS_DCS)
    hosts.run(host, _EDIT_TEMPLATE.format(address=ADDRESSES[host]))
    hosts.run(host, "pg_dropcluster --stop 15 main && pg_createconfig_patroni 15 main")


DEBIAN = Layout(
    scope="15-main",
    unit="patroni@15-main",
    file="/etc/patroni/15-main.yml",
    dcs=f"namespace: /postgresql-common/\n{_DEBIANS_DCS}",
    port=5432,
    services="etcd",
    packages="patroni python3-etcd",
    install=_install_debians,
)

# --- as the Ansible collection autobase lays it out -----------------------------------------------------------------------

_TLS_DCS = f"""\
namespace: /service
etcd3:
  hosts: {_ETCD_HOSTS}
  protocol: https
  cacert: /srv/tls/ca.crt
  cert: /srv/tls/host.crt
  key: /srv/tls/host.key
"""
CERTIFICATES = f"""
new() {{ openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 999 "$@" 2>/dev/null; }}
new -subj /CN=team -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt
new -subj /O=team -CA ca.crt -CAkey ca.key -keyout host.key -out host.crt -addext basicConstraints=CA:FALSE \
    -addext subjectAltName={",".join(f"IP:{address}" for address in ADDRESSES.values())}
chmod 644 host.key
"""
_ETCD_TLS = "".join(
    f"ETCD_{side}CERT_FILE=/srv/tls/host.crt\nETCD_{side}KEY_FILE=/srv/tls/host.key\n"
    f"ETCD_{side}TRUSTED_CA_FILE=/srv/tls/ca.crt\nETCD_{side}CLIENT_CERT_AUTH=true\n"
    for side in ("", "PEER_")
)
_OWN_ETCD = """set -e
cp /usr/bin/etcd /usr/local/bin
DEBIAN_FRONTEND=noninteractive apt-get -qq purge etcd-server
id etcd || useradd --system etcd
install -d -m 700 -o etcd /var/lib/etcd
"""
_ETCD_UNIT = """\
[Service]
Type=notify
User=etcd
EnvironmentFile=/etc/etcd/etcd.conf
ExecStart=/usr/local/bin/etcd --data-dir /var/lib/etcd
Restart=on-failure
[Install]
WantedBy=multi-user.target
"""
_PATRONI_UNIT = """\
[Unit]
After=network.target
[Service]
Type=simple
User=postgres
Group=postgres
EnvironmentFile=-/etc/patroni_env.conf
ExecStart=/usr/local/bin/patroni /etc/patroni/patroni.yml
ExecReload=/bin/kill -s HUP $MAINPID
KillMode=process
TimeoutSec=60
Restart=on-failure
LimitNOFILE=4321
[Install]
WantedBy=multi-user.target
"""
_SECRETS = "PGBACKREST_REPO1_CIPHER_PASS=secret\nPATRONI_REPLICATION_PASSWORD=replicates\n"
_PATRONI_FILE = """\
scope: prod
name: {host}
restapi:
  listen: {address}:8008
  connect_address: {address}:8008
  authentication: {{username: admin, password: secret}}
bootstrap:
  initdb: [data-checksums]
  dcs:
    ttl: 30
    loop_wait: 3
    retry_timeout: 10
    synchronous_mode: true
    postgresql:
      use_pg_rewind: true
      parameters: {{archive_mode: "on", archive_command: "pgbackrest --stanza=prod archive-push %p"}}
      recovery_conf: {{restore_command: "pgbackrest --stanza=prod archive-get %f %p"}}
postgresql:
  listen: {address},127.0.0.1:5432
  connect_address: {address}:5432
  use_unix_socket: true
  data_dir: /var/lib/postgresql/15/main
  config_dir: /etc/postgresql/15/main
  bin_dir: /usr/lib/postgresql/15/bin
  pgpass: /var/lib/postgresql/.pgpass_patroni
  pg_hba: [local all all peer, host all all all scram-sha-256, host replication all all scram-sha-256]
  authentication:
    superuser: {{username: postgres, password: rules}}
    replication: {{username: replicator}}
  remove_data_directory_on_rewind_failure: false
  remove_data_directory_on_diverged_timelines: false
  create_replica_methods: [pgbackrest, basebackup]
  pgbackrest: {{command: /usr/bin/pgbackrest --stanza=prod --delta restore, keep_data: true, no_params: true}}
  basebackup: {{checkpoint: fast}}
  parameters:
    unix_socket_directories: /var/run/postgresql
"""
_PGBACKREST = """\
[global]
repo1-path=/srv/backups
repo1-cipher-type=aes-256-cbc
compress-type=lz4
start-fast=y
[prod]
pg1-path=/var/lib/postgresql/15/main
"""
_HAPROXY = """\
defaults
    mode tcp
    timeout connect 4s
    timeout client 60m
    timeout server 60m
listen primary
    bind *:5000
    option httpchk OPTIONS /primary
    default-server inter 3s fastinter 1s fall 3 rise 2 on-marked-down shutdown-sessions
""" + "".join(f"    server {host} {address}:5432 check port 8008\n" for host, address in ADDRESSES.items())
_FROM_PIP = """set -e
for name in patroni patronictl; do
    sed '1s|.*|#!/srv/patroni/bin/python|' /srv/patroni/bin/$name >/usr/local/bin/$name && chmod 755 /usr/local/bin/$name
done
pg_ctlcluster 15 main stop
echo manual >/etc/postgresql/15/main/start.conf
rm -r /var/lib/postgresql/15/main/*
"""


def _install_autobases(host):
    hosts.run(host, _OWN_ETCD)
    write(host, "/etc/etcd/etcd.conf", _etcd_variables(host, "https") + _ETCD_TLS)
    write(host, "/etc/systemd/system/etcd.service", _ETCD_UNIT)
    write(host, "/etc/systemd/system/patroni.service", _PATRONI_UNIT)
    write(host, "/etc/patroni_env.conf", _SECRETS, mode=600)
    write(host, AUTOBASE.file, _TLS_DCS + _PATRONI_FILE.format(host=host, address=ADDRESSES[host]), "postgres", 640)
    write(host, "/etc/pgbackrest.conf", _PGBACKREST)
    write(host, "/etc/haproxy/haproxy.cfg", _HAPROXY)
    hosts.run(host, _FROM_PIP)
    hosts.run(host, "systemctl daemon-reload && systemctl enable --now etcd && systemctl restart haproxy")


def _back_up(primary):
    as_postgres = "PGBACKREST_REPO1_CIPHER_PASS=secret runuser -u postgres -- pgbackrest --stanza=prod"
    hosts.run(primary, f"cd / && install -d -o postgres /srv/backups && {as_postgres} stanza-create")
    hosts.run(primary, f"cd / && {as_postgres} --archive-timeout=180 backup")


AUTOBASE = Layout(
    scope="prod",
    unit="patroni",
    file="/etc/patroni/patroni.yml",
    dcs=_TLS_DCS,
    port=5000,
    services="etcd haproxy",
    packages="haproxy pgbackrest",
    install=_install_autobases,
    finish=_back_up,
)
LAYOUTS = {"debian": DEBIAN, "autobase": AUTOBASE}
