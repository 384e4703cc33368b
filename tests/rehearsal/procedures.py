"""What happens around the commands of the manual: the host that is lost, the table that is dropped. And the order."""

import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from subprocess import check_call
from typing import NamedTuple

from tests.rehearsal import hosts, pages
from tests.rehearsal.hosts import Failed, wait_for
from tests.rehearsal.pages import HOSTS, Section

MAKING = ("install", "applications", "production", "backups", "address", "alerts")
"""These sections make the cluster. A command that several pages show is typed once."""
_S3 = "192.0.2.200"


class Procedure(NamedTuple):
    name: str
    section: Section
    act: Callable


def on_all(action):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, HOSTS))


def as_printed(stage, section):
    stage.play(section.commands)


def make_cluster(stage, sections):
    on_all(hosts.prepare)
    typed = {}
    for command in (command for section in sections for command in section.commands):
        key = command.host, command.text
        if key in typed:
            command.printed = typed[key].printed
        else:
            stage.play([typed.setdefault(key, command)])


def restart_from_cron(stage, section):
    stage.play(section.commands)
    _cron_restarts()


def restart_without_repository(stage, section):
    stage.play([replace(each) for each in section.commands if "cron" in each.text])
    rule = ("from", _S3, "blackhole")
    check_call(["ip", "rule", "add", *rule])
    try:
        hosts.sql("db1", "SELECT pg_switch_wal()")  # the archiver hangs on it
        _cron_restarts()
    finally:
        check_call(["ip", "rule", "delete", *rule])


def _cron_restarts():
    """A parameter needs a restart, and the line of the page's crontab runs on all hosts at once."""
    limit = int(hosts.sql("db1", "SHOW max_connections")) + 10
    hosts.run("db1", f"pgctl edit-config --force -q -p max_connections={limit}")
    for host in HOSTS:
        wait_for("a pending restart", lambda host=host: hosts.sql(host, "SELECT 1 FROM pg_settings WHERE pending_restart"))

    def cron(host):
        lines = hosts.run(host, "cat /etc/cron.d/pgctl* 2>/dev/null || true")
        found = re.search(r"^(?:\S+\s+){5}root\s+(.*pgctl restart.*)", lines, re.MULTILINE)
        return found and hosts.run(host, f"PATH=/usr/bin:/bin; {found[1]}")

    mails = on_all(cron)
    if all(mail is None for mail in mails):
        raise Failed("no host has `pgctl restart` in /etc/cron.d/pgctl*")
    if any(mails):
        raise Failed(f"cron would send mails: {mails}")
    if (found := on_all(lambda host: int(hosts.sql(host, "SHOW max_connections")))) != [limit] * 3:
        raise Failed(f"max_connections is {found}, and should be {limit}")


def lose_host(stage, section):
    """The host comes back when the page needs it, and after the alerts."""
    hosts.control("crash", "db1")
    stage.await_commits()
    stage.await_alerts(section)
    for command in section.commands:
        if "db1" in command.hosts or command.until == "healthy":
            hosts.control("power", "db1")
        stage.play([command])
    hosts.control("power", "db1")


def _new_host(host):
    hosts.control("wipe", host)
    hosts.prepare(host)
    hosts.run(host, "DEBIAN_FRONTEND=noninteractive apt-get -y install ./pgctl_*.deb")


def replace_member(stage, section):
    _new_host("db3")
    stage.await_alerts(section)  # any later one is the join's, and false
    stage.play(section.commands)


def remove_member(stage, section):
    """The host joins again, for the next procedure."""
    stage.play(section.commands)
    stage.await_alerts(section)
    if hosts.run(
        "db3",
        "grep -rlsi 'password\\|:replicator:' /etc/pgctl /var/lib/postgresql/*pgpass* /var/lib/postgresql/.pgpass*; true",
    ):
        raise Failed("db3 has kept a password")
    hosts.run("db3", f"{hosts.run('db1', 'pgctl token new 2>/dev/null').strip()} --yes")


def add_member(stage, section):
    hosts.run("db3", "pgctl leave --yes")
    stage.await_alerts(section)
    stage.play(section.commands)


def restore_table(stage, section):
    moment = int(time.time())
    stage.target = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(moment))
    time.sleep(1)
    hosts.sql("db1", "DROP TABLE orders")
    try:
        stage.play(section.commands)
    except Failed:
        stage.make_tables()
        raise
    return moment


def recover_cluster(stage, section):
    stage.may_lose_since = restore_table(stage, section)


def change_ca(stage, section):
    """Clients get the file whenever it has changed."""
    before = stage.noted("ca.crt")
    for command in section.commands:
        stage.play([command])
        stage.give_clients_the_ca()
    if before in stage.noted("ca.crt"):
        raise Failed("the former CA is still trusted")


def from_backup(stage, section):
    """The clients keep their strings and their CA. The gap counts from the first command."""
    settings = "SELECT current_setting('max_connections'), current_setting('work_mem')"
    before = hosts.sql("db1", settings)
    stage.may_lose_since = time.time() - section.loses
    on_all(lambda host: hosts.control("crash", host))
    on_all(_new_host)
    stage.begun = time.time()
    stage.play(section.commands)
    if (after := hosts.sql("db1", settings)) != before:
        raise Failed(f"the settings were {before}, and are {after}")
    if "notify" not in hosts.run("db1", "pgctl show-config"):
        raise Failed("the alerts are gone")


def minor_upgrade(stage, section):
    _upgrade(stage, section, "minor")


def major_upgrade(stage, section):
    _upgrade(stage, section, "major")


def _upgrade(stage, section, part):
    before = hosts.sql("db1", "SHOW server_version")
    on_all(lambda host: hosts.publish(host, part))
    stage.play(section.commands)
    if before in on_all(lambda host: hosts.sql(host, "SHOW server_version")):
        raise Failed(f"a server still runs {before}")


def new_release(stage, section):
    on_all(lambda host: hosts.run(host, "cp /srv/pgctl_*.deb ."))
    stage.play(section.commands)


ORDER = {
    "change-parameter": as_printed,
    "restart-cron": restart_from_cron,
    "move-primary": as_printed,
    "reboot": as_printed,
    "lose-host": lose_host,
    "replace-member": replace_member,
    "remove-member": remove_member,
    "add-member": add_member,
    "backup-now": as_printed,
    "restore-table": restore_table,
    "pitr": recover_cluster,
    None: as_printed,  # those with any other name
    "passwords": as_printed,
    "new-ca": change_ca,
    "from-backup": from_backup,
    "new-release": new_release,
    "minor-upgrade": minor_upgrade,
    "major-upgrade": major_upgrade,
}


def plan():
    """The sections that make the cluster, and the procedures on it."""
    sections = [section for page in pages.pages() for section in pages.read(page)]
    making = [section for name in MAKING for section in sections if section.name == name]
    procedures = []
    for name, act in ORDER.items():
        for section in sections:
            if section.name not in MAKING and name == (section.name if section.name in ORDER else None):
                procedures.append(Procedure(section.name, section, act))
                if act is restart_from_cron:
                    procedures.append(Procedure("restart-cron-without-s3", section, restart_without_repository))
    return making, procedures
