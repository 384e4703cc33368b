"""What happens around the commands of the pages on a second site, and on moving a plain server."""

import re
import time
from subprocess import check_call

from psycopg2.extensions import make_dsn

from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import hosts, procedures
from tests.rehearsal.clients import Writer
from tests.rehearsal.pages import HOSTS, OLD, ROOT, STANDBY_HOSTS
from tests.rehearsal.procedures import on_all
from tests.rehearsal.stage import TABLES, Stage

_OLD_SETTINGS = {"archive_command": "cp %p /old-archive/%f", "work_mem": "77MB", "listen_addresses": "*"}
_PASSWORD = "secret"


class TwoSites(Stage):
    def __init__(self, outside):
        super().__init__(outside)
        self.sites = self._read_sites() if self.noted("ca.crt") else (HOSTS,)

    def _read_sites(self):
        settings = hosts.run("db1", "pgctl show-config")
        if not re.search(r"(?m)^pair:", settings):
            return (HOSTS,)
        return (STANDBY_HOSTS, HOSTS) if re.search(r"(?m)^standby_cluster:", settings) else (HOSTS, STANDBY_HOSTS)

    def await_healthy(self):
        self.sites = wait_for("the roles of the sites", self._read_sites)
        super().await_healthy()
        self.sites = self._read_sites()  # a site that has just returned learns its role only meanwhile
        for site in self.sites if len(self.sites) > 1 else ():
            wait_for("the pair", lambda site=site: "ready for a switchover" in hosts.run(site[0], "pgctl status"))

    def cast(self):
        """The sections begin with prod as the primary cluster."""
        if self.sites[0] != HOSTS:
            hosts.run("db1", "pgctl switchover --to-cluster prod --yes")
            self.await_healthy()
        self.await_commits()


def _network(verb):
    check_call([ROOT / "scripts/hosts.sh", verb])


def create(stage, section):
    """The clients then get the strings that name both sites, and keep those to the end."""
    on_all(procedures.new_host, STANDBY_HOSTS)
    stage.begin()
    stage.play(section.commands)
    for writer, text in zip(stage.writers, stage.connection_strings(), strict=True):
        if text.count("198.51.100.") != len(STANDBY_HOSTS):
            raise Failed(f"this string does not name the second site: {text}")
        writer.dsn = make_dsn(text, password=stage.noted("password"))


def switch(stage, section):
    for command in section.commands:
        stage.play([command])
        stage.await_commits()


def lose_site(stage, section):
    """The link breaks first, so that commits are left behind. The gap counts from the first command."""
    stage.has_fault = True
    stage.may_lose_since = time.time() - section.loses
    _network("split")
    try:
        stage.await_commits()
        on_all(lambda host: hosts.control("crash", host))
    finally:
        _network("unite")
    try:
        stage.await_alerts(section)
        stage.begun = time.time()
        stage.play([command for command in section.commands if command.host in STANDBY_HOSTS])
        stage.await_commits()
    finally:
        on_all(lambda host: hosts.control("power", host))
    stage.await_healthy()
    stage.play([command for command in section.commands if command.host in HOSTS])


def pair_again(stage, section):
    hosts.run("db1", "pgctl unpair --yes")
    stage.await_commits()
    stage.play(section.commands)
    stage.await_healthy()
    if len(stage.sites) != 2:
        raise Failed("the clusters are not paired")


def remove(stage, section):
    stage.play(section.commands)
    for host in STANDBY_HOSTS:
        hosts.run(host, "! pgrep -ax postgres")
        hosts.control("crash", host)
    on_all(lambda host: hosts.control("power", host), STANDBY_HOSTS)
    on_all(lambda host: hosts.run(host, "! pgrep -ax postgres"), STANDBY_HOSTS)
    slot = "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'pgctl_standby_cluster'"
    wait_for("the slot to be dropped", lambda: not any(on_all(lambda host: hosts.sql(host, slot))))


def move(stage, section):
    """A client writes to the old server from before the first command."""
    on_all(procedures.install)
    hosts.prepare(OLD)
    version = hosts.run(OLD, "ls /etc/postgresql").strip()
    statements = [f"ALTER SYSTEM SET {name} = '{value}'" for name, value in _OLD_SETTINGS.items()]
    for statement in (*statements, f"CREATE ROLE shop LOGIN PASSWORD '{_PASSWORD}'", "CREATE DATABASE shop OWNER shop"):
        hosts.sql(OLD, statement, "postgres")
    hosts.sql(OLD, TABLES)
    hosts.run(OLD, f"echo host shop shop samenet md5 >>/etc/postgresql/{version}/main/pg_hba.conf")
    hosts.run(OLD, f"pg_ctlcluster {version} main restart")
    everywhere = "198.51.100.4,192.0.2.1,192.0.2.2,192.0.2.3"
    stage.writers.append(Writer(f"postgresql://shop@{everywhere}/shop?target_session_attrs=read-write", _PASSWORD))
    stage.await_commits()
    stage.begin()
    stage.instead = {r"(?<=[ /])15(?=[ /]main)": version}
    stage.play(section.commands)
    altered = "SELECT name FROM pg_file_settings WHERE sourcefile LIKE '%.auto.conf'"
    if any(copied := on_all(lambda host: hosts.sql(host, altered))):
        raise Failed(f"the members have the old server's settings: {copied}")
    hosts.run(OLD, "systemctl daemon-reload && systemctl restart postgresql && ! pgrep -ax postgres")  # as at a boot


ORDER = {
    "second-site": create,
    "switch-sites": switch,
    "lose-site": lose_site,
    None: procedures.as_printed,
    "pair-again": pair_again,
    "remove-site": remove,
}
