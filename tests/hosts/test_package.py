"""Three hosts get this package over the last release, and then over itself as a later release.

An application writes all the while. Each time `status` names the agents, and one `pgctl upgrade` restarts them all with one
switchover.
"""

import re
from pathlib import Path

import pytest

from tests.hosts.application import Application
from tests.hosts.machines import script
from tests.hosts.shell import log, wait_for

_PROCESSES = "systemctl show -P MainPID pgctl-agent pgctl-etcd; pgrep -xo postgres"
_AS_LATER_RELEASE = """dpkg-deb -R {package} {place}/later
sed -i 's/^__version__ = .*/__version__ = "99.0.0"/' {place}/later/opt/pgctl/lib/python*/site-packages/pgctl/__init__.py
sed -i 's/^Version: .*/Version: 99.0.0/' {place}/later/DEBIAN/control
dpkg-deb -Znone --build {place}/later {place}/later.deb"""


@pytest.mark.only_ipv4("once is enough")
def test_one_upgrade_restarts_what_a_new_package_has_outdated(hosts):
    db1, db2, db3 = hosts.boot(package=Path(script("scripts/hosts-deb.sh ae2f61ff")))
    hosts.set_up()
    application = Application(hosts)
    settings = db1.run("pgctl show-config")

    log.info("an agent is restarted only where the package is installed")
    processes = [host.run(_PROCESSES) for host in hosts]
    db1.install()
    await_update(db1, "the agent of db1 still runs")

    log.info("the package restarts no agent, no server and no etcd")
    db2.install()
    db3.install()
    assert [host.run(_PROCESSES) for host in hosts] == processes
    await_update(db1, "the agents of db1, db2 and db3 still run pgctl")
    upgrade(db1, db1, application, settings)

    log.info("a later release, and PostgreSQL's program replaced as apt does it")
    script(_AS_LATER_RELEASE.format(package=hosts.package, place=hosts.directory))
    for host in hosts:
        host.install(hosts.directory / "later.deb")
        host.run("cd /usr/lib/postgresql/*/bin && cp -p postgres new && mv new postgres")
    await_update(db1, "the agents of db1, db2 and db3 still run pgctl [^ ]* and 99.0.0 is installed")
    await_update(db1, "the servers of db1, db2 and db3 still run binaries")
    upgrade(db3, db1, application, settings)


def as_one_line(host, command):
    return " ".join(host.attempt(command).stdout.split())


def await_update(host, pattern):
    wait_for(f'"{pattern}"', lambda: re.search(f"Update: {pattern}", as_one_line(host, "pgctl status")), every=1)


def timeline(observer):
    return int(observer.with_role("Leader").sql("select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"), 16)


def upgrade(host, observer, application, settings):
    before = timeline(observer)
    host.run("pgctl status && pgctl upgrade --check && pgctl upgrade --force")
    assert timeline(observer) == before + 1
    installed = observer.run("pgctl --version").split()[1]
    assert sum(f"pgctl {installed} " in line for line in observer.run("pgctl version prod").splitlines()) == 3
    observer.await_healthy()
    assert "Update:" not in observer.run("pgctl status")
    assert "Nothing to do" in observer.run("pgctl upgrade")
    assert observer.run("pgctl show-config") == settings
    application.await_writes()
    application.check_rows()
