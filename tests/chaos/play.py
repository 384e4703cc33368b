"""Plays rounds of faults on one cluster, and judges it after each."""

import json
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime
from itertools import chain, takewhile
from operator import itemgetter
from pathlib import Path
from typing import Self

import psycopg2

from pgctl.model.event_history import events as event_history
from tests.chaos import clients, invariants, lasting, status
from tests.chaos.busy import Size
from tests.chaos.busy_cluster import BusyCluster
from tests.chaos.clients import Consumer, Pulse
from tests.chaos.cluster import HostsCluster
from tests.chaos.faults import POWER_CUT, Fault, again_and_again
from tests.chaos.hosts import STORE, lay_cables
from tests.chaos.invariants import Taken, Violation, Watch
from tests.chaos.lasting import Lasting, Target
from tests.chaos.script import Event, round_of, trouble_of
from tests.chaos.stalls import Stalls
from tests.chaos.status import Status
from tests.chaos.timing import Timer
from tests.contract.launchers import LAUNCHERS
from tests.contract.proxy import Proxy
from tests.e2e.served import Outside
from tests.e2e.writer import Writer

SETTINGS = {
    "ttl": 8,
    "loop_wait": 2,
    "retry_timeout": 2,
    "primary_probe_timeout": 6,
    "failsafe_mode": True,
    "slots": clients.FEED,
}
BEGUN = time.monotonic()


def say(words: str) -> None:
    sys.stdout.write(f"{time.strftime('%H:%M:%S')} {time.monotonic() - BEGUN:7.1f} {words}\n")
    sys.stdout.flush()


