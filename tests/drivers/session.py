"""Clients with real drivers, each a program that is configured by the output of `pgctl dsn --for`.

Such a program reads one command a line, and answers each with a line. After an error it prints "error: ...", and connects
again for the next command.

    read TABLE ID    prints that row's name, by a prepared statement wherever the driver makes one
    write NAME       inserts a row into the table `written`, and prints "done"
    sleep            runs a query of a minute, and has the driver cancel it when the next line arrives
    sql STATEMENT    runs it in a transaction of its own, and prints its first value, or "done"
    serializable     only with JDBC: sets that isolation level by the driver's own method

If the variable AS_ADVISED is set, it passes the options to its driver that `pgctl dsn --pooler` names.
"""

import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).parent
TABLES = ("orders", "people")
SCHEMA = """
CREATE TABLE orders AS SELECT id, 'orders ' || id AS name FROM generate_series(1, 20) id;
CREATE TABLE people AS SELECT id, 'people ' || id AS name FROM generate_series(1, 20) id;
ALTER TABLE orders ADD PRIMARY KEY (id);
ALTER TABLE people ADD PRIMARY KEY (id);
CREATE TABLE written (id serial PRIMARY KEY, name text)
"""
SLEEPERS = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
IN_CI = ("libpq", "psycopg", "django", "sqlalchemy", "asyncpg", "pdo")
ALL = (*IN_CI, "rails", "jdbc", "node", "pgx")
AS_ADVISED = ("env", "AS_ADVISED=1")
"""The launcher for a client of the pooler."""


def installed() -> Path | None:
    """Returns the directory of scripts/develop/drivers.sh. scripts/run.sh puts the cache into PATH."""
    places = (Path(each, "drivers") for each in (*os.environ["PATH"].split(os.pathsep), "/var/cache/pgctl"))
    return next((place for place in places if os.path.exists(place / "python/installed") and shutil.which("php")), None)


def _command(driver: str) -> list[object]:
    place = installed()
    return {
        "pdo": ["php", HERE / "client.php"],
        "rails": ["ruby", "-W0", HERE / "client.rb"],
        "jdbc": [
            "java",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            place / "debian/usr/share/java/postgresql.jar",
            HERE / "Client.java",
        ],
        "pgx": [place / "go/client"],
        "node": ["env", f"NODE_PATH={place}/debian/usr/share/nodejs", "node", HERE / "client.js"],
    }.get(driver, [place / "python/bin/python", HERE / "client.py", driver])


class Client:
    """One running program. `launcher` precedes its command, as to start it in another network."""

    def __init__(self, driver: str, configuration: str, password: str, launcher: Sequence[str] = ()) -> None:
        self.driver = driver
        self._process = subprocess.Popen(
            [*launcher, *_command(driver), configuration.strip()],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PGPASSWORD": password},
            text=True,
            bufsize=1,
        )

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        with self._process:
            self._process.kill()

    def send(self, line: str) -> None:
        print(line, file=self._process.stdin)

    def answer(self) -> str:
        line = self._process.stdout.readline()
        assert line, f"the client of {self.driver} has ended"
        return line.strip()

    def ask(self, line: str) -> str:
        self.send(line)
        return self.answer()


def start(stack: ExitStack, count: int, *arguments: object) -> list[Client]:
    """Starts clients with the same `arguments` of `Client`, which end with the stack."""
    return [stack.enter_context(Client(*arguments)) for _ in range(count)]


def unexpected_reads(clients: Sequence[Client]) -> list[str]:
    """Has all clients read at once, neighbours from different tables. Returns each answer that was not the row asked for.

    Each repeats its statement more often than psycopg 3 and pgJDBC need to prepare it under a name.
    """

    def read(number: int) -> list[str]:
        rows = (f"{TABLES[number % 2]} {key}" for key in range(1, 21))
        return [answer for row in rows if (answer := clients[number].ask(f"read {row}")) != row]

    with ThreadPoolExecutor(len(clients)) as threads:
        return [answer for answers in threads.map(read, range(len(clients))) for answer in answers]


_STATE = {
    "isolation level": (
        "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "current_setting('transaction_isolation') = 'serializable'",
    ),
    "role": ("SET ROLE pg_read_all_data", "current_user = 'pg_read_all_data'"),
    "search_path": ("SET search_path = tenant", "current_setting('search_path') = 'tenant'"),
    "advisory lock": (
        "DO 'BEGIN PERFORM pg_advisory_lock(pg_backend_pid()); END'",
        "EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())",
    ),
    "temporary table": ("CREATE TEMPORARY TABLE basket ()", "to_regclass('pg_temp.basket') IS NOT NULL"),
    "prepared statement": ("PREPARE mine AS SELECT", "EXISTS (SELECT FROM pg_prepared_statements WHERE name = 'mine')"),
}
"""For each kind of session state, the statement that makes it, and a condition that holds while it lasts."""
STATE = tuple(_STATE)


def lost_state(client: Client) -> tuple[str, ...]:
    """Gives the session each kind of state, and returns those that later transactions lack.

    The client's role must be a member of pg_read_all_data.
    """
    for kind, (statement, _) in _STATE.items():
        answer = client.ask("serializable" if (client.driver, kind) == ("jdbc", "isolation level") else f"sql {statement}")
        assert answer == "done", (client.driver, answer)
    answers = {kind: client.ask(f"sql SELECT ({condition})::text") for kind, (_, condition) in _STATE.items()}
    assert set(answers.values()) <= {"true", "false"}, (client.driver, answers)
    return tuple(kind for kind, answer in answers.items() if answer == "false")


def cancel_a_query(client: Client, wait_for_sleepers: Callable[[int], object]) -> None:
    """`wait_for_sleepers` returns once the servers run so many of these queries."""
    client.send("sleep")
    wait_for_sleepers(1)
    client.send("cancel")
    answer = client.answer()
    # asyncpg keeps the server's error to itself.
    assert "due to user request" in answer or (client.driver, answer) == ("asyncpg", "done"), answer
    wait_for_sleepers(0)
