"""A team's cluster on which the guides are played. It compares what pgctl says with what servers and systemd say."""

import json
import re
from copy import copy

from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import hosts, quiet
from tests.rehearsal.clients import Writer
from tests.rehearsal.pages import HOSTS, LAPTOP
from tests.rehearsal.patroni.layouts import ADDRESSES
from tests.rehearsal.procedures import on_all
from tests.rehearsal.stage import TABLES, Stage

_PASSWORD = "secret"
_STANDBYS = "SELECT application_name, sync_state FROM pg_stat_replication WHERE state = 'streaming'"
_TIMELINE = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"
_PACKAGES = r"dpkg-query -W -f '${Package} ${Status}\n' | grep -v '^pgctl '; apt-get -s autoremove | grep ^Remv || true"


def require(condition, otherwise):
    if not condition:
        raise Failed(otherwise)


class Team(Stage):
    def __init__(self, outside, layout):
        self.layout = layout
        self.leaders = {}
        """Timeline → the host that was seen as its primary."""
        super().__init__(outside)

    def begin(self):
        super().begin()
        self.instead = {r"(?<=[ /])patroni(?=$|\.service)": self.layout.unit}
        self.rebooted = set()

    def play_on(self, host, section):
        """Types the commands that the page shows for one member on another."""
        commands = [copy(command) for command in section.commands]
        for command in commands:
            command.host = host
        self.play(commands)

    def ask(self, command, host=LAPTOP):
        """Returns the JSON that a command prints, whatever its exit status."""
        output = hosts.attempt(host, f"pgctl {command} {self.layout.scope} -f json 2>/dev/null")[1]
        require(output.strip(), f"`pgctl {command}` has printed nothing on {host}")
        return json.loads(output)

    def start_clients(self):
        if not hosts.sql(self.primary(), "SELECT 1 FROM pg_database WHERE datname = 'shop'", "postgres"):
            for statement in (f"CREATE ROLE shop LOGIN PASSWORD '{_PASSWORD}'", "CREATE DATABASE shop OWNER shop"):
                hosts.sql(self.primary(), statement, "postgres")
            hosts.sql(self.primary(), TABLES)
        places = ",".join(f"{address}:{self.layout.port}" for address in ADDRESSES.values())
        options = "target_session_attrs=read-write&connect_timeout=2&tcp_user_timeout=5000&keepalives_idle=2"
        self.writers = [Writer(f"postgresql://shop@{places}/shop?{options}", _PASSWORD)]
        self.await_commits()

    # --- what is so -------------------------------------------------------------------------------------------------------

    def primary(self, among=HOSTS):
        def find():
            primaries = [host for host in among if hosts.sql(host, "SELECT pg_is_in_recovery()", "postgres") == "f"]
            require(len(primaries) == 1, f"the primaries are {primaries}")
            return primaries[0]

        primary = wait_for("one primary", find)
        self.leaders[int(hosts.sql(primary, _TIMELINE, "postgres"))] = primary
        return primary

    def standbys(self):
        primary = self.primary()
        return [host for host in reversed(HOSTS) if host != primary]

    def main_process(self, host):
        return hosts.run(host, f"systemctl show -P MainPID {self.layout.unit}").strip()

    def runs_agent(self, host):
        return "pgctl-agent" in hosts.run(host, f"cat /proc/{self.main_process(host)}/cmdline")

    def read_others(self):
        """Returns for each host what pgctl must leave alone: its packages, and the team's units and their processes."""

        def read(host):
            if host == LAPTOP:
                return hosts.run(host, _PACKAGES), ""
            files = f"systemctl cat {self.layout.services} | md5sum; systemctl is-enabled {self.layout.services}"
            processes = f"systemctl show -p Id,InvocationID,ActiveState {self.layout.services}"
            return hosts.run(host, f"{_PACKAGES}; {files} {self.layout.unit}"), hosts.run(host, processes)

        return dict(zip((*HOSTS, LAPTOP), on_all(read, (*HOSTS, LAPTOP)), strict=True))

    # --- the verdict ------------------------------------------------------------------------------------------------------

    def await_healthy(self):
        wait_for("a healthy cluster, of which `status` says what the primary does", self._status_is_true, 300, every=1)

    def _status_is_true(self):
        status = self.ask("status")
        require(status["level"] == "healthy", status["summary"])
        primary = self.primary()
        streaming = dict(line.split("|") for line in hosts.sql(primary, _STANDBYS).splitlines())
        roles = {name: "Sync Standby" if state == "sync" else "Replica" for name, state in streaming.items()}
        said = {member["name"]: member["role"].replace("_", " ").title() for member in status["members"]}
        require(len(roles) == len(HOSTS) - 1, f"only {roles} stream")
        require(said == roles | {primary: "Leader"}, f"it says {said}, and {primary} has {roles}")
        synchronous = [name for name, state in streaming.items() if state == "sync"]
        require(synchronous and status["failover"]["candidates"] == synchronous, f"it says {status['failover']}")
        return True

    def _history_is_true(self):
        said = {line["TL"] + 1: line["New Leader"] for line in self.ask("history")}
        require(sorted(said) == list(range(2, max(self.leaders) + 1)), f"`history` has {said}, and not {self.leaders}")
        require(all(self.leaders.get(timeline, name) == name for timeline, name in said.items()), f"{said} {self.leaders}")
        return True

    def _archives(self):
        primary = self.primary()
        if hosts.sql(primary, "SHOW archive_mode") == "on":
            segment = hosts.sql(primary, "SELECT pg_walfile_name(pg_switch_wal())")
            archived = f"SELECT 1 FROM pg_stat_archiver WHERE last_archived_wal >= '{segment}'"
            wait_for(f"{segment} to be archived", lambda: hosts.sql(primary, archived))

    def verify(self, others_before, events_before):
        """Raises Failed if a row is lost, another service was touched, or pgctl says something that is not so."""
        self.await_healthy()
        self.await_commits()
        lost = self.writers[0].take_lost()
        require(not lost, f"{len(lost)} acknowledged rows are lost")
        self._archives()
        wait_for("`history` to have each promotion", self._history_is_true, 60)
        for host, (files, processes) in self.read_others().items():
            changed = set(files.splitlines()) ^ set(others_before[host][0].splitlines())
            require(not changed, f"this has changed on {host}: {changed}")
            require(host in self.rebooted or processes == others_before[host][1], f"a service of {host} was restarted")
        events = self.ask("history --events")
        joined, gone = ({each["member"] for each in events if each["what"] == what} for what in ("joined", "gone"))
        require(joined <= gone, f"{joined - gone} are said to have joined, and never left")
        alarms = [] if self.has_fault else quiet.alarms(events_before, events, [])
        require(not alarms, f"routine work was reported as a fault: {alarms}")

    def names_the_unit(self, text):
        """Raises Failed unless the text has hints for systemd, all of which name the team's unit."""
        named = set(re.findall(r"(?:systemctl \w+|journalctl -u) ([^\s`]+)", text)) - {"etcd"}
        require(named == {self.layout.unit}, f"the hints name {named}: {text}")
