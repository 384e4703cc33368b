r"""Recorded terminal sessions: what a user types and sees, 80 columns wide. `pytest --rewrite` writes what is seen now.

    # why this session is there
    silent c                            how the cluster of a, b and c differs from a healthy one: `GIVEN` has the words
    $ pgctl restart                     a command, and what stands on the terminal in the end
    ^C at restarting b                  Ctrl-C is pressed as soon as these words are there
    Restart b, a in this order? [y/N]: y      an answer is recorded as the terminal shows it
    ~ restarting b, then a              a line that was shown for a while, until the next one took its place
    [1]                                 the exit code, where it is not 0

Seconds, ports and the person's name are replaced, for they differ each time.
"""

import difflib
import re
import signal
import threading
from collections.abc import Callable, Mapping
from itertools import count
from pathlib import Path

import pytest

from pgctl.cli.context import local_user
from pgctl.rest import schema
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster, Reply
from tests.unit.cli.patience import PATIENCE

INTERRUPT = "^C at "
ANSWER = re.compile(r"\[y/N\]: (\S*)$")
CHANGING = (
    (r"^ *\d+\.\ds  ", "   0.0s  "),
    (r"127\.0\.0\.1:\d+", "127.0.0.1:8008"),
    (r"for \d+ (s|min|h|days),", "for 3 days,"),
    (re.escape(local_user()), "alice@db1"),
)


# --- how the cluster differs from a healthy one -----------------------------------------------------------------------


def silent(cluster: FakeCluster, name: str) -> None:
    """Its key has run out, and the leader keeps its slot."""
    cluster.store.delete(f"members/{name}", budget=BUDGET)
    cluster.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c"]})


def patroni(cluster: FakeCluster, *names: str) -> None:
    """They know only what Patroni knows."""
    for name in names:
        cluster.agent(name).answers["POST", schema.CONFIG] = (501, "Unsupported method ('POST')")
        cluster.agent(name).answers["GET", schema.EXPLAIN] = cluster.agent(name).answers["GET", "/patroni"]


def answers(cluster: FakeCluster) -> None:
    """Agents of pgctl that explain themselves, reload and restart."""
    for name, agent in cluster.agents.items():
        sentence = "all is well" if name == "a" else "another member leads: follow it"
        rule = {"name": name, "rule": "lead.90" if name == "a" else "follow.90", "sentence": sentence, "since_s": 60}
        agent.answers |= {
            ("GET", schema.EXPLAIN): (200, {**rule, "role": "primary" if name == "a" else "replica", "leader": "a"}),
            ("POST", schema.RELOAD): (202, "reload scheduled"),
            ("POST", schema.RESTART): (200, "restarted successfully"),
        }


def slow(cluster: FakeCluster, name: str) -> None:
    """Its server takes long to restart, and its agent says so once the request has arrived."""
    agent = cluster.agent(name)

    def report_job():
        job = {"name": "restart", "progress": "writing a checkpoint"}
        agent.answers["GET", schema.EXPLAIN] = (200, {"name": name, "rule": "job.90", "job": job})

    cluster.withhold_answer(name, schema.RESTART, report_job)


def waits(cluster: FakeCluster, name: str) -> None:
    """The leader does not begin a switchover to that member, says why when it is asked, and gives it up then."""
    readings = count(1)
    has_explained = threading.Event()
    reason = f"{name} lags 20 MB"
    waiting = {"name": "a", "rule": "lead.65", "sentence": "a standby is catching up: wait a moment", "reason": reason}

    def explain(_: object) -> Reply:
        """It goes by the command's readings, and not by the clock: each shows one more step, however late it comes."""
        reading = next(readings)
        if reading == 1:
            return 200, {"name": "a", "rule": "lead.90"}
        has_explained.set()
        if reading == 4:  # two readings after the answer
            cluster.put("failover", {})
        return 200, waiting

    def switch_over(_: object) -> Reply:
        cluster.agent("a").answers["GET", schema.EXPLAIN] = explain
        cluster.put("failover", {"leader": "a", "member": name})
        has_explained.wait(PATIENCE)
        return 503, f"Switchover failed: {reason}"

    cluster.agent("a").answers["POST", schema.SWITCHOVER] = switch_over
    cluster.slow.add("a/switchover")


