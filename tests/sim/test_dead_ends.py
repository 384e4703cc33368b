"""A cluster is brought into a dead end, and the operator does what `pgctl status` says. The first leader is a."""

import json
import re
import shlex
from contextlib import ExitStack
from dataclasses import replace

import pytest

from pgctl.model.documents import tags as tag_documents
from pgctl.model.members.member import Tags
from tests.sim import history, shortcuts, substitutes
from tests.sim.command_line import Run
from tests.sim.generators import Plan
from tests.sim.modes import Mode
from tests.sim.node import SOUND
from tests.sim.postgres_model import Server
from tests.sim.remote_model import Remote
from tests.sim.world import World

pytestmark = pytest.mark.sim
TTL = 9.0
CHECKS = ("leader", "standby", "remote-primary", "commits")


class Operator:
    def __init__(self, world):
        self.world = world
        self.a = world.nodes["a"]
        self.b = world.nodes["b"]

    def wait(self, seconds):
        self.world.run(self.world.now + seconds)

    def run(self, *words):
        run = Run(self.world, words)
        while run.alive:
            self.wait(0.2)
        return run

    def advice(self, member=""):
        """Returns the fix for that member, or for the missing leader."""
        verdict = json.loads(self.run("status", "-f", "json").stdout.getvalue())
        findings = (each for each in verdict["findings"] if each["check"] in CHECKS)
        (remedy,) = (each["remedy"] for each in findings if each["member"] == member)
        return remedy

    def forecast(self):
        return json.loads(self.run("status", "-f", "json").stdout.getvalue())["failover"]["text"]

    def commits(self):
        """Returns whether a commit is acknowledged within the next seconds."""
        before = len(self.world.record.acknowledged)
        self.wait(5)
        return len(self.world.record.acknowledged) > before

    def follow(self, advice, *commands):
        """Runs these commands, as the advice spells them."""
        for command in commands:
            words = shlex.split(re.search(rf"`pgctl ({command} [^`]*)`", advice)[1])
            run = self.run(*words, *(["--yes"] if command == "remove" else []))
            assert run.code == 0, run.output.getvalue()

    def wait_as_told(self, advice):
        """Waits for the announced time, and checks that the wait had not ended long before."""
        seconds = int(re.search(r"for at most (\d+) s more", advice)[1])
        self.wait(seconds - 2)
        assert not self.primaries()
        self.wait(2)

    def primaries(self, after=0.0):
        self.wait(after)
        return [name for name, node in self.world.nodes.items() if node.server.writable]

    def lose(self, *nodes):
        for node in nodes:
            node.lose_host()
        self.wait(2 * TTL + 3)

    def boot(self, *nodes, empty=False):
        for node in nodes:
            if empty:
                node.server.empty()
            node.boot()
        self.wait(TTL + 3)

    def restart_agent(self, node):
        node.kill_agent()
        node.start_agent()
        self.wait(3)

    def empty_dcs(self):
        self.follow(f"`pgctl remove {self.world.scope}`", "remove")


@pytest.fixture
def start():
    with ExitStack() as stack:

        def start_cluster(**shape):
            world = World(1)
            stack.enter_context(shortcuts.taken())
            stack.enter_context(substitutes.in_place(world))
            plan = replace(Plan(TTL, "", (), first="a", members=("a", "b"), primary_start_timeout=40.0), **shape)
            remote = Remote(world, plan.members) if plan.mode is Mode.STANDBY else None
            history.Watchers(world, history._nodes(world, plan, SOUND))
            world.replication.begin(world.now)
            operator = Operator(world)
            assert operator.primaries(after=15) == ([] if remote else ["a"])
            return operator

        yield start_cluster


PROGRAMS = pytest.mark.parametrize("patroni", [(), (("a", "4.1.0"), ("b", "4.1.0"))], ids=["pgctl", "patroni"])


