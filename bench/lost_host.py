"""Write downtime when one of three hosts loses its power, in a cluster from `pgctl setup` with address and pooler.

`make hosts-test PARTS=downtime` makes that cluster, and runs this in the hosts' network. Several clients commit every 20 ms
at once, each by a way of its own. Exits with 1 if an acknowledged commit is lost, or the primary restarts needlessly.
"""

import argparse
import itertools
import json
import os
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from typing import NamedTuple

import psycopg2
from psycopg2.errors import ReadOnlySqlTransaction
from psycopg2.extensions import connection as Connection
from psycopg2.extensions import cursor as Cursor

from pgctl.cli.connection_strings import DRIVERS, Destination
from pgctl.model.settings.proxy_setting import POOLER_PORT, WRITE_PORT
from pgctl.model.values import addresses
from tests import report
from tests.writing import WritingClient

HOSTS = (1, 2, 3)
MODES = {
    "default": "-s fast_failover=null -s synchronous_mode_strict=null",
    "fast": "-s fast_failover=true -s synchronous_mode_strict=null",
    "strict": "-s fast_failover=true -s synchronous_mode_strict=true",
}
TITLES = {"default": "setup's defaults", "fast": "fast_failover", "strict": "fast_failover and strict mode"}
SERVERS, LIBPQ, PROXY, POOLER = (
    "a session on each server",
    "libpq, --short-timeouts",
    "address, port 5000",
    "address, pooler",
)
LEASE = 10.0
"""Seconds within which a primary stops that cannot renew its lease."""
_ASK_ETCD = r"cd /etc/pgctl; printf 'GET /metrics HTTP/1.0\r\n\r\n' | openssl s_client -quiet -cert host.crt -key host.key"


class Loss(NamedTuple):
    title: str
    role: str
    limits: Mapping[str, float]
    """Mode → seconds, with a session on each server."""
    has_address: bool = False


LOSSES = {
    "third": Loss("the third host, with etcd's leader", "Replica", dict.fromkeys(MODES, 0.5)),
    "sync": Loss("the synchronous standby", "Sync Standby", {"default": 1.5, "fast": 1.5}),
    "primary": Loss("the primary", "Leader", {"default": 8.5, "fast": 2.0, "strict": 3.0}),
    "address": Loss("the primary, with the virtual address", "Leader", {}, has_address=True),
}


class Round(NamedTuple):
    gaps: Mapping[str, float]
    lost: int
    restarted: bool


def hosts(*words: object) -> str:
    done = subprocess.run(["scripts/hosts.sh", *map(str, words)], check=True, capture_output=True, text=True, timeout=120)
    return done.stdout


def wait(what: str, condition: Callable[[], object], every: float = 0.5) -> None:
    deadline, last = time.monotonic() + 180, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except subprocess.CalledProcessError as error:
            last = error.stdout + error.stderr
        time.sleep(every)
    sys.exit(f"waited 180 s for {what}\n{last}")


class Client(WritingClient):
    """Commits rows until `done`, on one session for as long as that lasts."""

    def __init__(self, string: str, done: threading.Event) -> None:
        super().__init__(string, pause=0.02, done=done)
        self.start()

    def _connect(self) -> Connection:
        session = super()._connect()
        self._done.wait(self._pause)
        return session

    def _is_writable(self, cursor: Cursor) -> bool:
        """Asks first, so that a standby does not log an error each time."""
        cursor.execute("SELECT NOT pg_is_in_recovery()")
        return cursor.fetchone()[0]

    def _write(self, cursor: Cursor) -> None:
        with suppress(ReadOnlySqlTransaction):
            super()._write(cursor)


def longest_gap(times: list[float], since: float) -> float:
    """The longest time between two commits, of which the second came after `since`."""
    return max(after - before for before, after in itertools.pairwise(sorted(times)) if after > since)


