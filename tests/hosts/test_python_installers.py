"""A host without a package: pgctl is installed and upgraded by the manual's lines for pip, pipx and uv."""

import re
import sys

import pytest

from tests.hosts.machines import ROOT, script
from tests.hosts.obstacles import refused

_PROCESSES = "systemctl show -P MainPID pgctl-agent pgctl-etcd; pgrep -xo postgres"
_OFFLINE = "export PIP_NO_INDEX=1 PIP_FIND_LINKS=/srv/wheels UV_OFFLINE=1 UV_FIND_LINKS=/srv/wheels"
_LATER_RELEASE = """cd /srv/checkout
sed -i 's/^__version__ = .*/__version__ = "99.0.0"/' pgctl/__init__.py
sed -i '/^Type=/a Environment=RELEASE=later' systemd/pgctl-agent.service"""


@pytest.mark.only_ipv4("once is enough")
@pytest.mark.parametrize("installer", ["pip install", "pipx install", "uv tool install"])
def test_the_units_are_written_and_follow_an_upgrade(hosts, installer):
    db1 = boot(hosts)
    install(db1, from_manual(installer))
    db1.run(f"umask 027 && pgctl setup --yes --address {db1.address}")
    db1.sql("create table kept as select 42 n")
    assert "postgresql-[0-9]+(-.*)?" in db1.run("apt-config dump APT::NeverAutoRemove")

    processes = db1.run(_PROCESSES)
    db1.run("library=$(realpath /usr/lib/*/libssl.so.3) && cp -p $library $library.new && mv $library.new $library")
    assert "pgctl-agent" in db1.attempt("needrestart -l -r a").output
    db1.run(_LATER_RELEASE)
    install(db1, from_manual(installer))
    assert db1.run(_PROCESSES) == processes

    db1.eventually("pgctl status | tr -s ' \\n' ' ' | grep '99.0.0 is installed'")
    db1.run("kill $(systemctl show -P MainPID pgctl-agent)")  # as `pgctl upgrade` does, but only where there is a standby
    db1.eventually("grep -qz RELEASE=later /proc/$(systemctl show -P MainPID pgctl-agent)/environ")
    survives_a_power_cut(db1)


@pytest.mark.only_ipv4("once is enough")
def test_an_installation_that_systemd_cannot_run_is_refused_and_a_package_replaces_a_good_one(hosts):
    db1 = boot(hosts)
    setup = f"pgctl setup --yes --address {db1.address}"
    install(db1, "uv tool install --python /usr/bin/python3 .")
    install(db1, f"umask 027 && {from_manual('uv tool install')}")
    refused(db1, f".local/bin/{setup}", "postgres cannot run /root/")
    refused(db1, setup, "postgres cannot run /opt/uv/")
    db1.run("chmod -R a+rX /opt/uv && chown postgres /opt/uv")
    refused(db1, setup, "other than root can change")
    db1.run(f"chown root /opt/uv && {setup}")
    db1.sql("create table kept as select 42 n")

    db1.install()
    db1.run("rm -r /opt/uv /usr/local/bin/pgctl*")
    assert db1.run("find /usr/local/lib /etc/apt /etc/needrestart -name 'pgctl-*' -o -name '*pgctl-local'") == ""
    survives_a_power_cut(db1)


def boot(hosts):
    """Boots a host with the installers and a checkout. It reaches no index, so it gets the wheels too."""
    hosts.boot_bare(1)
    hosts.install_packages("pipx needrestart")
    (db1,) = hosts
    script(f"mkdir {hosts.shared}/checkout && git ls-files -z | xargs -0 cp -P --parents -t {hosts.shared}/checkout")
    wanted = "uv pip setuptools wheel $(sed -n '/^install_requires =/,/^$/s/^ //p' setup.cfg)"
    options = f"--only-binary :all: --python-version {db1.run('python3 --version').split()[1]} --dest {hosts.shared}/wheels"
    script(f"{sys.executable} -m pip -qq --disable-pip-version-check download {options} {wanted}")
    db1.run("python3 -m zipfile -e /srv/wheels/uv-*.whl uv && install uv/*.data/scripts/uv /usr/local/bin")
    return db1


def from_manual(installer):
    (line,) = re.findall(rf"(?m)^    (.*{installer} .*)", (ROOT / "docs/how-to/install.md").read_text())
    return line


def install(host, line):
    host.run(f"{_OFFLINE} && cd /srv/checkout && umask 022 && {line}")


def survives_a_power_cut(host):
    host.crash()
    host.power()
    host.eventually("pgctl list --check && runuser -u postgres -- psql -Xc 'update kept set n = n'")
    assert host.sql("table kept") == "42"
