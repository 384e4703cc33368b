"""What happens around the commands of the guides for Patroni's users, and the order.

They are played on two clusters that somebody else might have built: one with Debian's `patroni@`, and one with Patroni from
pip, an etcd of its own with TLS, HAProxy and pgBackRest. A reboot, a playbook, a lost host, a `reinit`, an update, the
return to Patroni and a purge are added. After each, no row may be missing, no other service or package may have changed, and
`status` and `history` must agree with the servers.
"""

import json
import re

from tests.docs.pages import blocks
from tests.hosts.shell import wait_for
from tests.rehearsal import hosts, pages, procedures
from tests.rehearsal.pages import HOSTS, LAPTOP, ROOT, Command
from tests.rehearsal.patroni import layouts
from tests.rehearsal.patroni.stage import require
from tests.rehearsal.procedures import on_all

_FLEET = ROOT / "docs/guide/fleet.md"
_PAGES = (ROOT / "docs/guide/from-patroni.md", ROOT / "docs/how-to/upgrades.md")
SECTIONS = {section.name: section for page in _PAGES for section in pages.read(page)}
_STARTED = "SELECT pg_postmaster_start_time()"


def _typed(stage, host, *texts):
    """Types commands that no page has in a marked block, and returns their output."""
    commands = [Command(host, text, "", 0, "") for text in texts]
    stage.play(commands)
    return [command.printed for command in commands]


def _processes(stage):
    return on_all(lambda host: (stage.main_process(host), hosts.sql(host, _STARTED)))


def fleet(stage):
    """The page's clusters stand for the team's one, in which a parameter waits for a restart."""
    page = _FLEET.read_text()
    _typed(stage, LAPTOP, re.search(r"`(apt install .*?)`", page)[1])
    (file,) = blocks(_FLEET, "yaml")
    layouts.write(LAPTOP, "/root/.config/pgctl/pgctl.yaml", stage.layout.dcs + file[file.index("ctl:") :], mode=600)
    stage.await_healthy()
    hosts.run("db1", f"patronictl -c {stage.layout.file} edit-config --force -p shared_buffers=24MB")
    pending = "SELECT 1 FROM pg_settings WHERE pending_restart"
    wait_for("pending restarts", lambda: [each.get("Pending restart") for each in stage.ask("list")] == ["*"] * len(HOSTS))
    stage.instead = {r"\bsearch\b": stage.layout.scope, "shop-": stage.layout.scope[:2]}
    _typed(stage, LAPTOP, *re.findall(r"(?m)^\$ (.*)", page))
    require(not any(on_all(lambda host: hosts.sql(host, pending))), "a restart is still pending")
    stage.await_healthy()
    from_cron = hosts.run(LAPTOP, re.search(r"(?m)^    0 3 \* \* sun +(.*)", page)[1])
    require(not from_cron, f"the line for cron has printed: {from_cron}")


def prepare(stage):
    before = _processes(stage)
    section = SECTIONS["prepare"]
    stage.play(section.commands)
    require(_processes(stage) == before, "Patroni or its server was restarted")
    said = section.commands[-1].printed
    require("this will be different" in said, "doctor lists no differences")
    require(("has no password" in said) == (stage.layout is layouts.DEBIAN), "doctor is wrong about pg_rewind's password")


def _move(stage, host):
    """The server must inherit the same limits and variables from the unit as before."""
    inherited = r"""cd /proc/$(pgrep -xo postgres) && grep 'open files' limits && tr '\0' '\n' <environ | grep PGBACKREST"""
    before = hosts.attempt(host, inherited)
    stage.play_on(host, SECTIONS["move-member"])
    stage.await_healthy()
    require(stage.runs_agent(host), f"{host} still runs Patroni")
    require(hosts.attempt(host, inherited) == before, f"the server of {host} has lost some of this: {before}")


def move_standby(stage):
    _move(stage, next(host for host in stage.standbys() if not stage.runs_agent(host)))


def reboot(stage):
    (host,) = filter(stage.runs_agent, HOSTS)
    stage.rebooted.add(host)
    _typed(stage, host, "pgctl may-reboot && systemctl reboot")
    stage.await_healthy()
    require(stage.runs_agent(host), f"{host} has booted with Patroni")


def move_leader(stage):
    leader = stage.primary()
    stage.play_on(leader, SECTIONS["move-leader"])
    stage.await_healthy()
    require(stage.primary() != leader, "the leader is the same")
    _move(stage, leader)