@PROGRAMS
def test_a_fresh_start_needs_only_the_removal_of_the_keys(start, patroni):
    op = start(patroni=patroni)
    op.lose(op.a, op.b)
    op.boot(op.a, op.b, empty=True)
    advice = op.advice()
    assert "no member has data" in advice and "loses nothing" not in advice and not op.primaries(after=60)
    op.follow(advice, "remove")
    assert len(op.primaries(after=10)) == 1


@pytest.mark.parametrize("way", ["start a", "wait", "restart the agent"])
def test_an_empty_member_waits_for_one_that_may_have_data(start, way):
    op = start()
    op.lose(op.a, op.b)
    op.boot(op.b, empty=True)
    advice = op.advice()
    assert "on the host of a" in advice
    if way == "start a":
        op.boot(op.a)
        assert op.primaries() == ["a"]
        return
    op.follow(advice, "remove")
    op.wait(4)
    advice = op.advice()
    assert "restart the agent of b" in advice
    if way == "wait":
        op.wait_as_told(advice)
    else:
        op.restart_agent(op.b)
    assert op.primaries(after=8) == ["b"]


@PROGRAMS
@pytest.mark.parametrize(("mode", "commands"), [(Mode.ASYNCHRONOUS, []), (Mode.SYNCHRONOUS, ["failover"])])
def test_the_only_standby_has_the_tag_nofailover(start, patroni, mode, commands):
    op = start(mode=mode, count=1, nofailover="b", tags=(("b", "nosync", True),), patroni=patroni)
    op.lose(op.a)
    advice = op.advice()
    assert "remove the tag nofailover" in advice and "may be lost" in advice
    assert "remove the tag nofailover" in op.run("failover", "--candidate", "b", "--force").output.getvalue()
    op.b.tags = Tags()
    op.restart_agent(op.b)  # a reload is not simulated
    op.follow(advice, *commands)
    assert op.primaries(after=5) == ["b"]


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM])
def test_the_last_leader_returns_with_the_tag_nofailover_and_the_synchronous_standby_does_not(start, mode):
    op = start(mode=mode, count=1, members=("a", "b", "c"), tags=(("c", "nosync", True),))
    op.a.tags = tag_documents.read({"nofailover": True})
    op.lose(op.a, op.b)
    assert not op.primaries()
    op.boot(op.a)
    assert op.primaries(after=5) == ["c"]


def test_the_only_standby_is_drained(start):
    op = start()
    assert op.run("drain", "sim", "b", "--force").code == 0
    op.lose(op.a)
    op.follow(op.advice(), "undrain")
    assert op.primaries(after=5) == ["b"]


@PROGRAMS
def test_the_former_primary_returns_without_data_to_a_standby_that_was_not_synchronous(start, patroni):
    op = start(mode=Mode.SYNCHRONOUS, count=1, tags=(("b", "nosync", True),), patroni=patroni)
    op.lose(op.a)
    op.boot(op.a, empty=True)
    advice = op.advice()
    assert "loses nothing" not in advice
    op.follow(advice, "failover")
    assert op.primaries() == ["b"]


def test_the_synchronous_standby_of_a_lost_leader_cannot_reach_the_dcs(start):
    op = start(
        mode=Mode.SYNCHRONOUS, count=1, members=("a", "b", "c"), tags=(("c", "nosync", True),), beside=(Mode.FAILSAFE,)
    )
    op.b.cut_from_store = True
    op.lose(op.a)
    assert "restore the connection from b to the DCS, which loses nothing" in op.advice()
    op.b.cut_from_store = False
    assert op.primaries(after=TTL) == ["b"]


def test_a_leader_that_cannot_start_keeps_the_lock_from_an_ineligible_standby(start):
    op = start(mode=Mode.SYNCHRONOUS, count=1, tags=(("b", "nosync", True),))
    op.a.fail_jobs = True
    op.a.crash_server()
    op.wait(60)
    assert "If a cannot be repaired, stop its agent" in op.advice("a")
    op.a.agent.real.loop.stop()
    op.wait(TTL + 3)
    op.follow(op.advice(), "failover")
    assert op.primaries() == ["b"]


