"""Measures what an idle host costs, and what the proxies add to a switchover: see idle_host.py and bench/address.py.

The cluster is first as the README installs it, then has all that docs/guide/production.md adds, and then two more hosts.
ROUNDS=5 is the number of switchovers, and WATCH=60 the seconds for which idle hosts are watched.
"""

import json
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests import report
from tests.hosts import idle_host
from tests.hosts.machines import PROXIES, at_once, password_in

_WATCHED = float(os.environ.get("WATCH") or idle_host.WATCHED)
_SETTLED = _WATCHED / 3
"""Seconds in which a cluster comes to rest after a change."""
_PACKAGES = f"{PROXIES} pgbackrest"
_WEBHOOK = "http://127.0.0.1:9/"
"""A healthy cluster sends nothing, so nothing needs to listen."""


def measure_idle(hosts, title):
    next(iter(hosts)).await_healthy(etcd="etcd")
    for host in hosts:  # pgctl-proxy has work when the agent has added the last of etcd's members to its file
        host.eventually(" && ".join(f"grep -qF '{each.endpoint(2379)}' /etc/pgctl/pgctl.yaml" for each in hosts))
    time.sleep(_SETTLED)
    program = Path(idle_host.__file__).read_bytes()
    with ThreadPoolExecutor() as threads:
        shares = list(threads.map(lambda host: json.loads(host.run(f"python3 - {_WATCHED}", stdin=program)), hosts))
    report.head(f"idle hosts, {title}")
    for unit in shares[0]:
        if any(each[unit] for each in shares):
            report.row(f"pgctl-{unit}", [each[unit] for each in shares], unit="% of a core")
    totals = [sum(each.values()) for each in shares]
    report.row("agent and proxies", totals, unit="% of a core")
    report.fact("their mean", f"{statistics.mean(totals):.2f} % of a core")
    threads = [statistics.median(of_agent(host, "Threads", samples=9)) for host in hosts]
    report.fact("the agent's threads", ", ".join(map(str, threads)))
    report.row("the agent's own memory", [of_agent(host, "RssAnon")[0] / 1024 for host in hosts], unit="MB")


def of_agent(host, field, samples=1):
    """Returns the values of a field of the agent's /proc/PID/status."""
    status = "/proc/$(systemctl show --value -p MainPID pgctl-agent)/status"
    lines = host.run(f"for each in $(seq {samples}); do grep {field}: {status}; sleep 0.2; done").splitlines()
    return [int(line.split()[1]) for line in lines]


def test_the_cost_of_idle_hosts_and_of_the_proxies_in_a_switchover(hosts):
    three = tuple(hosts.start_cluster(one_network=True))
    db1 = hosts[1]
    measure_idle(three, "three, as installed")

    hosts.install_packages(_PACKAGES)
    virtual = hosts.address(50)
    password = password_in(db1.run(f"pgctl setup --yes --virtual-address {virtual} --pooler --database shop"))
    db1.run(f"pgctl edit-config --force -q -s restore_test_interval=0 -s notify.url={_WEBHOOK}")
    db1.run("install -d -o postgres /srv/backups && pgctl backup enable /srv/backups")
    measure_idle(three, "three, with address, pooler, backups and alerts")

    db1.sql("create table rows (n bigint); grant all on rows to shop", "shop")
    options = f"--hosts {' '.join(host.address for host in three)} --virtual-address {virtual}"
    options += f" --count {os.environ.get('ROUNDS') or 5}"
    # Each of its waits has a deadline.
    assert hosts.spawn(f"PGPASSWORD={password} {sys.executable} -u -m bench.address {options}").wait() == 0

    further = (hosts[4], hosts[5])
    hosts.take_over(5)
    at_once(lambda host: host.power(), further)
    at_once(lambda host: host.install(), further)
    hosts.install_packages(_PACKAGES, on=further)
    for host in further:
        host.join(db1.new_token())
    measure_idle(hosts, "five, with the same")
