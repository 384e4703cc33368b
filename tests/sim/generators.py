"""What is asked of a history before it runs: its settings, its faults, the operator's orders. Drawn from the seed; pure.

`modes` says which acts a mode draws from.
"""

import random
from dataclasses import dataclass, replace

from tests.sim import modes
from tests.sim.callers import Caller
from tests.sim.modes import Mode

SPAN = 90.0
NAMES = ("a", "b", "c")
FIVE = (*NAMES, "d", "e")
WITNESS = "w"
LEADER = "leader"
"""Whoever accepts writes when the act happens."""
SYNCHRONOUS, OTHER = "synchronous", "other"
"""The first standby in `/sync` then; and the member that is neither that one nor the leader."""
TTLS = (5.0, 8.0, 15.0, 30.0)
AFTER, QUIET = 10.0, 45.0
"""Seconds from the end of the last act until everything heals, at most; and after a story."""
LASTING = (0.5, 3.0, 8.0, 20.0, 45.0)


@dataclass(frozen=True)
class Act:
    """A fault or an order at `at` seconds after the cluster is made, in words that a person can replay."""

    at: float
    kind: str
    member: str
    lasts: float = 0.0
    other: str = ""
    number: float = 0.0
    pause: float = 0.0
    """Once earlier work has ended, the operator waits for so many seconds before this act."""
    caller: Caller = Caller()
    sequel_caller: Caller = Caller()
    """How the act's command is called, and the one that undoes it."""

    @property
    def order(self) -> bool:
        return self.kind in (
            *modes.ORDERS,
            *modes.TURNS,
            modes.UPGRADE,
            modes.UPGRADE_LIVE,
            modes.GO_BACK,
            modes.SCHEDULED_RESTART,
            modes.DRAIN,
            modes.SET,
            *modes.OF_OPERATOR,
        )

    @property
    def due_in(self) -> float:
        """Seconds from an order to the time that it is scheduled for."""
        return self.number if self.kind in ("scheduled switchover", modes.SCHEDULED_RESTART) else 0.0

    def __str__(self) -> str:
        extra = f" {self.other}" if self.kind in ("cut link", "cut way", modes.SET) else ""
        if self.kind == "ttl":
            extra = f" {self.number:g}"
        if self.kind in modes.OF_OPERATOR and self.other:
            extra = f", {self.other} ({self.number:.2f}s)"
        extra += "".join(f", {each}" for each in (self.caller, self.sequel_caller) if each != Caller())
        return f"{self.at:7.2f}  {self.kind} {self.member}{extra}  {self.lasts:.1f}s"


@dataclass(frozen=True)
class Plan:
    """One history: the lease, who is tagged nofailover (or nobody), what happens when, what it is about."""

    ttl: float
    nofailover: str
    acts: tuple[Act, ...]
    mode: Mode = Mode.ASYNCHRONOUS
    count: int = 0
    """synchronous_node_count, where it matters."""
    primary_start_timeout: float = 300.0
    """primary_start_timeout."""
    bootstrap_acts: tuple[Act, ...] = ()
    """What happens while the cluster is made, from its first second on."""
    rewinds: bool = True
    """Whether pg_rewind can be used."""
    after: float = AFTER
    """Seconds from the end of its acts until everything heals."""
    preferred: str = ""
    """Who is tagged preferred_leader; never drawn, for the leader lock returns when all has been quiet for long."""

    beside: tuple[Mode, ...] = ()
    """Modes whose settings are in force as well."""
    tags: tuple[tuple[str, str, object], ...] = ()
    """More tags: member, name and value."""
    probes: bool = False
    """Whether hosts are probed, as they are by default. That costs much time."""
    members: tuple[str, ...] = NAMES
    voters: tuple[str, ...] = ()
    """The hosts on which the DCS runs, with `WITNESS` for one that is no member. Empty if it has hosts of its own."""
    first: str = ""
    """Who makes the cluster; by default the seed says so. With seed 1 it is b."""
    asks_status: bool = False
    """Whether `pgctl status` is taken and judged. That costs time, and changes nothing in the history."""
    sites: tuple[tuple[str, str], ...] = ()
    """Each of these members is in that site."""
    cross_site: str = ""
    """synchronous_cross_site, if it is set."""
    failover_on_crash: bool = False
    register_service: bool = False
    """The agents act as if clients found the primary through Consul's catalog."""
    questions: int = 0
    """So often during the acts, and then once at the end, all commands are run from a drawn place and judged."""
    patroni: tuple[tuple[str, str], ...] = ()
    """To the command line, each of these members is Patroni of that version (`patroni_model.VERSIONS`)."""
    delayed: tuple[str, ...] = ()
    """These members have a recovery_min_apply_delay."""
    neighbours: tuple["Plan", ...] = ()
    """Further clusters in the namespace. Their acts are ignored."""
    lasting: tuple[Act, ...] = ()
    """These faults come before all acts, and last until everything heals (`lasting_faults`)."""
    downtime: float | None = None
    """The seconds for which they may keep clients from committing, if the history is to judge that (`failure_modes`)."""
    version: int = 0
    """The servers' server_version_num, if it is not that of the modes."""
    is_never_slow: bool = False
    """No start or promotion is slow by chance. It is for a history that is timed, or whose acts are to meet one."""
    is_brief: bool = False
    """It heals as soon as clients commit after its acts, but no sooner than `after` seconds from their beginning. It ends as
    soon as all is in order. Acts that last for ever end with the healing."""

    @property
    def rows(self) -> list[modes.Row]:
        return [modes.TABLE[mode] for mode in (*self.beside, self.mode)]

    @property
    def document(self) -> dict[str, object]:
        more = {name: value for row in self.rows for name, value in row.settings.items()}
        return {
            **more,
            **({} if self.probes else {"host_silence_timeout": 0}),
            **({"synchronous_cross_site": self.cross_site} if self.cross_site else {}),
            **modes.document(self.mode, self.ttl, self.count),
            "primary_start_timeout": self.primary_start_timeout,
            "failover_on_crash": self.failover_on_crash,
        }