def playbook(stage):
    """It edits the file and reloads, and then restarts one member after the other, the leader last."""
    unit = stage.layout.unit
    edit = f"sed -i '/^    unix_socket_directories:/a\\    work_mem: 7MB' {stage.layout.file}"
    before = _processes(stage)
    on_all(lambda host: hosts.run(host, f"{edit} && systemctl enable --now {unit} && systemctl reload {unit}"))
    wait_for("the reload", lambda: on_all(lambda host: hosts.sql(host, "SHOW work_mem")) == ["7MB"] * len(HOSTS))
    require(_processes(stage) == before, "the reload has restarted something")
    for host in (*stage.standbys(), stage.primary()):
        _typed(stage, host, f"systemctl restart {unit}", f"patronictl -c {stage.layout.file} list")
        stage.await_healthy()
    require(all(on_all(stage.runs_agent)), "the playbook has started Patroni")


def kill_agent(stage):
    """The next agent takes the running primary over."""
    primary = stage.primary()
    killed = stage.main_process(primary)
    started = hosts.sql(primary, _STARTED)
    hosts.run(primary, f"kill -9 {killed}")
    wait_for("another agent", lambda: stage.main_process(primary) not in (killed, "0"))
    stage.await_healthy()
    require((stage.primary(), hosts.sql(primary, _STARTED)) == (primary, started), "the primary was restarted")


def lose_host(stage):
    """The primary's data diverge first. With Debian's file only a new clone heals that."""
    stage.has_fault = True
    lost = stage.primary()
    (promised,) = stage.ask("status")["failover"]["candidates"]
    stage.rebooted.add(lost)
    hosts.control("cut", lost)
    hosts.sql(lost, "SET synchronous_commit = local; CREATE TABLE diverged AS SELECT generate_series(1, 100000)")
    hosts.control("crash", lost)
    try:
        require(stage.primary([host for host in HOSTS if host != lost]) == promised, f"{promised} has not taken over")
        stage.await_commits()
        status = stage.ask("status", promised)
        require(status["level"] == "degraded" and lost in json.dumps(status["findings"]), f"status says: {status}")
        stage.names_the_unit(json.dumps([each for each in status["findings"] if each["member"] == lost]))
    finally:
        hosts.control("power", lost)
    stage.await_healthy()
    _typed(stage, promised, "pgctl history --events")
    failovers = [event for event in stage.ask("history --events") if event["what"] == "failover"]
    require([(each["from"], each["to"]) for each in failovers] == [(lost, promised)], f"the failovers are {failovers}")
    is_cloned = hosts.attempt(lost, "ls -d /var/lib/postgresql/15/main.diverged-*")[0] == 0
    require(is_cloned == (stage.layout is layouts.DEBIAN), f"{lost} was {'cloned' if is_cloned else 'rewound'}")


def reinit(stage):
    """The team's own replica method makes the new data."""
    host = stage.standbys()[0]
    started = hosts.sql(host, _STARTED)
    _typed(stage, host, f"pgctl reinit --force --wait {host}")
    stage.await_healthy()
    require(hosts.sql(host, _STARTED) != started, f"{host} has kept its server")


def update(stage):
    """`upgrade` restarts the agents in the team's unit."""
    hosts.run("db1", f"set -e{procedures.NEXT_RELEASE}")
    on_all(lambda host: hosts.run(host, "rm pgctl_*.deb && cp /srv/next.deb pgctl_next.deb"))
    install, *rest = SECTIONS["new-release"].commands
    before = _processes(stage)
    stage.play([install])
    require(_processes(stage) == before, "the update has restarted an agent or a server")
    stage.play(rest)
    require(not set(before) & set(_processes(stage)), "an agent still runs the former release")


def roll_back(stage):
    status, output = hosts.attempt("db1", "apt-get -y remove pgctl")
    require(status and "Roll back first" in output, f"the package did not refuse its removal: {output}")
    for host in (*stage.standbys(), stage.primary()):
        stage.play_on(host, SECTIONS["roll-back"])
        stage.await_healthy()
    require(not any(on_all(stage.runs_agent)), "an agent still runs")


def move_paused(stage):
    started = on_all(lambda host: hosts.sql(host, _STARTED))
    stage.play(SECTIONS["move-paused"].commands)
    require(all(on_all(stage.runs_agent)), "Patroni still runs")
    require(on_all(lambda host: hosts.sql(host, _STARTED)) == started, "a server was restarted")


def purge(stage):
    before = _processes(stage)
    stage.play(SECTIONS["purge"].commands)
    on_all(lambda host: hosts.run(host, "DEBIAN_FRONTEND=noninteractive apt-get -y autoremove --purge && ! ls /opt/pgctl"))
    require(_processes(stage) == before, "Patroni or its server was restarted")


ORDER = {
    "fleet": fleet,
    "prepare": prepare,
    "first-standby": move_standby,
    "reboot": reboot,
    "second-standby": move_standby,
    "leader": move_leader,
    "playbook": playbook,
    "kill-agent": kill_agent,
    "lose-host": lose_host,
    "reinit": reinit,
    "update": update,
    "roll-back": roll_back,
    "move-paused": move_paused,
    "roll-back-again": roll_back,
    "purge": purge,
}