class Stage:
    """The running hosts. The role `shop` may write to the table `rows`; PGPASSWORD has its password."""

    def __init__(self, own: list[str], virtual: str) -> None:
        self._own, self._virtual = dict(zip(HOSTS, own, strict=True)), virtual

    def _string(self, port: int, *places: str, **more: object) -> str:
        to = Destination(tuple((each, port) for each in places), tls=True, database="shop", username="shop")
        return DRIVERS["libpq"](to._replace(**more))

    def _query(self, statement: str) -> list[tuple]:
        with closing(psycopg2.connect(self._string(WRITE_PORT, self._virtual, proxied=True))) as session:
            cursor = session.cursor()
            cursor.execute(statement)
            return cursor.fetchall()

    def _ways(self, lost: int) -> dict[str, list[str]]:
        lost_first = [self._own[n] for n in sorted(HOSTS, key=lambda n: n != lost)]
        return {
            SERVERS: [self._string(5432, each) for each in lost_first],
            LIBPQ: [self._string(5432, *lost_first, role="primary", short_timeouts=True)],
            PROXY: [self._string(WRITE_PORT, self._virtual, proxied=True)],
            POOLER: [self._string(POOLER_PORT, self._virtual, proxied=True)],
        }

    def _roles(self) -> dict[str, int]:
        """Role → host, once the cluster is healthy and the agent has moved etcd's leader to the third host; else empty."""
        roles = {row["Role"]: int(row["Member"][2:]) for row in json.loads(hosts("on", 1, "pgctl list --check -f json"))}
        if len(roles) < len(HOSTS):
            return {}
        metrics = hosts(
            "on", roles["Replica"], f"{_ASK_ETCD} -connect {addresses.join(self._own[roles['Replica']], 2379)}; true"
        )
        return roles if "\netcd_server_is_leader 1" in metrics else {}

    def _holders(self) -> list[int]:
        return [n for n in HOSTS if f" {self._virtual}/" in hosts("on", n, "ip -o address")]

    def _move_address(self, wanted: list[int]) -> None:
        if self._holders() not in ([n] for n in wanted):
            others = [n for n in HOSTS if n not in wanted]
            for n in others:  # whenever pgctl-proxy starts again, it starts keepalived
                hosts("on", n, "systemctl stop pgctl-proxy pgctl-keepalived")
            wait("the address to move", lambda: self._holders() in ([n] for n in wanted))
            for n in others:
                hosts("on", n, "systemctl start pgctl-proxy")

    def _prepare(self, loss: Loss) -> int:
        """Returns the host to lose."""
        while True:
            wait("a healthy cluster", self._roles, every=1.0)
            roles = self._roles()
            if lost := roles.get(loss.role):
                self._move_address([n for n in HOSTS if (n == lost) == loss.has_address])
                # keepalived needs 3 s to stand by. The rounds must not all fall on one moment between renewals of the lease.
                time.sleep(4 + 3 * random.random())
                if self._roles() == roles:
                    return lost

    def lose(self, loss: Loss) -> Round:
        lost, done, started = self._prepare(loss), threading.Event(), "SELECT pg_postmaster_start_time()"
        clients = {way: [Client(string, done) for string in strings] for way, strings in self._ways(lost).items()}

        def times(way: str) -> list[float]:
            return [row.at for client in clients[way] for row in client.acknowledged[:]]

        def all_commit_after(moment: float) -> None:
            wait("commits of all clients", lambda: all(max(times(way), default=0) > moment for way in clients), every=0.2)

        all_commit_after(time.monotonic() + 1)
        before, since = self._query(started), time.monotonic()
        hosts("crash", lost)
        all_commit_after(time.monotonic() + (1 if loss.role == "Leader" else LEASE))
        all_commit_after(time.monotonic() + 2)
        done.set()
        acknowledged = {row.id for each in clients.values() for client in each for row in client.acknowledged[:]}
        missing = acknowledged - {row for (row,) in self._query("SELECT n FROM rows")}
        restarted = loss.role != "Leader" and self._query(started) != before
        hosts("power", lost)
        return Round({way: longest_gap(times(way), since) for way in clients}, len(missing), restarted)


def show(mode: str, loss: Loss, rounds: list[Round]) -> None:
    report.head(f"lost: {loss.title}; with {TITLES[mode]}")
    through_address = 3.0 if mode == "fast" and loss.role == "Leader" else None
    limits = {SERVERS: loss.limits.get(mode), LIBPQ: None, PROXY: through_address, POOLER: through_address}
    for way, limit in limits.items():
        report.row(way, [each.gaps[way] for each in rounds], limit)
    report.count("acknowledged writes lost", sum(each.lost for each in rounds))
    if loss.role != "Leader":
        report.count("restarts of the primary", sum(each.restarted for each in rounds))


def main() -> int:
    """Measures and prints. Each round's figures go to stderr."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", nargs=3, required=True, metavar="ADDRESS")
    parser.add_argument("--virtual-address", required=True)
    parser.add_argument("--count", type=int, default=3, help="how often (%(default)s)")
    parser.add_argument("--modes", nargs="+", choices=MODES, default=list(MODES))
    parser.add_argument("--lost", nargs="+", choices=LOSSES, default=list(LOSSES))
    options = parser.parse_args()
    stage, failed = Stage(options.hosts, options.virtual_address), False
    for mode in options.modes:
        wait("the change of settings", lambda mode=mode: hosts("on", 1, f"pgctl edit-config --force {MODES[mode]} && echo"))
        for loss in (LOSSES[name] for name in options.lost):
            rounds = []
            for _ in range(options.count):
                rounds.append(stage.lose(loss))
                gaps = " ".join(f"{gap:.2f}" for gap in rounds[-1].gaps.values())
                print(f"{mode}, {loss.title}: {gaps} s at load {os.getloadavg()[0]:.1f}", file=sys.stderr, flush=True)
            show(mode, loss, rounds)
            failed |= any(each.lost or each.restarted for each in rounds)
    return int(failed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as failure:
        sys.exit(f"{failure}\n{failure.stderr}")
