"""Every real driver, configured by what `pgctl dsn --for` prints, on a cluster with and without proxies.

Each keeps the state of its session, runs prepared statements from several clients at once, cancels a query, and continues
after a switchover and after the primary's host has lost its power. DRIVERS="rails pdo" chooses some.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.drivers import session
from tests.hosts.machines import PROXIES, password_in, script
from tests.hosts.shell import Failed, log, wait_for

DRIVERS = os.environ.get("DRIVERS", "").split() or session.ALL
ONE_HOST = ("node", "asyncpg")
"""They cannot find their way past a lost host, as `pgctl dsn` says."""


@pytest.mark.parametrize("proxies", [True, False], ids=["address and pooler", "no proxies"])
def test_each_driver_works_with_its_string(hosts, proxies):
    script("scripts/develop/drivers.sh all")
    db1 = hosts.start_cluster()[1]
    if proxies:
        hosts.install_packages(PROXIES)
    options = f"--virtual-address {hosts.address(50)} --pooler" if proxies else ""
    password = password_in(db1.run(f"pgctl setup --yes --database shop {options}"))
    db1.sql(f"GRANT pg_read_all_data TO shop; SET ROLE shop; {session.SCHEMA}", "shop")
    try_drivers(hosts, password, proxies=proxies)


def try_drivers(hosts, password, *, proxies):
    drivers = [driver for driver in DRIVERS if proxies or driver not in ONE_HOST]

    def start(stack, count, driver, options=""):
        string = hosts[1].run(f"pgctl dsn --for {driver} --database shop --username shop {options}")
        launcher = (*hosts.client.prefix[:2], *(session.AS_ADVISED if options == "--pooler" else ()))
        return session.start(stack, count, driver, string, password, launcher)

    def wait_for_sleepers(count):
        wait_for(f"{count} sleeping queries", lambda: sum(int(each.sql(session.SLEEPERS)) for each in hosts) == count, 30)

    def try_string(stack, driver, options, lost):
        """Returns a client that has passed, and keeps running."""
        (client,) = start(stack, 1, driver, options)
        with ExitStack() as briefly:
            others = start(briefly, 2, driver, options)
            assert session.unexpected_reads([client, *others]) == [], driver
            assert session.lost_state(others[0]) == lost, driver
        if driver != "pdo":
            session.cancel_a_query(client, wait_for_sleepers)
        return client

    with ExitStack() as stack:
        direct = [try_string(stack, driver, "", lost=()) for driver in drivers]
        pooled = [try_string(stack, driver, "--pooler", lost=session.STATE) for driver in drivers if proxies]
        writers = direct + pooled
        for driver in drivers:
            if driver != "pdo":
                with ExitStack() as briefly:
                    session.cancel_a_query(start(briefly, 1, driver, "-r replica")[0], wait_for_sleepers)

        write_again(writers, "first")
        hosts[1].run("pgctl switchover --force")
        errors = write_again(writers, "switchover")
        assert {client.driver: errors[client] for client in pooled if errors[client]} == {}

        leader = hosts[1].with_role("Leader")
        leader.await_synchronous_standby()
        leader.crash()
        write_again(writers, "loss")
        for client in writers:
            assert session.unexpected_reads([client]) == [], client.driver

    survivor = next(each for each in hosts if each is not leader)
    wanted = {f"{event}-{driver}" for event in ("first", "switchover", "loss") for driver in drivers}
    wait_for("all rows", lambda: set(survivor.sql("SELECT name FROM written", "shop").split()) == wanted, 30)


def write_again(clients, event):
    """Has each client write a row, and repeat that after an error. Returns the errors of each client."""

    def write(client):
        errors = []

        def written():
            if (answer := client.ask(f"write {event}-{client.driver}")) != "done":
                errors.append(answer)
                raise Failed(answer)
            return True

        wait_for(f"{client.driver} to write", written)
        log.info("%s writes (%s), after %d errors", client.driver, event, len(errors))
        return client, errors

    with ThreadPoolExecutor(len(clients)) as threads:
        return dict(threads.map(write, clients))
