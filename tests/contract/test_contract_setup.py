"""A second host becomes a member of a real etcd, as by `pgctl join`, and again after its disk was lost."""

import os
import shlex
import shutil
import signal
from contextlib import closing, suppress

import pytest

from pgctl.config.layout import Layout
from pgctl.config.machine import ThisMachine
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import PgctlError, StoreUnreachable
from pgctl.setup.certificates import ca
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.membership import next_host
from pgctl.setup.planning import plan
from pgctl.setup.system import host
from pgctl.setup.system.steps import Command, File
from tests.contract import services
from tests.unit.setup.examples import MEMBER

ADDRESSES = {"db1": "127.0.77.1", "db2": "127.0.77.2"}
"""etcd has its usual ports there, so these tests take turns."""

pytestmark = [pytest.mark.contract, pytest.mark.store("etcd3"), pytest.mark.xdist_group("etcd at 127.0.77.1")]


class EtcdHost:
    """One host of the loopback, whose etcd is started without systemd."""

    def __init__(self, root, name):
        self.name, self.address = name, ADDRESSES[name]
        self.layout = Layout(str(root / name), str(root / f"{name}-etcd"))
        self.pid = root / f"{name}.pid"
        words = f"{shlex.quote(services.etcd_program())} --config-file {self.layout.etcd}"
        self.start = Command(("sh", "-c", f"{words} >{self.pid}.log 2>&1 & echo $! >{self.pid}"))
        # As systemctl does, it returns when the ports are free.
        listens = f"python3 -c 'import socket; socket.create_connection((\"{self.address}\", 2380))' 2>/dev/null"
        self.end = Command(("sh", "-c", f"kill -9 $(cat {self.pid}); while {listens}; do sleep 0.05; done"))
        self.worker = host.Worker(self.layout)

    def prepare(self, first):
        """Files as `setup` and `join` have written them when etcd's turn has come."""
        if first != self.layout:
            os.makedirs(self.layout.directory)
            for path in ("ca.crt", "ca.key"):
                shutil.copy(f"{first.directory}/{path}", self.layout.directory)
        text = configuration.agent_file(MEMBER._replace(address=ADDRESSES["db1"]), self.layout, lambda: "secret")
        text = configuration.with_store_host(
            configuration.for_host(text, self.name, self.address), self.address, self.layout
        )
        certificates = (ca.create(self.layout), *ca.certify(self.layout, self.name, self.address))
        self.worker.run([*certificates, File(self.layout.configuration, text)])

    def join(self):
        return next_host.join_etcd(
            self.name, self.address, self.layout, SystemClock(), self.start, self.end, via=ADDRESSES["db1"]
        )

    def stop(self):
        if self.pid.exists():
            os.kill(int(self.pid.read_text()), signal.SIGKILL)
            self.pid.unlink()
            services.wait_for(lambda: not self.listens(), what=f"etcd of {self.name} to free its ports")

    def listens(self):
        return not all(ThisMachine().is_port_free(self.address, port) for port in (2379, 2380))

    def member_names(self):
        """Returns the names that its etcd knows, or None if that does not answer."""
        options = configuration.section(host.text_of(self.layout.configuration), "etcd3")
        with closing(EtcdMembers(options, SystemClock())) as members, suppress(StoreUnreachable):
            return {member.name for member in members.list()}


@pytest.fixture
def two(tmp_path):
    hosts = [EtcdHost(tmp_path, name) for name in ADDRESSES]
    try:
        yield hosts
    finally:
        for each in hosts:
            each.stop()


def join_both(first, second):
    """Returns the members as the join saw them. The new one may lack its name there, which etcd publishes by itself."""
    first.prepare(first.layout)
    peers = {first.name: configuration.peer_url(first.address)}
    first.worker.run(
        [File(first.layout.etcd, configuration.etcd_file(first.name, first.address, peers, first.layout)), first.start]
    )
    services.wait_for(first.member_names, what="the first etcd")
    second.prepare(first.layout)
    joined = second.join()
    services.wait_for(lambda: first.member_names() == {first.name, second.name}, what="the name of the second etcd")
    return joined


def hand_over(one, member):
    """etcd's leader moves to that member. A busy host may have elected another one at any time."""
    options = configuration.section(host.text_of(one.layout.configuration), "etcd3")
    with closing(EtcdMembers(options, SystemClock())) as members:

        def moved():
            with suppress(PgctlError):
                members.hand_over(member)
            with suppress(StoreUnreachable):
                return (leader := members.leader()) and leader.id == member.id

        services.wait_for(moved, what=f"{member.name} to be etcd's leader")


def test_a_host_whose_file_names_no_member_that_is_left_asks_the_one_that_the_user_names(two):
    first, second = two
    join_both(first, second)
    text = configuration.with_store_hosts(host.text_of(second.layout.configuration), (f"{first.address}:1",))
    second.worker.run([File(second.layout.configuration, text)])
    second.start = Command(("true",))
    assert {member.name for member in second.join()} == {"db1", "db2"}
    assert configuration.store_hosts(host.text_of(second.layout.configuration)) == tuple(
        f"{each.address}:2379" for each in two
    )


def test_a_join_that_fails_leaves_no_learner(two):
    first, second = two
    second.start, second.end = Command(("false",)), Command(("true",))
    with pytest.raises(PgctlError, match="false failed"):
        join_both(first, second)
    options = configuration.section(host.text_of(first.layout.configuration), "etcd3")
    with closing(EtcdMembers(options, SystemClock())) as members:
        assert [member.name for member in members.list()] == ["db1"]


def test_the_host_that_is_left_continues_alone(two):
    """One of two members is lost permanently: etcd answers again, also after the next start, and has one member."""
    first, second = two
    join_both(first, second)
    text, etcd = (host.text_of(path) for path in (second.layout.configuration, second.layout.etcd))
    own = configuration.own_store_host(etcd)
    once, _, _, after, agent, _ = plan.reset_votes(text, etcd, own, second.layout, second.start)
    left = EtcdMembers(configuration.section(agent.text, "etcd3"), SystemClock())

    def votes():
        with suppress(StoreUnreachable):
            left.keys()
            return [member.name for member in left.list()]

    first.stop()
    assert votes() is None
    for file in (once, after):
        second.stop()
        second.worker.run([file, second.start])
        services.wait_for(lambda: votes() == ["db2"], what="etcd with one member")
    left.close()


def test_a_host_that_joins_becomes_an_etcd_member_and_a_later_run_finds_it(two):
    first, second = two
    joined = join_both(first, second)
    assert {(member.address, member.learner) for member in joined} == {(first.address, False), (second.address, False)}
    assert etcd_members.fault_tolerance(joined) == "2 members, none may fail"
    second.start = Command(("true",))
    hand_over(first, next(member for member in joined if member.address == second.address))
    assert {member.id for member in second.join()} == {member.id for member in joined}
    members = EtcdMembers(configuration.section(host.text_of(first.layout.configuration), "etcd3"), SystemClock())
    members.remove(next(member for member in joined if member.address == second.address), within=services.PATIENCE)
    assert [member.name for member in members.list()] == ["db1"]


def test_a_host_that_was_removed_from_etcd_joins_again_over_its_old_data(two):
    first, second = two
    mine = next(member for member in join_both(first, second) if member.address == second.address)
    members = EtcdMembers(configuration.section(host.text_of(first.layout.configuration), "etcd3"), SystemClock())
    members.remove(mine, within=services.PATIENCE)
    joined = second.join()
    assert etcd_members.fault_tolerance(joined) == "2 members, none may fail" and mine.id not in {
        member.id for member in joined
    }
    members.close()
