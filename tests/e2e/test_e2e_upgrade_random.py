"""Live upgrades and rollbacks under an application that does ordinary things, each disturbed at a random phase.

Every round ends in time, on one version, with every acknowledged row, and without an error outside a pause. Rounds begin for
PGCTL_UPGRADE_MINUTES. PGCTL_UPGRADE_SEED repeats their order, not their exact timing.
"""

import logging
import os
import random
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psycopg2
import pytest
from psycopg2.extensions import connection as Connection
from psycopg2.extensions import cursor as Cursor

from pgctl.model.features.upgrade import Step, UpgradePlan
from pgctl.model.stored import membership
from tests.e2e.cluster import Cluster
from tests.e2e.live_upgrade import version
from tests.e2e.upgrading import all_hosts, left_over, prepare_live
from tests.writing import Failure, WritingClient

MINUTES, SEED = float(os.environ.get("PGCTL_UPGRADE_MINUTES", "3")), int(os.environ.get("PGCTL_UPGRADE_SEED", "1"))
LIMIT = 300
"""Seconds for each wait of a round."""
SETTINGS = {"ttl": 15, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": True}
"""Without synchronous replication a failover may lose rows."""

log = logging.getLogger("e2e.upgrades")
log.setLevel(logging.INFO)
pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(MINUTES * 60 + 6 * LIMIT)]

SCHEMA = """
CREATE ROLE app LOGIN PASSWORD 'app'; CREATE SCHEMA app AUTHORIZATION app; SET ROLE app;
CREATE TABLE ledger (id bigserial PRIMARY KEY, note text);
CREATE TABLE account AS SELECT id, 0 AS balance, repeat('x', 80) AS name FROM generate_series(1, 12000) id;
ALTER TABLE account ADD PRIMARY KEY (id);
CREATE TABLE scratch (n int); ALTER TABLE scratch REPLICA IDENTITY FULL;
CREATE MATERIALIZED VIEW report AS SELECT 1 AS id, count(*) FROM ledger; CREATE UNIQUE INDEX ON report (id);
"""
CHORES = {
    ("UPDATE account SET balance = balance + 5 WHERE id = {n}; UPDATE account SET balance = balance - 5 WHERE id = 1",): 40,
    ("INSERT INTO scratch VALUES ({n}), ({n})", "DELETE FROM scratch WHERE n % 3 = {n} % 3"): 20,
    ("TRUNCATE scratch",): 5,
    ("CREATE TEMP TABLE passing AS SELECT {n} AS n", "UPDATE passing SET n = 0", "DROP TABLE passing"): 5,
    ("CREATE TABLE staging AS SELECT {n} AS n", "UPDATE staging SET n = 0", "DROP TABLE staging"): 3,
    ("REFRESH MATERIALIZED VIEW report",): 3,
    ("REFRESH MATERIALIZED VIEW CONCURRENTLY report",): 3,
}
"""Statements, each a transaction of its own → their weight."""
INTERRUPTED = ("57P01", "57P02", "57P03", "25006", None)
"""The SQLSTATEs of a pause: the session was ended, refused or made read-only."""

PHASES: dict[str, Callable[[UpgradePlan], bool]] = {
    "ordered": lambda plan: True,
    "published": lambda plan: plan.step != Step.ORDERED,
    "cloning": lambda plan: plan.step not in (Step.ORDERED, Step.PUBLISHED),
    "comparing": lambda plan: plan.handed_over or (plan.step == Step.FOLLOWING and not plan.unfinished_copies),
    "switching": lambda plan: plan.handed_over,
}
EVENTS = ("nothing", "cancel", "cancel", "switchover", "migration", "kill agent", "kill server", "lose host")


class Outage(NamedTuple):
    """Errors in a row, and whether another run of a server answered afterwards."""

    errors: list[Failure]
    moved: bool