def test_failsafe_mode_does_not_list_the_last_member(start):
    op = start(mode=Mode.FAILSAFE)
    op.lose(op.b)
    op.lose(op.a)
    op.boot(op.b)
    assert not op.primaries(after=60)
    op.follow(op.advice(), "edit-config")
    assert op.primaries(after=5) == ["b"]


def lose_standby_of_strict_leader_without_dcs(start):
    op = start(mode=Mode.STRICT, count=1, beside=(Mode.FAILSAFE,))
    op.a.cut_from_store = True
    op.wait(2 * TTL)
    assert op.forecast().startswith("possible, to b")
    return op


@pytest.mark.parametrize("loss", ["lose_host", "kill_agent"])
def test_in_strict_mode_a_winner_without_a_standby_lets_the_last_leader_resume(start, loss):
    op = lose_standby_of_strict_leader_without_dcs(start)
    getattr(op.b, loss)()
    assert not op.primaries(after=2 * TTL)
    op.b.start_agent() if op.b.host_up else op.b.boot()
    assert op.primaries(after=4 * TTL) == ["a"] and op.commits()


@pytest.mark.parametrize("way", ["restore the DCS", "end strict mode"])
def test_in_strict_mode_the_former_leader_returns_without_the_dcs_after_a_failover(start, way):
    op = lose_standby_of_strict_leader_without_dcs(start)
    op.lose(op.a)
    op.boot(op.a)
    assert op.primaries() == ["b"] and not op.commits()
    advice = op.advice("b")
    if way == "restore the DCS":
        assert "must reach the DCS" in advice
        op.a.cut_from_store = False
    else:
        op.follow(advice, "edit-config")
    assert op.primaries(after=2 * TTL) == ["b"] and op.commits()


def test_in_strict_mode_the_advice_to_promote_the_last_member_lets_it_commit(start):
    op = start(mode=Mode.STRICT, count=1, members=("a", "b", "c"), tags=(("c", "nosync", True),))
    op.lose(op.a, op.b)
    advice = op.advice()
    op.run(*shlex.split(re.search(r"`pgctl (failover [^`]*)`", advice)[1]))
    assert op.primaries() == ["c"] and not op.commits()
    op.follow(advice, "edit-config")
    assert op.commits()


@pytest.mark.parametrize("former_leader_returns", [False, True])
def test_an_unlisted_member_that_is_not_synchronous_either(start, former_leader_returns):
    op = start(mode=Mode.SYNCHRONOUS)
    assert op.run("edit-config", "-s", "failsafe_mode=true", "--force").code == 0
    op.lose(op.b)
    op.lose(op.a)
    op.boot(op.b)
    assert not op.primaries(after=60)
    advice = op.advice()
    assert "make sure that no primary runs on a" in advice
    if former_leader_returns:
        op.boot(op.a)
    else:
        op.follow(advice, "edit-config")
        op.follow(advice, "failover")
    assert op.primaries(after=40) == ["a" if former_leader_returns else "b"]


def test_check_timeline_keeps_out_the_last_member(start):
    op = start(members=("a", "b", "c"))
    assert op.run("edit-config", "-s", "check_timeline=true", "--force").code == 0
    op.lose(op.b)
    op.lose(op.a)
    op.lose(op.world.nodes["c"])
    op.boot(op.b)
    op.follow(op.advice(), "edit-config", "failover")
    assert op.primaries() == ["b"]