class Judge:
    """Knows what the clients and the detector of split brain have seen of a cluster since `with`."""

    def __init__(self, cluster: HostsCluster, *, synchronous: bool, fast: bool) -> None:
        self._cluster, self._synchronous, self._fast = cluster, synchronous, fast
        self._stack = ExitStack()
        self._taken: list[Taken] = []
        self._told: set[Violation] = set()
        self._pulse = Pulse()
        self._statuses: list[Status] = []
        """Those that were taken while no client could commit."""
        self._given_up = 0.0
        """What was acknowledged before may be lost: a person has said so."""

    def __enter__(self) -> Self:
        self._writer = self._stack.enter_context(Writer(self._cluster))
        self._watch = self._stack.enter_context(Watch(self._cluster))
        self._stalls = self._stack.enter_context(Stalls())
        self._stack.enter_context(clients.in_sessions(self._cluster, self._pulse.beat, Pulse.PAUSE))
        self._stack.enter_context(clients.in_sessions(self._cluster, self._cluster.consumer.read, Consumer.PAUSE))
        self._stack.enter_context(again_and_again(self._take_status, 1.0))
        self._gaps()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @contextmanager
    def taking(self, fault: Fault, name: str) -> Iterator[None]:
        """The fault, from its beginning to its end."""
        begin = time.monotonic()
        with fault.play(self._cluster, name) as taken:
            yield
        self._taken += [Taken(each, begin, time.monotonic()) for each in taken]

    def _take_status(self) -> None:
        if time.monotonic() - self._writer.acknowledged[-1].at > status.NOTICED_WITHIN:
            self._statuses.append(status.take(self._cluster))

    def prediction(self, trouble: Sequence[tuple[Fault, int]]) -> Sequence[Violation]:
        """Lets lasting trouble befall these standbys of a calm cluster, takes the verdict, and cuts the leader's power."""
        cluster, leader, ttl = self._cluster, self._cluster.wait_leader(), SETTINGS["ttl"]
        standbys, first = cluster.replicas(), len(self._writer.acknowledged)
        with ExitStack() as stack:
            for fault, place in trouble:
                say(f"  {fault.name}: {standbys[place]}")
                stack.enter_context(self.taking(fault, standbys[place]))
            time.sleep(2 * ttl if trouble else 0)
            said = status.take(cluster)
            if cluster.leader() != leader:
                return [Violation(f"{leader} has lost the leader lock by a fault of a standby", (leader,))]
            stack.enter_context(self.taking(POWER_CUT, leader))
            cut, timer, promoted = time.monotonic(), Timer(), ""
            while not promoted and timer.own < 2 * ttl + status.PROMOTED_WITHIN:
                time.sleep(0.2)
                promoted = next(
                    (each.member for each in self._watch.spans if each.begin > cut and each.member != leader), ""
                )
            rows = {row.id for row in self._writer.acknowledged[first:]}
            lost = len(rows & self._lost()) if promoted else 0
            say(f'  failover was "{said.failover}"; without {leader}, {promoted or "nobody"} is promoted; {lost} rows lost')
        return [*status.as_predicted(said, leader, promoted, lost), *self.calm()]

    def endurance(self, kind: Lasting) -> Sequence[Violation]:
        """Keeps a fault on a calm cluster while its events pass, and demands commits after each of them."""
        self._writer.wait_more(1)
        struck = self._member(kind.target)
        say(f"  lasting: {kind.fault.name}: {struck}")
        begun = self._writer.acknowledged[-1].at
        with self.taking(kind.fault, struck):
            if violations := self._await_commits(f'"{kind.fault.name}" began', begun):
                return violations
            for event in kind.events:
                name = self._member(event.target, spared=struck)
                say(f"  {event.fault.name}: {name}, the {event.target.name.lower()}")
                begun = self._writer.acknowledged[-1].at
                with self.taking(event.fault, name):
                    time.sleep(event.seconds)
                if violations := self._await_commits(f'"{event.fault.name}", while "{kind.fault.name}" lasts', begun):
                    return violations
        return self.calm()

    def failover_with_slot(self, kind: Lasting) -> Sequence[Violation]:
        """Loses the leader once every standby has the logical slot. From PostgreSQL 17 on that must survive."""
        cluster = self._cluster
        self._await_slot_progress()
        since = cluster.consumer.since
        violations = list(self.endurance(kind))
        has_waited = cluster.query(cluster.wait_leader(), "SELECT current_setting('server_version_num')::int >= 170000")
        if cluster.consumer.since != since and has_waited == [(True,)]:
            violations.append(Violation("the failover has lost the logical slot", cluster.names))
        return violations

    def _await_slot_progress(self) -> None:
        """Waits until the slot has advanced on every member. A slot sync worker then polls the leader often."""
        positions: dict[str, set[object]] = {name: set() for name in self._cluster.names}

        def has_advanced() -> bool:
            for name, seen in positions.items():
                with suppress(psycopg2.Error):
                    seen.update(self._cluster.query(name, clients.POSITION))
            return all(len(seen) > 2 for seen in positions.values())

        self._cluster.wait("the logical slot advances on every member", has_advanced, invariants.HEALED)

    def _member(self, target: Target, spared: str = "") -> str:
        """Returns the member that clients write to, or a standby other than `spared`. It needs no DCS."""
        leader = self._writer.acknowledged[-1].member
        if target is Target.LEADER:
            return leader
        return next(name for name in lasting.standbys_of(self._cluster, leader) if name != spared)

    def _await_commits(self, after: str, begun: float) -> Sequence[Violation]:
        rows = self._writer.acknowledged
        violations = list(invariants.commits_return(rows, SETTINGS["ttl"], Timer(), after, self._cluster.names))
        if not violations:
            say(f"    {rows[-1].member} commits; the longest pause was {self._writer.gap(begun):.1f} s")
        return violations

    def calm(self) -> Sequence[Violation]:
        """Waits until everybody streams again, and names the invariants that were broken since the last time."""
        self._cluster.settle()
        timer = Timer()
        found = [*invariants.everybody_streams(self._astray, timer)]
        busy = f"{timer.real - timer.own:.0f} s of them for others"
        say(f"  {timer.real:.0f} s until calm, {busy}; {len(self._writer.acknowledged)} rows")
        if not found:
            rows = tuple(self._writer.acknowledged)  # before the leader is asked for them
            lost = self._lost()
            rows = tuple(row for row in rows if row.id in lost and row.at > self._given_up)
            gone = self._cluster.data_lost
            found += invariants.no_row_lost(rows, self._watch, self._taken, gone, synchronous=self._synchronous)
            found += self._gaps()
            found += self._untrue_downtimes()
        if not self._fast:  # with fast failover a frozen primary is writable when it resumes
            found += invariants.one_writer(self._watch.spans, self._stalls.seen, SETTINGS["ttl"])
        found += status.healthy_means_commits(
            self._statuses, self._writer.acknowledged, self._stalls.seen, self._cluster.names
        )
        say(f"  {len(self._statuses)} verdicts in an outage so far")
        new = [violation for violation in found if violation not in self._told]
        self._told.update(new)
        return new

    def _astray(self) -> Collection[str]:
        """Does what the documentation asks of a person when only that helps."""
        astray = self._cluster.astray()
        if astray and (found := self._cluster.read()) and found.settings.pause:
            say("  the store got settings of a pause back, which was over: resume")
            self._cluster.pgctl("resume")
        if astray and (candidate := self._cluster.last_resort()):
            say(f"  the data of all who had every commit is lost: failover to {candidate}")
            self._given_up = time.monotonic()
            self._cluster.pgctl("failover", "--candidate", candidate, "--force")
        return astray

    def _gaps(self) -> Sequence[Violation]:
        """Waits until the consumer has caught up. If its slot is lost, it begins again first, as the documentation asks."""
        cluster, consumer, known = self._cluster, self._cluster.consumer, len(self._writer.acknowledged)

        def caught_up() -> bool:
            with suppress(psycopg2.Error):
                self._resynchronize()
            return consumer.since is not None and any(
                row.id in consumer.received for row in self._writer.acknowledged[known:]
            )

        cluster.wait("the logical consumer has caught up", caught_up, invariants.HEALED)
        owed = {row.id for row in self._writer.acknowledged[:known] if row.id > consumer.since} - self._lost()
        return [*invariants.no_gap(owed, consumer.received, cluster.wait_leader()), *self._phantoms()]

    def _phantoms(self) -> Iterator[Violation]:
        """Compares the rows that the consumer has got since it began with those of the leader."""
        cluster, consumer = self._cluster, self._cluster.consumer
        # No agent can tell that a primary's disk was put back by a moment, and what its consumer had got by then.
        rows = tuple(self._writer.acknowledged)
        put_back = [row.id + 1 for name, at in cluster.data_lost for row in rows if row.member == name and row.at < at]
        first = max([consumer.since, *put_back])
        received = {row for row in set(consumer.received) if row > first}
        yield from invariants.no_phantom(received, self._on_leader(self._writer.present), cluster.wait_leader())

    def _resynchronize(self) -> None:
        cluster, state = self._cluster, self._cluster.read()
        if state is None or (leader := state.leader_name) is None:
            return
        if cluster.query(leader, "SHOW wal_level") != [("logical",)]:
            say("  the leader was started while a person had removed its wal_level: restart")
            cluster.pgctl("restart", "--pending", "--force")
            return
        if "feed" in state.status.lost_slots and cluster.query(leader, clients.SOUND) != [(True,)]:
            say("  the logical slot is lost: its consumer begins again")
            cluster.consumer.since = None
            cluster.query(leader, clients.DROP)
        if cluster.consumer.since is None and cluster.query(leader, clients.SOUND) == [(True,)]:
            cluster.consumer.since = self._writer.acknowledged[-1].id + 1  # that one may be under way

    def _untrue_downtimes(self) -> Sequence[Violation]:
        shown = self._cluster.pgctl("history", "--events", "-f", "json").stdout
        offset = time.time() - time.monotonic()
        events = [
            (datetime.fromisoformat(each.at).timestamp() - offset, each)
            for each in event_history.read_list(json.loads(shown or "[]"))
        ]
        say(f"  {sum(event.refused is not None for _, event in events)} reports of downtime so far")
        rows = self._writer.acknowledged
        return list(invariants.true_downtime(events, self._pulse.outages(), self._taken, self._stalls.seen, rows))

    def _lost(self) -> Set[int]:
        return self._on_leader(self._writer.lost)

    def _on_leader(self, read_rows: Callable[[], Collection[int]]) -> Set[int]:
        """Asked again when the leader is about to change after all."""
        for _ in range(9):
            with suppress(psycopg2.Error):
                return frozenset(read_rows())
        return frozenset(read_rows())


