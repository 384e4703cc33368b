"""What happens around the commands of the manual: the host that is lost, the table that is dropped. And the order."""

import re
import shlex
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from subprocess import check_call
from typing import NamedTuple

from pgctl.verdict.alerts import TROUBLE_DELAY_S
from tests.docs.pages import blocks
from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import hosts, pages, restores
from tests.rehearsal.pages import HOSTS, LAPTOP, STAGING, Section
from tests.rehearsal.reader import Reader

MAKING = ("install", "applications", "production", "backups", "address", "alerts")
"""These sections make the cluster. A command that several pages show is typed once."""
_S3 = "192.0.2.200"
_ORGANISATION = """
new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 999 -addext keyUsage=keyCertSign "$@"; }
new -subj "/CN=Example root" -keyout org-root.key -out org-root.crt
new -subj "/CN=Example databases" -keyout org-ca.key -out org-ca.crt -CA org-root.crt -CAkey org-root.key
cat org-root.crt >>org-ca.crt
"""
# The same package with a later number.
NEXT_RELEASE = r"""
rm -rf /tmp/next && dpkg-deb -R /srv/pgctl_*.deb /tmp/next && cd /tmp/next
own=$(pgctl --version | grep -o '[0-9]*\.[0-9]*\.[0-9]*' | head -n 1) && next=${own%.*}.$((${own##*.} + 1))
sed -i "s/^Version: .*/Version: $next/" DEBIAN/control
sed -i "s/^__version__ = .*/__version__ = \"$next\"/" opt/pgctl/lib/*/site-packages/pgctl/__init__.py
dpkg-deb -Znone --build . /srv/next.deb
"""
# The link stands for `pipx ensurepath` and a new login.
_LAPTOP = r"""
mkdir pgctl && tar -C pgctl -xf /srv/checkout.tar
printf '[global]\nno-index = true\nfind-links = /srv/wheels\n' >/etc/pip.conf
ln -s /root/.local/bin/pgctl /usr/local/bin
"""


class Procedure(NamedTuple):
    name: str
    section: Section
    act: Callable


def on_all(action, site=HOSTS):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, site))


def as_printed(stage, section):
    stage.play(section.commands)


def patch_and_reboot(stage, section):
    """No server fails a query. A connection through the virtual address cannot outlast a move of that."""
    timeline = _timeline(stage)
    _, without_pooler = stage.connection_strings()
    with Reader(without_pooler, stage.noted("password")) as reader:
        *work, last_undrain = section.commands
        stage.play(work)
        hosts.control("crash", last_undrain.host)  # these hosts boot before any alert would be due
        time.sleep(2 * TROUBLE_DELAY_S)
        hosts.control("power", last_undrain.host)
        stage.play([last_undrain])
    moves = sum("virtual address has left" in command.printed for command in section.commands)
    failed = reader.failed_queries
    print(f"a reader got {reader.answers} answers, the address moved {moves} times, and these queries failed: {failed}")
    if not reader.answers or len(failed) > moves or any(re.search("FATAL|ERROR|terminating", each) for each in failed):
        raise Failed(f"a reader noticed the drains: {failed}")
    if _timeline(stage) != timeline + 1:
        raise Failed("the primary has not moved exactly once")


def _timeline(stage):
    return int(hosts.sql(stage.with_role("Leader"), "SELECT pg_walfile_name(pg_current_wal_lsn())")[:8], 16)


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
    stage.has_fault = True
    rule = ("from", _S3, "blackhole")
    check_call(["ip", "rule", "add", *rule])
    try:
        hosts.sql("db1", "SELECT pg_switch_wal()")  # the archiver hangs on it
        _cron_restarts()
    finally:
        check_call(["ip", "rule", "delete", *rule])


def _await_pending_restarts():
    for host in HOSTS:
        wait_for("a pending restart", lambda host=host: hosts.sql(host, "SELECT 1 FROM pg_settings WHERE pending_restart"))


def _raise_max_connections():
    limit = int(hosts.sql("db1", "SHOW max_connections")) + 10
    hosts.run("db1", f"pgctl edit-config --force -q -p max_connections={limit}")
    _await_pending_restarts()
    return limit


def _cron_restarts():
    """A parameter needs a restart, and the line of the page's crontab runs on all hosts at once."""
    limit = _raise_max_connections()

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
    stage.has_fault = True
    hosts.control("crash", "db1")
    stage.await_commits()
    stage.await_alerts(section)
    for command in section.commands:
        if "db1" in command.hosts or command.until == "healthy":
            hosts.control("power", "db1")
        stage.play([command])
    hosts.control("power", "db1")


