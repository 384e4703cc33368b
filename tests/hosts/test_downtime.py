"""Measures how long no commit succeeds when a host loses its power: see bench/lost_host.py. A round takes half a minute.

It plays ROUNDS=3 of each LOST="third sync primary address" in each of MODES="default fast strict".
TTL=5 measures that setting.
"""

import os
import sys

from tests.hosts.machines import PROXIES, password_in


def test_a_lost_host_costs_no_commit_and_no_needless_restart(hosts):
    db1 = hosts.start_cluster()[1]
    hosts.install_packages(PROXIES)
    virtual = hosts.address(50)
    password = password_in(db1.run(f"pgctl setup --yes --virtual-address {virtual} --pooler --database shop"))
    if ttl := os.environ.get("TTL"):
        db1.run(f"pgctl edit-config --force -q -s ttl={ttl} -s loop_wait=1 -s retry_timeout={(int(ttl) - 1) // 2}")
    db1.sql("create table rows (n bigint); grant all on rows to shop", "shop")

    options = f"--hosts {' '.join(host.address for host in hosts)} --virtual-address {virtual}"
    for option, variable in (("--count", "ROUNDS"), ("--lost", "LOST"), ("--modes", "MODES")):
        if value := os.environ.get(variable):
            options += f" {option} {value}"
    # Each of its waits has a deadline.
    assert hosts.spawn(f"PGPASSWORD={password} {sys.executable} -u -m bench.lost_host {options}").wait() == 0