def play_round(judge: Judge, cluster: HostsCluster, events: Sequence[Event]) -> None:
    """All events, in their order: on a machine that is slow they come later, not otherwise."""
    running = {event: ExitStack() for event in events}
    moments = sorted(((at, event) for event in events for at in (event.begin, event.end)), key=itemgetter(0))
    begun = time.monotonic()
    with ExitStack() as stack:
        for event in events:
            stack.callback(running[event].close)
        for at, event in moments:
            time.sleep(max(0.0, begun + at - time.monotonic()))
            if at == event.end:
                running[event].close()
                say(f"  ended: {event.fault.name}")
                continue
            name = (event.at_leader and cluster.leader()) or cluster.names[event.place]
            say(f"  {event.fault.name}: {name}")
            running[event].enter_context(judge.taking(event.fault, name))


def play_drawn(judge: Judge, cluster: HostsCluster, seed: int, number: int) -> Sequence[Violation]:
    """Plays the overlapping faults of a round. After them it tries either the verdict's prediction or a lasting fault."""
    play_round(judge, cluster, round_of(seed, number))
    if violations := judge.calm():
        return violations
    trouble = trouble_of(seed, number)
    return judge.endurance(lasting.drawn(seed, number)) if trouble is None else judge.prediction(trouble)


def play_named(judge: Judge, name: str) -> Sequence[Violation]:
    """Plays this lasting fault with all its events."""
    kind = lasting.KINDS[name]
    return judge.failover_with_slot(kind) if name in lasting.FAILOVERS else judge.endurance(kind)