def from_laptop(stage, section):
    """Before the page revokes the file, it is also used after both rotations, and while a host is down."""
    hosts.control("wipe", LAPTOP)
    hosts.prepare(LAPTOP)
    hosts.publish(LAPTOP, "laptop")
    hosts.run(LAPTOP, f"set -e{_LAPTOP}")
    _raise_max_connections()
    for command in section.commands:
        if "access revoke" in command.text:
            _rotate_with_access_files(stage)
            _operate_without_db1(stage, section)
        stage.play([command])
        if made := re.search(r"access new .*> (\S+)", command.text):
            hosts.run(command.host, f"mv {made[1]} /srv")
            hosts.run(LAPTOP, f"mv /srv/{made[1]} .")
        if "--events" in command.text and "alice" not in command.printed:
            raise Failed("the event history does not name alice")
        if "restart" in command.text:
            stage.await_healthy()
            stage.cast()
    hosts.run(LAPTOP, 'rm -r .config/pgctl && PGCTL_CONFIGURATION="$(cat dashboard.yaml)" pgctl list')
    hosts.run("db1", "pgctl access revoke dashboard")
    hosts.control("crash", LAPTOP)


def _rotate_with_access_files(stage):
    for secret in "passwords", "ca":
        if "alice, dashboard" not in (output := hosts.run("db1", f"pgctl rotate {secret} --yes")):
            raise Failed(f"the rotation does not name the access files:\n{output}")
    stage.give_clients_the_ca()
    stage.await_healthy()


def _operate_without_db1(stage, section):
    """db1 is the first agent that the file names. The operator begins when the alert has come."""
    limit = _raise_max_connections()
    stage.has_fault = True
    hosts.control("crash", "db1")
    stage.await_alerts(section)
    print(hosts.run(LAPTOP, "pgctl restart --pending --force -v"))
    if [int(hosts.sql(host, "SHOW max_connections")) for host in ("db2", "db3")] != [limit] * 2:
        raise Failed("a server was not restarted")
    wait_for("db3 to be ready", lambda: hosts.run(LAPTOP, "pgctl switchover --candidate db3 --dry-run"))
    print(hosts.run(LAPTOP, "pgctl switchover --candidate db3 --force && pgctl history && pgctl list"))
    hosts.control("power", "db1")
    stage.await_healthy()
    hosts.run(LAPTOP, "pgctl restart --pending --force")


def new_host(host):
    hosts.control("wipe", host)
    install(host)


def install(host):
    hosts.prepare(host)
    hosts.run(host, "DEBIAN_FRONTEND=noninteractive apt-get -y install ./pgctl*.deb")


def replace_member(stage, section):
    stage.has_fault = True
    new_host("db3")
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
    """Whether the host's absence is an alert depends on the procedure before: the same trouble is not sent twice."""
    hosts.run("db3", "pgctl leave --yes")
    stage.play(section.commands)


def restore_table(stage, section):
    moment = int(time.time())
    stage.instead = {pages.TARGET: time.strftime('--to "%Y-%m-%d %H:%M:%S"', time.gmtime(moment))}
    time.sleep(1)
    hosts.sql("db1", "DROP TABLE orders")
    stage.play(section.commands)
    return moment


def recover_cluster(stage, section):
    stage.may_lose_since = restore_table(stage, section)


def restore_database(stage, section):
    """The rows that the clients write into `shop` meanwhile must stay."""
    hosts.sql("db1", "CREATE DATABASE reports OWNER shop")
    hosts.sql("db1", "CREATE TABLE totals AS SELECT generate_series(1, 1000)", "reports")
    time.sleep(1)
    stage.instead = {pages.TARGET: time.strftime('--to "%Y-%m-%d %H:%M:%S"', time.gmtime())}
    time.sleep(1)
    hosts.sql("db1", "DROP DATABASE reports")
    stage.play(section.commands)
    if hosts.sql("db1", "SELECT count(*) FROM totals", "reports") != "1000":
        raise Failed("the database reports is not whole")
    hosts.sql("db1", "DROP DATABASE reports")


def move_data(stage, section):
    """The files must be moved, and not replaced by a clone. As the primary, the member must archive from the new place."""
    hosts.run("db3", "mkdir -p /mnt/data && mount -t tmpfs -o mode=755 disk /mnt/data")
    hosts.run("db3", "runuser -u postgres -- touch /var/lib/postgresql/data/own")
    stage.play(section.commands)
    hosts.run("db3", f"test -e {hosts.sql('db3', 'SHOW data_directory')}/own && test ! -e /var/lib/postgresql/data")
    hosts.run("db1", "pgctl switchover --force --candidate db3")


