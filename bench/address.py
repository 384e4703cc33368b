"""Write downtime in a switchover: through the virtual address, with and without the pooler, against a direct client's.

`make hosts-test PARTS=cost` makes the cluster, and runs this in the hosts' network. The clients are those of `lost_host`.
"""

import argparse
import threading
import time

from bench.lost_host import Client, hosts, longest_gap, wait
from pgctl.cli.connection_strings import DRIVERS, Destination
from pgctl.model.settings.proxy_setting import POOLER_PORT, WRITE_PORT
from tests import report

DIRECT = "directly, with all hosts in the string"
LIMIT = 0.2
"""Seconds that the proxies may add."""


def strings(own: list[str], virtual: str) -> dict[str, str]:
    """Returns the connection string for each way to the primary."""
    to = Destination((), tls=True, database="shop", username="shop")
    ways = {
        DIRECT: to._replace(endpoints=tuple((address, 5432) for address in own), role="primary"),
        "address, port 5000": to._replace(endpoints=((virtual, WRITE_PORT),), proxied=True),
        "address, pooler": to._replace(endpoints=((virtual, POOLER_PORT),), proxied=True),
    }
    return {way: DRIVERS["libpq"](destination) for way, destination in ways.items()}


def switch_over(ways: dict[str, str]) -> dict[str, float]:
    """Returns the longest time without a commit for each way."""
    wait("a healthy cluster", lambda: "Sync Standby" in hosts("on", 1, "pgctl list --check"))
    done = threading.Event()
    clients = {way: Client(string, done) for way, string in ways.items()}

    def all_commit_after(moment: float) -> None:
        wait(
            "commits of all clients",
            lambda: all(each.acknowledged and each.acknowledged[-1].at > moment for each in clients.values()),
        )

    all_commit_after(time.monotonic() + 3)
    since = time.monotonic()
    hosts("on", 1, "pgctl switchover --force")
    all_commit_after(time.monotonic())
    done.set()
    return {way: longest_gap([row.at for row in client.acknowledged[:]], since) for way, client in clients.items()}


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", nargs=3, required=True, metavar="ADDRESS")
    parser.add_argument("--virtual-address", required=True)
    parser.add_argument("--count", type=int, default=5, help="how often (%(default)s)")
    options = parser.parse_args()
    ways = strings(options.hosts, options.virtual_address)
    rounds = [switch_over(ways) for _ in range(options.count)]
    report.head("switchover: longest time without a commit")
    for way in ways:
        report.row(way, [gaps[way] for gaps in rounds])
    for way in list(ways)[1:]:
        report.row(f"{way}, less direct", [gaps[way] - gaps[DIRECT] for gaps in rounds], LIMIT)


if __name__ == "__main__":
    main()
