"""Hosts that imitate EL 9 with the packages of postgresql.org: its paths, user and units, firewalld, and pgctl from the RPM.

They are still Debian. They show nothing of dnf, SELinux, or EL's builds of the programs. Python 3.12 comes from conda-forge.
"""

from pathlib import Path

from tests.hosts.machines import at_once, script

INSTALL = "rpm --upgrade --nodeps"
"""rpm knows nothing of the Debian packages that stand in for the dependencies."""


def boot(hosts, count=3, packages=""):
    """Boots new hosts with these further packages of Debian. firewalld blocks all ports, and there is no server."""
    package = script("PGCTL_TARGET=el9-$(dpkg --print-architecture) scripts/hosts-deb.sh")
    python = Path(script("scripts/program.sh python 3.12")).parent
    hosts.boot_bare(count)
    script(f"cp -a {python} {hosts.shared}/python && cp {package} {hosts.shared}/pgctl.rpm")
    hosts.install_packages(f"rpm firewalld {packages}".strip())
    at_once(_rearrange, hosts)
    return hosts


def _rearrange(host):
    host.run("cat >el-layout.sh && sh el-layout.sh", stdin=Path(__file__).with_name("el-layout.sh").read_bytes())
    host.run("ln -s /srv/python/bin/python3.12 /usr/bin && ln -s /srv/python/lib/python3.12 /usr/lib")
    host.run(f"{INSTALL} /srv/pgctl.rpm")
    host.eventually("firewall-cmd --state")


def create_server(host):
    """Creates and starts a server as postgresql.org's instructions do, and returns its unit and its data directory."""
    major = host.run("echo /usr/pgsql-*").rpartition("-")[2]
    data_dir = f"/var/lib/pgsql/{major}/data"
    initdb = f"/usr/pgsql-{major}/bin/initdb --no-sync --auth scram-sha-256 --auth-local peer {data_dir}"
    host.run(f"cd / && runuser -u postgres -- {initdb} >/dev/null && systemctl enable --now postgresql-{major}")
    return f"postgresql-{major}", data_dir