def move_wal(stage, section):
    """It continues `move_data`. The link must outlast a clone."""
    hosts.run("db3", "mkdir -p /mnt/wal && mount -t tmpfs -o mode=755 disk /mnt/wal")
    stage.play(section.commands)
    hosts.run("db1", "pgctl reinit db3 --force --wait")
    if hosts.run("db3", "realpath /mnt/data/postgresql/data/pg_wal").strip() != "/mnt/wal/postgresql/pg_wal":
        raise Failed("the clone has its pg_wal elsewhere")
    stage.await_healthy()
    hosts.run("db1", "pgctl switchover --force --candidate db3")


def new_passphrase(stage, section):
    """The new passphrase must restore all archived rows."""
    before = stage.noted("passphrase")
    stage.play(section.commands)
    if stage.noted("passphrase") == before:
        raise Failed("the passphrase is the same")
    restores.check(stage)


def stolen_host(stage, section):
    """The repositories whose passphrase the host knew must get nothing once the backups are disabled."""
    stage.has_fault = True
    new_host("db3")
    major = hosts.sql("db1", "SHOW server_version").partition(".")[0]
    if hosts.attempt("db3", f"test -d /usr/lib/postgresql/{major}")[0]:  # a major upgrade was played before
        hosts.publish("db3", "major")
        hosts.run("db3", f"DEBIAN_FRONTEND=noninteractive apt-get -y install postgresql-{major} pgbackrest")
    disable, *rotations, enable = section.commands

    def stored():
        return {path: path.stat().st_mtime for path in (stage.outside / "objects").rglob("*") if path.is_file()}

    stage.play([disable])
    before = stored()
    had_only_the_root = stage.noted("ca.crt") not in hosts.run("db1", "cat /etc/pgctl/ca.crt")
    stage.give_clients_the_ca()
    stage.play(rotations)
    if had_only_the_root != any("clients that trust only" in command.printed for command in rotations):
        raise Failed("the rotation must warn exactly if clients depend on the organisation's root")
    stage.give_clients_the_ca()
    stage.play([enable])
    if written := [path for path, _ in stored().items() - before.items() if "prod-3" not in path.parts]:
        raise Failed(f"a former repository has got {written[0]}")
    hosts.run("db3", f"{hosts.run('db1', 'pgctl token new 2>/dev/null').strip()} --yes")


def staging_copy(stage, section):
    """The page's cron job must bring production's later changes, and drop those of the copy."""
    new_host(STAGING)
    (script,) = blocks(section.page, "sh")
    files = {"s3-secret": "SECRET", "passphrase": stage.noted("passphrase"), "/usr/local/sbin/refresh-staging": script}
    for path, text in files.items():
        hosts.run(STAGING, f"cd /root && umask 077 && printf %s {shlex.quote(text)} >{path}")
    stage.play(section.commands)
    if "this is a staging copy" not in (status := hosts.attempt(STAGING, "pgctl status")[1]):
        raise Failed(f"the copy does not say that it is one:\n{status}")
    hosts.sql(STAGING, "CREATE TABLE made_in_staging ()")
    hosts.sql("db1", "CREATE TABLE made_in_prod ()")
    segment = hosts.sql("db1", "SELECT pg_walfile_name(pg_switch_wal())")
    archived = f"SELECT 1 FROM pg_stat_archiver WHERE last_archived_wal >= '{segment}'"
    wait_for("the table to be archived", lambda: hosts.sql("db1", archived))
    job = hosts.run(STAGING, "cat /etc/cron.d/refresh-staging").partition(" root ")[2]
    if mail := hosts.run(STAGING, f"env -i PATH=/usr/bin:/bin HOME=/root sh -c {shlex.quote(job)}"):
        raise Failed(f"cron would send a mail: {mail}")
    if (tables := hosts.sql(STAGING, "SELECT tablename FROM pg_tables WHERE tablename ~ '^made_in'")) != "made_in_prod":
        raise Failed(f'the refreshed copy has the tables "{tables}"')
    hosts.sql("db1", "DROP TABLE made_in_prod")
    hosts.control("crash", STAGING)


def restart_agent(stage, section):
    started_at = partial(hosts.sql, "db1", "SELECT pg_postmaster_start_time()")
    before = started_at()
    stage.play(section.commands)
    if started_at() != before:
        raise Failed("the server was restarted with its agent")


def change_ca(stage, section):
    """Clients keep the former file until the end, and must not notice."""
    before = stage.noted("ca.crt")
    stage.play(section.commands)
    stage.await_commits()
    stage.give_clients_the_ca()
    if before in stage.noted("ca.crt"):
        raise Failed("the former CA is still trusted")


def own_ca(stage, section):
    """From then on clients have nothing but the organisation's root."""
    hosts.run("db1", f"set -e{_ORGANISATION}")
    change_ca(stage, section)
    stage.give_clients_the_ca(path="org-root.crt")