class Application(WritingClient):
    """Finds the primary by a connection string with all hosts, in another order each time."""

    def __init__(self, cluster: Cluster, seed: float) -> None:
        super().__init__(pause=0.05, rows_a_session=20)
        self.outages: list[Outage] = []
        self.migration_due = False
        self._cluster = cluster
        self._random = random.Random(seed)
        self._server: object = None

    def __exit__(self, *_: object) -> None:
        self.stop(LIMIT)

    def wait_more(self) -> None:
        enough = len(self.acknowledged) + 10
        self._cluster.wait("the application writes", lambda: len(self.acknowledged) >= enough, LIMIT)

    def _connect(self) -> Connection:
        session = all_hosts(self._cluster, self._random.sample(self._cluster.names, len(self._cluster.names)))
        try:
            session.cursor().execute("DROP TABLE IF EXISTS staging")  # of a job that was interrupted
        except psycopg2.Error:
            session.close()
            raise
        return session

    def _insert(self, cursor: Cursor) -> int:
        cursor.execute("INSERT INTO ledger DEFAULT VALUES RETURNING id, pg_postmaster_start_time()")
        number, server = cursor.fetchone()
        if self.failures:
            self.outages.append(Outage(self.failures, server != self._server))
        self.failures = []
        self._server = server
        return number

    def _write(self, cursor: Cursor) -> None:
        super()._write(cursor)
        if self.migration_due:
            self.migration_due = False
            cursor.execute(f"ALTER TABLE ledger ADD more_{self.acknowledged[-1].id} int DEFAULT 1")
        (statements,), n = self._random.choices(tuple(CHORES), tuple(CHORES.values())), self._random.randrange(2, 12000)
        for statement in statements:
            cursor.execute(statement.format(n=n))


class Round(NamedTuple):
    event: str
    phase: str
    delay: float
    victim: str
    """The field of the plan that names the member; any other word means the third one."""
    down_for: float
    seed: float

    @classmethod
    def draw(cls, dice: random.Random) -> "Round":
        event, phase = dice.choice(EVENTS), dice.choice(tuple(PHASES))
        delay, victim = dice.choice((0, dice.uniform(0, 3))), dice.choice(("leader", "new_primary", "third"))
        return cls(event, phase, round(delay, 2), victim, dice.choice((0, 3, 20)), dice.random())


def plan_of(cluster: Cluster) -> UpgradePlan:
    found: list[UpgradePlan] = []
    cluster.wait("the DCS answers", lambda: (now := cluster.read()) is not None and not found.append(now.upgrade))
    return found[0]


def disturb(cluster: Cluster, application: Application, drawn: Round) -> None:
    plan = plan_of(cluster)
    victim = getattr(plan, drawn.victim, "") or min(set(cluster.names) - {plan.leader, plan.new_primary})
    match drawn.event:
        case "cancel" | "switchover":
            words = ("upgrade", "--cancel") if drawn.event == "cancel" else ("switchover", "--force")
            done = cluster.pgctl(*words, timeout=LIMIT)
            log.info("%s exits with %d: %s", drawn.event, done.returncode, " ".join(done.stderr.split()))
            assert drawn.event != "cancel" or done.returncode == 0 or plan_of(cluster).handed_over or "late" in done.stderr
        case "migration":
            application.migration_due = True
        case "kill server":
            cluster.kill_server(victim)
        case "kill agent" | "lose host":
            (cluster.kill_agent if drawn.event == "kill agent" else cluster.lose_host)(victim)
            time.sleep(drawn.down_for)
            cluster.start_agent(victim)


def settled(cluster: Cluster) -> bool:
    """Whether the upgrade is over, and all members stream but one that keeps the former version."""
    now = cluster.read()
    if now is None or now.upgrade.open or not membership.all_stream(now, set(cluster.names) - {now.upgrade.keeper}):
        return False
    if now.upgrade.keeper:  # any other leader is about to give the rollback up
        return now.leader_name == now.upgrade.new_primary
    with suppress(psycopg2.Error):
        return not left_over(cluster)
    return False