def from_hosts(options: Mapping[str, object]) -> Mapping[str, object]:
    """A store's options for members on other hosts, for which its certificate was not made."""
    if "kubeconfig" in options:
        file = Path(str(options["kubeconfig"]))
        config = json.loads(file.read_text(encoding="utf-8"))
        server = config["clusters"][0]["cluster"]["server"].replace("127.0.0.1", STORE)
        config["clusters"][0]["cluster"] = {"server": server, "insecure-skip-tls-verify": True}
        file = file.with_name("from-hosts")
        file.write_text(json.dumps(config), encoding="utf-8")
        return {**options, "kubeconfig": str(file)}
    there: Mapping[str, object] = json.loads(json.dumps(options).replace("127.0.0.1", STORE))
    return there


@contextmanager
def served(directory: Path, dcs: str, settings: Mapping[str, object], size: Size | None) -> Iterator[HostsCluster]:
    """A healthy cluster and its store, both new. With a `size` the cluster is busy."""
    launcher, place = LAUNCHERS[dcs], directory / "store"
    place.mkdir(parents=True)
    with launcher.serve(place) as server, closing(Proxy(server.port, STORE)) as between:
        options = {**launcher.options(server, between.port), **launcher.apart(server, "chaos")}
        arguments = (directory, Outside(dcs, server, from_hosts(options)), between, settings)
        cluster = BusyCluster(*arguments, size) if size else HostsCluster(*arguments)
        with cluster.running():
            say(f"a new cluster runs {cluster.plan.bin_dir}/postgres")
            yield cluster


def play(
    directory: Path,
    dcs: str,
    seed: int,
    rounds: range,
    minutes: float,
    *,
    synchronous: bool,
    fast: bool,
    size: Size | None,
    kinds: Sequence[str] = (),
) -> int:
    """Until the time is over; a cluster that has broken an invariant is replaced by a new one. Returns 1 when one has.

    With `kinds`, each round is one of these lasting faults, and nothing is drawn.
    """
    lay_cables()
    say(f"seed {seed}, {dcs}, {'synchronous' if synchronous else 'asynchronous'}, {size or 'a tiny database'}")
    until = time.monotonic() + 60 * minutes
    settings = {**SETTINGS, "synchronous_mode": synchronous, "fast_failover": fast}
    left = takewhile(lambda _: time.monotonic() < until, rounds)
    faults = broken = 0
    for first in left:
        with (
            served(directory / str(first), dcs, settings, size) as cluster,
            Judge(cluster, synchronous=synchronous, fast=fast) as judge,
        ):
            for number in chain([first], left):
                say(f"round {number}")
                cluster.prepare_round()
                faults += 1 + len(lasting.KINDS[kinds[number]].events) if kinds else len(round_of(seed, number))
                try:
                    violations = play_named(judge, kinds[number]) if kinds else play_drawn(judge, cluster, seed, number)
                except AssertionError as error:  # somebody waited in vain
                    violations = [Violation(str(error), cluster.names)]
                if report(cluster, violations):
                    broken += 1
                    break
    say(f"seed {seed}, {dcs}: {faults} faults, and {broken} times an invariant was broken")
    return int(broken > 0)


def report(cluster: HostsCluster, violations: Sequence[Violation]) -> bool:
    """Says what went wrong, and what the members have logged, those who broke an invariant first; whether one was broken."""
    for violation in violations:
        say(f"{'void, for the machine stood still' if violation.void else 'VIOLATED INVARIANT'}: {violation.what}")
    guilty = {name for violation in violations if not violation.void for name in violation.members}
    for name in sorted(cluster.names, key=lambda name: name not in guilty) if guilty else ():
        sys.stdout.write(f"--- {name}, since the last moment of calm\n{cluster.new_log(name)}\n")
    sys.stdout.flush()
    return bool(guilty)