@pytest.mark.parametrize("winner", ["a", "b"])
def test_an_emptied_dcs_needs_the_vote_of_a_lost_member(start, winner):
    op = start(mode=Mode.SYNCHRONOUS, count=1)
    op.lose(op.a, op.b)
    op.empty_dcs()
    op.boot(op.b)
    op.wait_as_told(op.advice())
    op.wait(5)
    advice = op.advice()
    assert "start a, which loses nothing" in advice
    if winner == "a":
        op.boot(op.a)
    else:
        op.follow(advice, "failover")
    assert len(op.primaries(after=5)) == 1


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.SYNCHRONOUS, Mode.QUORUM])
def test_the_last_member_is_on_a_foreign_timeline(start, history_files, mode):
    op = start(mode=mode, count=1)
    op.lose(op.a, op.b)
    op.b.server.restore(7, op.world.replication.of_another_cluster())
    op.boot(op.b)
    assert not op.primaries(after=TTL)
    op.follow(op.advice(), "failover")
    assert op.primaries(after=2 * TTL) == ["b"]


def test_the_last_member_is_on_a_foreign_timeline_and_has_the_tag_nofailover(start):
    op = start(nofailover="b")
    op.lose(op.a, op.b)
    op.b.server.restore(7, op.world.replication.of_another_cluster())
    op.boot(op.b)
    assert "remove the tag nofailover" in op.advice()
    op.b.tags = Tags()
    op.restart_agent(op.b)
    op.follow(op.advice(), "failover")
    assert op.primaries(after=2 * TTL) == ["b"]


@pytest.fixture
def history_files(monkeypatch):
    """Lets the agents read their server's timeline history, which the model shows only after a clone."""
    look = Server.look
    monkeypatch.setattr(Server, "look", lambda server, *args: replace(look(server, *args), history=server.history()))


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.QUORUM])
def test_the_synchronous_standby_is_promoted_by_hand_when_the_leader_is_lost(start, history_files, mode):
    op = start(mode=mode, count=1)
    op.a.lose_host()
    op.wait(1)
    op.b.server.promote()
    assert not op.primaries(after=4)
    assert op.primaries(after=2 * TTL) == ["b"]
    op.boot(op.a)
    assert op.primaries(after=TTL) == ["b"] and op.a.server.streams


@pytest.mark.parametrize(
    "shape",
    [
        {"mode": Mode.ASYNCHRONOUS},
        {"mode": Mode.SYNCHRONOUS, "count": 1, "tags": (("b", "nosync", True),)},
        {"mode": Mode.QUORUM, "count": 1, "members": ("a", "b", "c")},
    ],
    ids=["asynchronous", "not listed", "needs votes"],
)
def test_a_standby_that_may_lack_commits_is_promoted_by_hand_when_the_leader_is_lost(start, history_files, shape):
    op = start(**shape)
    op.a.lose_host()
    op.wait(1)
    op.b.server.promote()
    assert not op.primaries(after=3 * TTL)
    op.follow(op.advice(), "failover")
    assert len(op.primaries(after=2 * TTL)) == 1


def test_a_standby_that_is_promoted_by_hand_lacks_wal_that_it_had_confirmed(start, history_files):
    op = start(mode=Mode.SYNCHRONOUS, count=1)
    snapshot = op.b.server.snapshot()
    op.wait(TTL)
    op.a.lose_host()
    op.b.crash_server()
    op.b.server.put_back(snapshot)
    op.wait(2 * TTL)
    op.b.server.promote()
    op.b.server.wal.extend(op.a.server.wal)  # so that its position hides the loss
    assert not op.primaries(after=3 * TTL)


@pytest.mark.parametrize("ahead", ["b", "c"])
def test_a_stale_leader_has_a_synchronous_standby_with_nofailover_and_another_with_more_wal_than_itself(start, ahead):
    op = start(mode=Mode.SYNCHRONOUS, count=1, members=("a", "b", "c"), tags=(("c", "nosync", True),))
    c = op.world.nodes["c"]
    snapshot = op.a.server.snapshot()
    op.wait(TTL)
    (c if ahead == "b" else op.b).lose_host()
    op.wait(0.5)
    op.b.tags = tag_documents.read({"nofailover": True})
    op.lose(op.a, op.b, c)
    acknowledged = {number for _, number, _ in op.world.record.acknowledged}
    op.a.server.put_back(snapshot)
    op.boot(op.a, op.b, c)
    (primary,) = op.primaries(after=2 * TTL)
    assert acknowledged <= set(op.world.servers[primary].wal)