def pauses(cluster: Cluster) -> int:
    return sum(cluster.log(name).count("clients are disconnected for the switchover") for name in cluster.names)


def play(cluster: Cluster, words: tuple[str, ...], drawn: Round) -> bool:
    """One upgrade or rollback, and the checks after it. Returns whether the command succeeded."""
    before, paused = plan_of(cluster), pauses(cluster)
    with Application(cluster, drawn.seed) as application, cluster.begin("upgrade", "--force", *words) as command:
        try:
            reached = PHASES[drawn.phase]

            def due() -> bool:
                return command.poll() is not None or ((plan := plan_of(cluster)) != before and reached(plan))

            cluster.wait(f"the phase {drawn.phase}", due, LIMIT)
            time.sleep(drawn.delay)
            disturb(cluster, application, drawn)
            said = " ".join(command.communicate(timeout=LIMIT)[1].split())
        finally:
            command.kill()
        log.info("the command exits with %d: %s", command.returncode, said)
        cluster.wait("the cluster has settled", lambda: settled(cluster), LIMIT)
        application.wait_more()
    assert command.returncode == 0 or (command.returncode == 1 and (drawn.event != "nothing" or "staging" in said)), said
    leader, keeper = cluster.wait_leader(), plan_of(cluster).keeper
    assert len({version(cluster, name) for name in cluster.names if name != keeper}) == 1
    stored = {number for (number,) in cluster.query(leader, "SELECT id FROM app.ledger")}
    acknowledged = {row.id for row in application.acknowledged}
    assert not acknowledged - stored and len(acknowledged) == len(application.acknowledged)
    assert cluster.query(leader, "SELECT sum(balance), count(*) FROM app.account") == [(0, 12000)]
    assert not [error for outage in application.outages for error in outage.errors if error.sqlstate not in INTERRUPTED]
    in_vain = [outage.errors[0] for outage in application.outages if not outage.moved]
    assert len(in_vain) <= pauses(cluster) - paused, in_vain
    assert drawn.event not in ("nothing", "cancel", "migration") or len(application.outages) <= pauses(cluster) - paused <= 1
    return command.returncode == 0


def test_upgrades_that_are_disturbed_at_random(
    tmp_path: Path, bin_dir: Path, monkeypatch: pytest.MonkeyPatch, to: int
) -> None:
    """A cluster is upgraded and rolled back until it cannot roll back any more. Then the upgrade is finished."""
    dice, end, rounds, succeeded = random.Random(SEED), time.monotonic() + MINUTES * 60, 0, 0

    def more() -> bool:
        return time.monotonic() < end or not succeeded

    while more():
        made = Cluster(str(tmp_path / f"cluster{rounds}"), settings=SETTINGS, bin_dir=str(bin_dir))
        with prepare_live(made, monkeypatch).running() as cluster:
            cluster.query(leader := cluster.wait_leader(), SCHEMA)
            cluster.wait_replayed(leader)  # the application's role
            words: tuple[str, ...] = ("--to", str(to))
            while more():
                rounds, drawn = rounds + 1, Round.draw(dice)
                log.info("round %d of seed %d: %s %s", rounds, SEED, " ".join(words), drawn)
                try:
                    succeeded += play(cluster, words, drawn)
                except Exception as error:
                    error.add_note(cluster.last_words(60))
                    raise
                if version(cluster, cluster.wait_leader()) != to:
                    words = ("--to", str(to))
                elif plan_of(cluster).keeper and drawn.event != "migration":
                    words = ("--back",)
                    cluster.wait("it follows", lambda: plan_of(made).rollback_step != "", LIMIT)  # noqa: B023
                else:
                    done = cluster.pgctl("upgrade", "--finish", timeout=LIMIT)
                    cluster.wait("the cluster has settled", lambda: settled(made), LIMIT)  # noqa: B023
                    assert {version(cluster, name) for name in cluster.names} == {to}, done
                    break
