"""The cluster on which the manual is played: it types a section's commands, and judges what they did to the clients."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import hosts, quiet
from tests.rehearsal.clients import Writer
from tests.rehearsal.pages import HOSTS, TARGET

_WEBHOOK = "https://hooks.example.org/prod"
_URL = r"(notify\.\w+=)(https://[^\s'\"]+)"
TABLES = """SET ROLE shop; CREATE TABLE IF NOT EXISTS rows (id text PRIMARY KEY);
CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY);
INSERT INTO orders SELECT generate_series(1, 1000) ON CONFLICT DO NOTHING"""


@dataclass
class Outcome:
    gaps: tuple[float, ...] = ()
    """Through the pooler, and through port 5000."""
    lost: int = 0
    alerts: tuple[str, ...] = ()
    restored: int | None = None
    """The rows that both kinds of restore had to have; None if the history has not changed."""


class Stage:
    def __init__(self, outside):
        self.outside = outside
        """Holds what is not on the hosts: the bucket, the alerts, and what a person has noted."""
        self.sites = (HOSTS,)
        """The hosts of each cluster, those of the primary cluster first."""
        self.writers, self.tokens = [], []
        self.alerts_read = len(self._all_alerts())
        self.begin()

    def begin(self):
        self.begun = time.time()
        self.instead = {}
        """A pattern in the page's commands → what is typed in its place."""
        self.may_lose_since = float("inf")
        self.has_fault = False
        """Whether the procedure breaks something. Any other one must be quiet."""
        self.events_before = quiet.read_events(self.sites) if self.noted("ca.crt") else []

    def noted(self, name):
        return (self.outside / name).read_text() if (self.outside / name).exists() else ""

    def play(self, commands):
        for command in commands:
            with ThreadPoolExecutor(len(HOSTS) if command.text.startswith("apt") else 1) as pool:
                outputs = list(pool.map(partial(self._type, command), command.hosts))
            command.target = self.instead.get(TARGET)
            url = re.search(_URL, command.text)
            command.printed = outputs[0].replace(_WEBHOOK, url[2]) if url else outputs[0]

    def _type(self, command, host):
        text = re.sub(r"\bTOKEN\b", lambda _: self.tokens.pop(0) if self.tokens else "TOKEN", command.text)
        text = re.sub(_URL, rf"\1{_WEBHOOK}", text)
        for pattern, words in self.instead.items():
            text = re.sub(pattern, words, text)
        reboots = "systemctl reboot" in text

        def once():
            status, output = hosts.type_in(host, text, self._answers())
            hung_up = reboots and not 0 <= status < 128
            if not (command.until in output if command.until else status == command.status or hung_up):
                raise Failed(f"{host}# {text}\n{output}\n... exits with {status}")
            return (output,)

        print(f"{time.strftime('%X')} {host}# {text}\n", end="")  # in one piece, beside other threads
        (output,) = wait_for(f'"{command.until}"', once) if command.until else once()
        print(output.rpartition("\n")[2] if text.startswith("apt") else output)
        self._note(output)
        if reboots:
            wait_for(f"{host} to go down", lambda: "is off" in hosts.attempt(host, "true")[1])
            hosts.control("crash", host)
            hosts.control("power", host)
        return output

    def _answers(self):
        return {
            r"\[[yY]/[nN]\]:?": "y",
            r"The S3 server.*:": "s3.example.org",
            r"The bucket's region.*:": "",
            r"The S3 access key:": "KEY",
            r"The secret of the access key:": "SECRET",
            r"(?:password (?:for new role|of mover)|Enter it again):": "moves",
            r"passphrase.*:": self.noted("passphrase"),
        }

    def _note(self, output):
        self.tokens = re.findall(r"(?:pgctl join \S+|--token)\s+([\w.-]{16,})", output) or self.tokens
        for name, pattern in (
            ("passphrase", r"The passphrase of the backups:\n\n +(\S+)"),
            ("password", r"//shop:([^@\s]+)@"),
        ):
            if found := re.search(pattern, output):
                (self.outside / name).write_text(found[1])

    def give_clients_the_ca(self, host="db1", path="/etc/pgctl/ca.crt"):
        (self.outside / "ca.new").write_text(hosts.run(host, f"cat {path}"))
        (self.outside / "ca.new").replace(self.outside / "ca.crt")

    def make_tables(self):
        hosts.sql(self.with_role("Leader"), TABLES)

    def start_clients(self):
        if not self.noted("ca.crt"):
            self.give_clients_the_ca()
            self.make_tables()
        self.writers = [Writer(text, self.noted("password")) for text in self.connection_strings()]
        self.await_commits()

    def connection_strings(self):
        dsn = f"pgctl dsn --for libpq --database shop --username shop --sslrootcert {self.outside}/ca.crt"
        for option, port in ("--pooler", "6432"), ("", "5000"):
            text = hosts.run("db1", f"{dsn} {option} 2>/dev/null").strip()
            if port not in text or "verify-full" not in text:
                raise Failed(f"this string is not for port {port} and verify-full: {text}")
            yield text

    def await_commits(self):
        for writer, count in [(each, len(each.acknowledged)) for each in self.writers]:
            writer.await_commits(count)

    def with_role(self, role):
        rows = (line.split("\t") for line in hosts.run(self.sites[0][0], "pgctl list -f tsv").splitlines())
        return next((row[1] for row in rows if row[3:4] == [role]), None)

    def await_healthy(self):
        def healthy(site):
            status = json.loads(hosts.run(site[0], "pgctl status -f json 2>/dev/null"))
            states = sorted(each["state"] for each in status["members"])
            state_of_leader = "streaming" if status["summary"].startswith("Standby leader") else "running"
            if status["level"] != "healthy" or states != [state_of_leader, "streaming", "streaming"]:
                raise Failed(f"{status['summary']} {states}")
            return True

        wait_for('"healthy"', lambda: all(map(healthy, self.sites)))

    def cast(self):
        """The pages begin with db1 as the primary, and db2 as its synchronous standby."""
        if self.with_role("Leader") != "db1":
            self._make_synchronous("db1")
            hosts.run("db1", "pgctl switchover --force --candidate db1")
            self.await_healthy()
        self._make_synchronous("db2")
        self.await_commits()

    def _make_synchronous(self, host):
        if (other := wait_for("a synchronous standby", lambda: self.with_role("Sync Standby"))) != host:
            hosts.run("db1", f"pgctl restart --force {other}")
            wait_for(f"{host} to be synchronous", lambda: self.with_role("Sync Standby") == host, 30)
            self.await_healthy()

    def recover_from_a_failure(self):
        for host in HOSTS:
            hosts.control("power", host)
        self.await_healthy()
        self.make_tables()
        self.await_commits()
        for writer in self.writers:
            writer.take_lost()
        self.alerts_read = len(self._all_alerts())

    def _all_alerts(self):
        return [json.loads(line)["pgctl"] for line in self.noted("alerts").splitlines()]

    def alerts(self):
        """Since the last verdict. `healthy` follows a trouble by minutes, so it is left out wherever it follows one."""
        news = []
        last_events = {}
        for number, alert in enumerate(self._all_alerts()):
            is_due = alert["event"] == "healthy" and last_events.get(alert["cluster"], "healthy") != "healthy"
            if number >= self.alerts_read and not is_due:
                news.append(alert)
            if alert["event"] != "test":
                last_events[alert["cluster"]] = alert["event"]
            if alert["event"] == "down":  # a standby cluster reports that for prod, which reports its own return
                last_events["prod"] = "down"
        return news

    def await_alerts(self, section):
        wanted = {each for each in section.alerts if not each.endswith("?")}
        wait_for(f"the alerts {', '.join(wanted)}", lambda: wanted <= {each["event"] for each in self.alerts()}, 90)

    def judge(self, section, outcome):
        """Fills in the outcome. Raises Failed if its rows, events or alerts are not what the section has announced."""
        self.await_healthy()
        self.await_commits()
        self.await_alerts(section)
        alerts, lost = self.alerts(), [at for writer in self.writers for at in writer.take_lost()]
        self.alerts_read = len(self._all_alerts())
        outcome.gaps = tuple(writer.gap(self.begun) for writer in self.writers)
        outcome.lost, outcome.alerts = len(lost), tuple(each["event"] for each in alerts)
        for alert in alerts:
            print(f"alert {alert['event']}: {alert['message']}")
        for writer in self.writers:
            for error in dict.fromkeys(failure.text for failure in writer.failures[:] if failure.at > self.begun):
                print(f"a client saw: {error}")
        counted = [each for each in outcome.alerts if f"{each}?" not in section.alerts]
        if lost and min(lost) < self.may_lose_since:
            raise Failed(f"{len(lost)} acknowledged rows are lost, the first from {time.ctime(min(lost))}")
        if not self.has_fault:
            self._require_quiet(alerts)
        if surplus := [each for each in counted if counted.count(each) > section.alerts.count(each)]:
            raise Failed(f"these alerts were not expected: {', '.join(surplus)}")
        if self.writers and hosts.sql("db1", "SELECT count(*) FROM orders") != "1000":
            raise Failed("the table orders is not whole")

    def _require_quiet(self, alerts):
        may_lose = self.may_lose_since < float("inf")
        if alarms := quiet.alarms(self.events_before, quiet.read_events(self.sites), alerts, may_lose=may_lose):
            raise Failed("\n".join(("routine work was reported as a fault", *alarms)))