def draw(seed: int, mode: Mode = Mode.ASYNCHRONOUS, kinds: tuple[str, ...] = (), more: tuple[str, ...] = ()) -> Plan:
    """A story, or two to twelve acts in the order of their time; of the given kinds, if any are given, or `more` of some."""
    rng, row = random.Random(f"plan {seed}"), modes.TABLE[mode]
    story = () if kinds else modes.story(mode, rng, more)
    drawn = kinds or modes.acts(mode, rng, more)
    acts = _told(rng, story) if story else any_acts(rng, drawn, row.first if not kinds and drawn != modes.CALM else "")
    nofailover = rng.choice(NAMES) if rng.random() < 0.2 else ""
    ttl, count = rng.choice(row.ttls), rng.choice(row.counts) if row.counts else 0
    primary_start_timeout = rng.choice((0.0, 4.0, 10.0)) if story or rng.random() < 0.2 else 300.0
    bootstrap_acts = _bootstrap_acts(rng) if not kinds and not story and drawn != modes.CALM and rng.random() < 0.2 else ()
    in_order = tuple(_within(row, act) for act in sorted(acts, key=lambda act: act.at))
    # The leader of a standby cluster has nobody to be copied from but the remote: without pg_rewind it needs an operator.
    rewinds = mode is Mode.STANDBY or random.Random(f"rewind {seed}").random() > 0.25
    return Plan(
        ttl, nofailover, in_order, mode, count, primary_start_timeout, bootstrap_acts, rewinds, QUIET if story else AFTER
    )


def _within(row: modes.Row, act: Act) -> Act:
    """Nobody lowers the ttl below what the mode can live with."""
    return replace(act, number=row.ttls[0]) if act.kind == "ttl" and act.number < row.ttls[0] else act


def any_acts(rng: random.Random, kinds: tuple[str, ...], first: str) -> list[Act]:
    acts = [_act(rng, first, None)] if first else []
    for _ in range(rng.randint(2, 12)):
        acts.append(_act(rng, rng.choice(kinds), acts[-1] if acts else None))
    return acts


def overlapping_requests(rng: random.Random) -> list[Act]:
    """Two or three requests within about a second."""
    at = rng.uniform(5, SPAN)
    acts = (_act(rng, rng.choice(modes.REQUESTS), None) for _ in range(rng.randint(2, 3)))
    return [replace(act, at=at + rng.choice((0.05, 0.3, 1.2)) * rng.random()) for act in acts]


def _told(rng: random.Random, story: modes.Story) -> list[Act]:
    at, acts = rng.uniform(5, 20), []
    for step in story:
        member, other = rng.sample(NAMES, 2)
        at += step.after * rng.random()
        lasts = step.lasts * rng.uniform(0.8, 1.0)
        acts.append(Act(at, step.kind, LEADER if step.leader else member, lasts, other, rng.choice(TTLS)))
    return acts


def _bootstrap_acts(rng: random.Random) -> tuple[Act, ...]:
    """One to three faults within the seconds of a bootstrap; or it fails, whoever makes the cluster."""
    if rng.random() < 0.5:
        at, lasts = rng.uniform(0, 0.5), rng.uniform(0.5, 12)
        return tuple(Act(at, "fail jobs", name, lasts) for name in NAMES)
    found = (
        Act(
            rng.uniform(0, 1.5),
            rng.choice(modes.BOOTSTRAP),
            rng.choice(NAMES),
            rng.uniform(0.5, 12),
            number=rng.choice(TTLS),
        )
        for _ in range(rng.randint(1, 3))
    )
    return tuple(sorted(found, key=lambda act: act.at))


def _act(rng: random.Random, kind: str, last: Act | None) -> Act:
    """Half of the acts follow another within seconds, and half of those strike the same member: trouble comes in twos."""
    close = last is not None and rng.random() < 0.5
    member, other = rng.sample(NAMES, 2)
    at = rng.uniform(5, SPAN)
    if rng.random() < 0.4:
        member = LEADER
    if last is not None and close:
        at = min(SPAN, last.at + rng.choice((0.1, 1.0, 5.0)) * rng.random())
        member = last.member if rng.random() < 0.5 else member
    lasts = rng.choice(LASTING) * rng.uniform(0.5, 1.0)
    return Act(at, kind, member, lasts, other, rng.choice(TTLS))