def lags(cluster: FakeCluster, name: str) -> None:
    cluster.member(name, lag=20 * 1024**2)


def lost(cluster: FakeCluster, name: str) -> None:
    """The leader's host is gone, and its lease has expired."""
    silent(cluster, name)
    cluster.store.delete("leader", budget=BUDGET)


def without_dcs(cluster: FakeCluster, name: str) -> None:
    """The command runs on that member's host, whose agent remembers the cluster."""
    members = [
        {"name": each, "role": "leader" if each == "a" else "replica", "api_url": agent.url, "host": f"{each}.example"}
        for each, agent in cluster.agents.items()
    ]
    cluster.agent(name).answers["GET", schema.CLUSTER] = (503, {"scope": "prod", "members": members})
    cluster.use_agent_configuration(name)


def read_only(cluster: FakeCluster, name: str) -> None:
    """The primary was demoted when its lease ended."""
    cluster.member(name)


def changes(cluster: FakeCluster) -> None:
    """The event history knows how the last two timelines began."""
    failover = {"what": "failover", "from": "a", "to": "b", "refused_s": [7.4, 9.1]}
    switchover = {"what": "switchover", "from": "b", "to": "a", "by": "bob (from 10.0.0.7)", "refused_s": 0.3}
    events = [
        {"at": "2030-01-01T00:00:00+00:00", "timeline": 2, "lost_bytes": 8192, **failover},
        {"at": "2030-01-02T00:00:00+00:00", "timeline": 3, **switchover},
    ]
    cluster.put("events", {"events": events, "seen": {"leader": "a", "timeline": 3}})


GIVEN: Mapping[str, Callable[..., None]] = {
    "silent": silent,
    "patroni": patroni,
    "slow": slow,
    "lags": lags,
    "lost": lost,
    "without-dcs": without_dcs,
    "read-only": read_only,
    "changes": changes,
    "waits": waits,
}


# --- the terminal -----------------------------------------------------------------------------------------------------


def seen(shown: str) -> list[str]:
    """The lines in the end. One that was replaced begins with `~`, and is named once."""
    lines: list[str] = []
    for line in shown.replace("\r\n", "\n").split("\n"):
        *replaced, last = line.replace("\x1b[K", "").split("\r")
        gone = [f"~ {' '.join(part.split())}" for part in replaced if part.strip()]
        lines += [part for part in gone if part not in lines]
        lines.append(last.rstrip())
    for pattern, word in CHANGING:
        lines = [re.sub(pattern, word, line) for line in lines]
    return lines[:-1] if lines and not lines[-1] else lines


def replay(cluster: FakeCluster, command: str, before: list[str]) -> list[str]:
    """What the command shows now, when the same is typed as before."""
    interrupted = [line for line in before if line.startswith(INTERRUPT)]
    with cluster.terminal(*command.split()[2:], COLUMNS="80", TERM="xterm") as terminal:
        for answer in filter(None, map(ANSWER.search, before)):
            terminal.until("[y/N]: ")
            terminal.type(f"{answer[1]}\n")
        for line in interrupted:
            terminal.until(line.removeprefix(INTERRUPT))
            terminal.signal(signal.SIGINT)
        code = terminal.end()
    return [command, *interrupted, *seen(terminal.shown), *([f"[{code}]"] if code else [])]


def check(path: Path, prod: FakeCluster, request: pytest.FixtureRequest) -> None:
    """Replays a session, and compares or rewrites its file."""
    before = path.read_text(encoding="utf-8").splitlines()
    starts = [place for place, line in enumerate(before) if line.startswith("$ ")]
    answers(prod)
    for word, *names in (line.split() for line in before[: starts[0]] if not line.startswith("#")):
        GIVEN[word](prod, *names)
    now = before[: starts[0]]
    for start, end in zip(starts, [*starts[1:], len(before)], strict=True):
        now += replay(prod, before[start], before[start + 1 : end])
    if request.config.getoption("--rewrite"):
        path.write_text("\n".join(now) + "\n", encoding="utf-8")
    else:
        assert now == before, "\n".join(difflib.unified_diff(before, now, lineterm=""))