@pytest.mark.parametrize("is_patient", [True, False])
def test_a_member_with_more_wal_does_not_finish_its_recovery(start, is_patient):
    op = start()
    op.b.lose_host()
    op.wait(3)
    op.lose(op.a)
    op.a.server.dirty = 1000.0
    op.boot(op.a, op.b)
    advice = op.advice()
    assert "b waits for a" in advice and op.forecast().startswith("held up: b waits for a")
    if is_patient:
        op.wait_as_told(advice)
    else:
        op.run(*shlex.split(re.search(r"`pgctl (failover [^`]*)`", advice)[1]))
    assert op.primaries(after=3) == ["b"]


@pytest.mark.parametrize("fault", ["partition in a pause", "dead agent in a pause", "dead agent and fence"])
def test_a_primary_without_a_fence_is_replaced_only_on_request(start, fault):
    op = start()
    if fault.endswith("pause"):
        assert op.run("pause", "--wait").code == 0
    if fault.startswith("partition"):
        op.a.cut_from_store = True
        op.world.cut_ways |= {("a", "b"), ("b", "a")}
    else:
        op.a.kill_agent()
        op.a.fence.process.alive = False
    op.wait(2 * TTL)
    op.run("resume")
    assert op.primaries(after=3 * TTL) == ["a"]
    op.lose(op.a)
    if fault.endswith("pause"):  # a lost host looks like a partition
        advice = op.advice()
        assert "make sure that its server is stopped" in advice
        op.follow(advice.replace("--candidate b`", "--candidate b --force`"), "failover")
    assert op.primaries(after=60) == ["b"]


def test_a_switchover_does_not_replace_a_primary_without_a_fence(start):
    op = start()
    assert op.run("pause", "--wait").code == 0
    op.a.kill_agent()
    assert op.run("switchover", "--candidate", "b", "--force").code != 0
    assert op.primaries(after=2 * TTL) == ["a"]
    assert "the last leader a is missing" in op.run("resume").output.getvalue()
    assert op.primaries(after=2 * TTL) == ["a"]
    op.lose(op.a)
    assert op.run("failover", "--candidate", "b", "--force").code == 0 and op.primaries() == ["b"]


@pytest.mark.parametrize("resumes", [False, True])
def test_a_scheduled_switchover_does_not_replace_a_primary_that_answers(start, resumes):
    op = start()
    assert op.run("switchover", "--candidate", "b", "--scheduled", "in 60s", "--force").code == 0
    assert op.run("pause", "--wait").code == 0
    op.a.cut_from_store = True
    op.wait(2 * TTL)
    if resumes:
        op.run("resume")
    assert op.primaries(after=80) == ["a"]
    op.a.cut_from_store = False
    assert len(op.primaries(after=3 * TTL)) == 1 and op.commits()


@pytest.mark.parametrize("fault", ["crash of a backend", "hang", "crash before the DCS is lost"])
def test_a_primary_without_a_fence_is_not_replaced_while_it_may_come_back(start, fault):
    op = start()
    assert op.run("pause", "--wait").code == 0
    op.a.server.dirty = 4 * TTL
    if fault == "crash before the DCS is lost":
        op.a.kill_backend()
        op.wait(5)
    op.a.cut_from_store = True
    op.wait(2 * TTL)
    op.run("resume")
    if fault == "crash of a backend":
        op.a.kill_backend()
    op.a.server.hung = fault == "hang"
    op.wait(3 * TTL)
    op.a.server.hung = False
    assert op.primaries(after=3 * TTL) == ["a"]
    op.a.cut_from_store = False
    assert len(op.primaries(after=3 * TTL)) == 1 and op.commits()