def from_backup(stage, section):
    """The clients keep their strings and their CA. The gap counts from the first command."""
    settings = "SELECT current_setting('max_connections'), current_setting('work_mem')"
    before = hosts.sql("db1", settings)
    stage.has_fault = True
    stage.may_lose_since = time.time() - section.loses
    saved = {name: hosts.run("db1", f"cat /etc/pgctl/{name}") for name in ("ca.crt", "ca.key")}  # as production.md asks
    on_all(lambda host: hosts.control("crash", host))
    on_all(new_host)
    for name, text in saved.items():
        hosts.run("db1", f"mkdir -p saved && cat >saved/{name} <<'END'\n{text.strip()}\nEND")
    stage.begun = time.time()
    stage.play(section.commands)
    if (after := hosts.sql("db1", settings)) != before:
        raise Failed(f"the settings were {before}, and are {after}")
    if "notify" not in hosts.run("db1", "pgctl show-config"):
        raise Failed("the alerts are gone")


def minor_upgrade(stage, section):
    _upgrade(stage, section, "minor")
    if any(on_all(lambda host: hosts.attempt(host, "ls -l /proc/*/exe 2>&- | grep 'postgres (deleted)'")[1])):
        raise Failed("a server still runs the former binaries")


def major_upgrade(stage, section):
    if hosts.sql("db1", "SHOW wal_level") != "logical":  # the page refers to that of the slots for this
        hosts.run("db1", "pgctl edit-config --force -q -p wal_level=logical")
        _await_pending_restarts()
        hosts.run("db1", "pgctl restart --pending --force")
    for command in section.commands:
        if "--check" in command.text:  # it also fails for a blocker of the other way, which is not played
            command.comment = 'until "live: no blockers"'
    later = _upgrade(stage, section, "major")
    if {each.partition(".")[0] for each in on_all(lambda host: hosts.sql(host, "SHOW server_version"))} != {later}:
        raise Failed(f"a server does not run PostgreSQL {later}")


def _upgrade(stage, section, part):
    """The page goes from 15 to 17, as on Debian 12. Returns the major version that the archive has in the place of 17."""
    own = hosts.sql("db1", "SHOW server_version").partition(".")[0]
    later = re.search(r"postgresql-(\d+)", hosts.run("db1", "ls /srv/archive/major"))[1]
    on_all(lambda host: hosts.publish(host, part))
    stage.instead = {
        r"postgresql-17\b": f"postgresql-{later}",
        r"postgresql-15\b": f"postgresql-{own}",
        "--to 17": f"--to {later}",
    }
    stage.play(section.commands)
    return later


def new_release(stage, section):
    hosts.run("db1", f"set -e{NEXT_RELEASE}")
    on_all(lambda host: hosts.run(host, "rm -f pgctl*.deb && cp /srv/next.deb pgctl_next.deb"))
    agents = partial(on_all, lambda host: hosts.run(host, "systemctl show -P InvocationID pgctl-agent"))
    before = agents()
    stage.play(section.commands)
    if set(before) & set(agents()):
        raise Failed("an agent still runs the former release")


ORDER = {
    "lose-host": lose_host,  # first, as in the guide, whose history has nothing else
    "change-parameter": as_printed,
    "restart-cron": restart_from_cron,
    "move-primary": as_printed,
    "reboot": patch_and_reboot,
    "move-data": move_data,
    "move-wal": move_wal,
    "replace-member": replace_member,  # db3 has its data in the usual place again
    "remove-member": remove_member,
    "add-member": add_member,
    "backup-now": as_printed,
    "restore-table": restore_table,
    "restore-database": restore_database,
    "pitr": recover_cluster,
    None: as_printed,  # those with any other name
    "restart-agent": restart_agent,
    "staging-copy": staging_copy,
    "laptop": from_laptop,
    "passwords": as_printed,
    "new-ca": change_ca,
    "own-ca": own_ca,
    "from-backup": from_backup,
    "new-release": new_release,
    "minor-upgrade": minor_upgrade,
    "major-upgrade": major_upgrade,
    "new-passphrase": new_passphrase,  # these two are last, because the other pages name the first repository
    "stolen-host": stolen_host,
}


def making():
    """Returns the sections that make the cluster."""
    sections = [section for page in pages.pages() for section in pages.read(page)]
    return [section for name in MAKING for section in sections if section.name == name]


def plan(order, chosen_pages):
    """Returns the procedures of these pages, in that order."""
    sections = [section for page in chosen_pages for section in pages.read(page)]
    procedures = []
    for name, act in order.items():
        for section in sections:
            if section.name not in MAKING and name == (section.name if section.name in order else None):
                procedures.append(Procedure(section.name, section, act))
                if act is restart_from_cron:
                    procedures.append(Procedure("restart-cron-without-s3", section, restart_without_repository))
    return procedures