def test_a_primary_of_another_cluster_holds_up_no_switchover(start):
    op = start(members=("a", "b", "c"))
    assert op.run("pause", "--wait").code == 0
    stranger = op.world.nodes["c"]
    stranger.stop_server()
    op.wait(3)
    stranger.server.empty()
    stranger.server.initdb("999")
    stranger.server.start(standby=False)
    stranger.server.come_up()
    op.wait(10)
    switchover = Run(op.world, ("switchover", "--candidate", "b", "--force"))
    while switchover.alive and "released the leader lock" not in switchover.output.getvalue():
        op.wait(0.01)
    op.a.kill_agent()  # or else its answer may end the round of questions before that of c arrives
    assert "b" in op.primaries(after=TTL)


def test_a_primary_that_was_stopped_in_a_pause_is_replaced(start):
    op = start()
    assert op.run("stop", "--force").code == 0
    op.lose(op.a)
    assert op.run("resume").code == 0 and op.primaries(after=3 * TTL) == ["b"]


def test_a_primary_that_has_seen_the_end_of_a_pause_is_replaced(start):
    op = start()
    assert op.run("pause", "--wait").code == 0 and op.run("resume", "--wait").code == 0
    op.lose(op.a)
    assert op.primaries() == ["b"]


def test_a_former_primary_has_diverged_in_maintenance_mode(start):
    op = start()
    op.b.lose_host()
    op.wait(3)
    op.lose(op.a)
    op.boot(op.b)
    assert op.primaries(after=TTL) == ["b"] and op.run("pause").code == 0
    op.boot(op.a)
    op.follow(op.advice("a"), "resume")
    op.wait(20)
    assert op.a.server.streams


def test_a_standby_has_diverged_and_may_not_be_replaced(start, monkeypatch):
    op = start(rewinds=False)
    forbid_new_clones(monkeypatch)
    op.b.server.restore(7, op.world.replication.of_another_cluster())
    op.wait(60)
    op.follow(op.advice("b"), "reinit")
    op.wait(20)
    assert op.b.server.streams


def test_a_standby_cluster_has_diverged_from_its_remote_primary(start, monkeypatch):
    op = start(mode=Mode.STANDBY, rewinds=False)
    forbid_new_clones(monkeypatch)
    op.a.server.restore(7, op.world.replication.of_another_cluster())
    op.wait(60)
    assert "empty its data directory" in op.advice("a")
    op.lose(op.a, op.b)
    op.boot(op.a, op.b, empty=True)
    assert "remove" not in op.advice()
    op.wait(40)
    assert op.a.server.streams and op.b.server.streams


def forbid_new_clones(monkeypatch):
    look = Server.look
    monkeypatch.setattr(Server, "look", lambda *args: replace(look(*args), replace_diverged=False, replace_unrewound=False))


def test_the_last_standby_lacks_its_watchdog(start):
    op = start(mode=Mode.WATCHED, ttl=15.0)
    op.b.device.broken = True
    op.lose(op.a)
    assert "give the agent of b a watchdog" in op.advice()
    op.b.device.broken = False
    assert op.primaries(after=2 * TTL) == ["b"]


def test_a_backup_replaces_the_data_that_all_members_have_lost(start):
    op = start(mode=Mode.SYNCHRONOUS, count=1)
    backup = op.a.server.snapshot()
    op.lose(op.a, op.b)
    op.boot(op.b, empty=True)
    assert "restore a backup into its data directory" in op.advice()
    op.b.kill_agent()
    op.b.server.put_back(backup)
    op.b.server.restored = True
    op.restart_agent(op.b)
    op.wait_as_told(op.advice())
    assert op.primaries(after=10) == ["b"]


def test_the_data_of_another_cluster_replaces_the_one_in_the_dcs(start):
    op = start()
    op.lose(op.a, op.b)
    op.a.server.identifier = "7000000000000000001"
    op.boot(op.a)
    op.follow(op.a.agent.real.driver.quit_reason, "remove")
    op.boot(op.a)
    assert op.primaries(after=2 * TTL) == ["a"]
