"""Swarm testing: each seed draws its own settings, tags and few kinds of fault, so that features meet. Pure.

A few kinds, drawn often, reach states that all kinds together hardly ever do. Half of the histories tell a story instead,
in a combination that has what the story needs.
Source: Groce et al., Swarm Testing, ISSTA 2012.
"""

import random
from dataclasses import replace
from typing import NamedTuple

from tests.sim import cross_site, failure_modes, forecasts, generators, modes, outage_plans, procedure_plans
from tests.sim.generators import FIVE, LEADER, NAMES, OTHER, SYNCHRONOUS, WITNESS, Act, Plan
from tests.sim.modes import EMPTIED, FREEZE, OPEN, SLOW_CHECKPOINT, SLOW_STORE, STALL, Mode

SETUP_TTL = 9.0
REPLICATION = (Mode.SYNCHRONOUS, Mode.SYNCHRONOUS, Mode.QUORUM, Mode.QUORUM, Mode.ASYNCHRONOUS)
CHANCES = {Mode.FAILSAFE: 0.6, Mode.STRICT: 0.3, Mode.LOGICAL: 0.15}
TAGS = (("nosync", True), ("clonefrom", True), ("sync_priority", 2), ("failover_priority", 2), ("noloadbalance", True))
FIRST_WITH_SITES = 1000
"""Earlier seeds have neither sites nor batch jobs, because tests rely on what they play."""
FIRST_WITH_RESTARTS = 2000
FIRST_WITH_DRAINS = 2000
FIRST_WITH_LEADER_ALONE = 2_000_000
FIRST_WITH_RETRIES = 2_000_000
FIRST_WITH_LOST_SUCCESSOR = 2_000_000
FIRST_WITH_OPERATOR = 5000
"""From here on one history in seven is of the mode `procedures`, and two have real commands beside their faults."""
QUESTIONS = 4
SITES = ("east", "east", "west", "north")
AS_SET_UP = Plan(SETUP_TTL, "", (), Mode.SYNCHRONOUS, 1, beside=(Mode.FAILSAFE,), probes=True, failover_on_crash=True)


class Story(NamedTuple):
    acts: tuple[Act, ...]
    mode: Mode | None = None
    beside: tuple[Mode, ...] = ()
    settings: Plan | None = None
    """It needs these settings, and no others."""


ONLY_STANDBYS_BOOT = (Act(12, "lose host", SYNCHRONOUS, 3), Act(12, "lose host", OTHER, 3), Act(12, "lose host", LEADER, 66))
"""A power cut that the leader's host does not survive."""
SLOW_AFTER_OUTAGE = Story(
    (
        *(Act(0, "lose host", member, 85) for member in (OTHER, SYNCHRONOUS)),
        Act(0, SLOW_STORE, LEADER, 85, number=30.0),
        Act(12, "cut store from all", LEADER, 14),
    ),
    settings=replace(AS_SET_UP, beside=(), probes=False),
)
"""The only member that is left loses its lease, and the DCS is slow when it returns."""
LOST_DURING_RESTART = Story(
    (Act(0, SLOW_CHECKPOINT, LEADER, 65), Act(1, "restart", LEADER), Act(3, "lose host", SYNCHRONOUS, 62)),
    settings=AS_SET_UP,
)
TWO_SWITCHOVERS = Story((Act(0, "switchover", SYNCHRONOUS), Act(0.05, "switchover", OTHER)), settings=AS_SET_UP)
CANDIDATE_REBOOTS = Story((Act(0, "scheduled switchover", OTHER, number=60.0), Act(2, "lose host", OTHER, 40)))
STORIES = (
    Story((Act(0, "cut store from all", LEADER, 40), Act(20, "crash server", LEADER)), beside=(Mode.FAILSAFE,)),
    Story((Act(0, FREEZE, LEADER, 45), Act(0, "cut store", OTHER, 50)), Mode.QUORUM),
    Story((Act(0, OPEN, LEADER, 15), *ONLY_STANDBYS_BOOT), Mode.SYNCHRONOUS),
    Story((Act(0, STALL, SYNCHRONOUS, 14), Act(25, STALL, SYNCHRONOUS, 30)), Mode.SYNCHRONOUS),
    Story((Act(0, "power cut", LEADER, 8), Act(4, EMPTIED, LEADER))),
    SLOW_AFTER_OUTAGE,
    LOST_DURING_RESTART,
    TWO_SWITCHOVERS,
    CANDIDATE_REBOOTS,
)
AFTER_BATCH = (
    Act(20, "switchover", SYNCHRONOUS),
    Act(20, "switchover", OTHER),
    Act(20, "lose host", LEADER, 55),
    Act(20, "kill backend", LEADER),
    Act(20, modes.DYING, LEADER, 10),
)


def plan(seed: int, mode: Mode, more: tuple[str, ...] = ()) -> Plan:
    """The plan of a seed in any mode."""
    if mode is Mode.FAST:
        return in_sites(seed, draw_with_probes(seed, more))
    if mode is Mode.LIVENESS:
        return failure_modes.draw(seed, AS_SET_UP)
    if mode is Mode.OUTAGE:
        return outage_plans.draw(seed)
    has_operator = mode is Mode.SWARM and seed >= FIRST_WITH_OPERATOR and not more
    if mode is Mode.PROCEDURES or (has_operator and seed % 7 == 1):
        return procedure_plans.draw(seed, _any(random.Random(f"settings {seed}")) if seed % 3 else AS_SET_UP)
    if mode is Mode.SWARM:
        drawn = with_lost_successor(seed, with_leader_alone(seed, draw(seed, more)))
        drawn = with_scheduled_restart(seed, busy(seed, cross_site.with_mode(seed, in_sites(seed, drawn))))
        drawn = with_drains(seed, drawn)
        if has_operator and seed % 7 in (3, 5):
            drawn = procedure_plans.beside_faults(seed, drawn)
        return replace(forecasts.with_loss_of_leader(seed, drawn), questions=QUESTIONS)
    has_failover_slots = mode is Mode.LOGICAL and seed // 10 % 2 == 1  # the live modes take turns by the last digit
    return replace(generators.draw(seed, mode, more=more), version=170006 if has_failover_slots else 0)


def with_leader_alone(seed: int, plan: Plan) -> Plan:
    """In one history of eight only the leader loses the DCS in failsafe mode. It is to hand over close to another act."""
    if seed < FIRST_WITH_LEADER_ALONE or seed % 8 != 1:
        return plan
    rng = random.Random(f"alone {seed}")
    ttl = min(plan.ttl, SETUP_TTL)
    asked_at = max(3 * ttl, plan.acts[0].at - rng.uniform(0, 5))
    cut = Act(asked_at - rng.uniform(1.0, 1.6) * ttl, "cut store", LEADER, rng.uniform(1.5, 4) * ttl)
    kind = rng.choice(("switchover", "switchover", "failover", None))
    request = (Act(asked_at, kind, rng.choice((SYNCHRONOUS, OTHER))),) if kind else ()
    others = (act if act.at > asked_at else replace(act, at=asked_at + rng.uniform(0, 5)) for act in plan.acts)
    acts = tuple(sorted((cut, *request, *others), key=lambda act: act.at))
    return replace(plan, ttl=ttl, acts=acts, beside=tuple(sorted({*plan.beside, Mode.FAILSAFE})), register_service=not kind)


def with_lost_successor(seed: int, plan: Plan) -> Plan:
    """In one history of sixteen the hosts are lost before and after a failover. One that has missed it returns alone, and
    an operator promotes it. Acts that are drawn one by one hardly ever come to that.
    """
    if seed < FIRST_WITH_LOST_SUCCESSOR or seed % 16 != 2:
        return plan
    rng = random.Random(f"successor {seed}")
    returns = rng.choice("ac")
    all_lost_at = 10 + 3 * plan.ttl + rng.uniform(0, 5)
    back_at = all_lost_at + rng.uniform(1, 2 * plan.ttl)
    ordered_at = back_at + 2 * plan.ttl + 15
    lost_at = {"a": 10.0, "b": all_lost_at, "c": rng.uniform(5, 10) if returns == "c" else all_lost_at}
    up_at = dict.fromkeys(NAMES, ordered_at + 20) | {returns: back_at}
    losses = (Act(at, "lose host", name, up_at[name] - at) for name, at in lost_at.items())
    acts = tuple(sorted((*losses, Act(ordered_at, "failover", returns)), key=lambda act: act.at))
    return replace(plan, acts=acts, first="a", members=NAMES, voters=())


def with_scheduled_restart(seed: int, plan: Plan) -> Plan:
    """Every fourth history has a restart of all members, which becomes due at about the time of another act."""
    if seed < FIRST_WITH_RESTARTS or seed % 4 != 3:
        return plan
    rng = random.Random(f"restart {seed}")
    at = max(0.0, rng.choice(plan.acts).at - rng.uniform(2, 15))
    acts = (*plan.acts, Act(at, modes.SCHEDULED_RESTART, LEADER, lasts=25.0, number=5.0))
    return replace(plan, acts=tuple(sorted(acts, key=lambda act: act.at)))


def with_drains(seed: int, plan: Plan) -> Plan:
    """Every fourth history has a drain, or two at once, shortly before another act."""
    if seed < FIRST_WITH_DRAINS or seed % 8 not in (5, 6):
        return plan
    rng = random.Random(f"drain {seed}")
    at = max(0.0, rng.choice(plan.acts).at - rng.uniform(0, 12))
    members = rng.sample((LEADER, SYNCHRONOUS, OTHER), rng.choice((1, 1, 2)))
    acts = (*plan.acts, *(Act(at, modes.DRAIN, member, rng.choice((8.0, 20.0, 45.0))) for member in members))
    return replace(plan, acts=tuple(sorted(acts, key=lambda act: act.at)))


def busy(seed: int, plan: Plan) -> Plan:
    """One cluster in three has just run a batch job. In half of these only one thing befalls the leader afterwards."""
    rng = random.Random(f"busy {seed}")
    if seed < FIRST_WITH_SITES or rng.random() > 1 / 3:
        return plan
    acts = plan.acts
    if rng.random() < 0.5:
        acts = (rng.choice(AFTER_BATCH),)
    elif seed >= FIRST_WITH_RETRIES and rng.random() < 0.5:
        acts = (*acts, Act(rng.uniform(5, 40), modes.RETRIED_QUERY, LEADER, 30, number=rng.uniform(1, 8)))
    at = rng.choice(acts).at
    dirty = Act(max(0.0, at - rng.uniform(1, 12)), modes.BATCH, LEADER, 70, number=rng.uniform(0.5, 20))
    backlog = Act(max(0.0, at - rng.uniform(0.1, 2)), modes.BACKLOG, LEADER, 15, number=rng.uniform(0.5, 15))
    batch = rng.choice(((dirty,), (backlog,), (dirty, backlog)))
    in_order = tuple(sorted((*batch, *acts), key=lambda act: act.at))
    return replace(plan, acts=in_order, failover_on_crash=rng.random() < 0.7)


def in_sites(seed: int, plan: Plan) -> Plan:
    """Every other cluster has sites, which a member may lack. One in three of these loses all hosts of a site at once."""
    rng = random.Random(f"sites {seed}")
    if seed < FIRST_WITH_SITES or rng.random() < 0.5:
        return plan
    sites = tuple((name, rng.choice(SITES)) for name in plan.members if rng.random() < 0.9)
    acts = list(plan.acts)
    if rng.random() < 1 / 3:
        lost_site = rng.choice(SITES)
        outage = Act(rng.uniform(5, generators.SPAN), "lose host", "", rng.choice(generators.LASTING))
        acts += [replace(outage, member=name) for name, site in sites if site == lost_site]
    return replace(plan, sites=sites, acts=tuple(sorted(acts, key=lambda act: act.at)))


def draw(seed: int, more: tuple[str, ...] = ()) -> Plan:
    """One in three has the settings of `setup`, as far as its story lets it. Even seeds tell the stories in turn."""
    rng = random.Random(f"swarm {seed}")
    story = Story(()) if seed % 2 or more else STORIES[seed // 2 % len(STORIES)]
    found = story.settings or (AS_SET_UP if rng.random() < 1 / 3 else _any(rng))
    mode, beside = story.mode or found.mode, {*found.beside, *story.beside}
    # Without synchronous replication nothing keeps a machine that resumes from acknowledging commits.
    kinds = (
        modes.FAULTS
        + modes.ORDERS
        + 3 * modes.OF_DELAYS
        + 3 * tuple(each for each in modes.OF_SWARM if each != FREEZE or mode != Mode.ASYNCHRONOUS)
    )
    if story.acts:
        begin = rng.uniform(10, 20)
        acts = [replace(act, at=begin + act.at) for act in story.acts]
    else:
        acts = generators.any_acts(rng, (*rng.sample(kinds, rng.randint(2, 6)), *more), "")
        acts += generators.overlapping_requests(rng) if rng.random() < 1 / 3 else []
    beside -= {Mode.STRICT} if mode is Mode.ASYNCHRONOUS else set()
    found = replace(found, mode=mode, beside=tuple(sorted(beside)), acts=tuple(sorted(acts, key=lambda act: act.at)))
    return found if story.acts else _on_hosts(rng, found)


def _on_hosts(rng: random.Random, plan: Plan) -> Plan:
    """One cluster in four has five members, and one in four has two and a witness. The DCS then runs on those hosts."""
    members = rng.choice((NAMES, NAMES, FIVE, NAMES[:2]))
    if members == NAMES:
        return plan
    acts = []
    for act in plan.acts:
        member, other = rng.sample(members, 2)
        acts.append(replace(act, member=member if act.member in NAMES else act.member, other=other))
    if members == FIVE:
        return replace(plan, acts=tuple(acts), members=members, voters=members)
    acts.append(Act(rng.uniform(5, generators.SPAN), modes.LOSE_WITNESS, OTHER, rng.choice(generators.LASTING)))
    acts.sort(key=lambda act: act.at)
    # In strict mode a primary whose only standby may not be synchronous commits nothing, and the history would show nothing.
    tags = tuple(tag for tag in plan.tags if tag[1] != "nosync" or Mode.STRICT not in plan.beside)
    return replace(plan, acts=tuple(acts), members=members, voters=(*members, WITNESS), tags=tags)


def draw_with_probes(seed: int, more: tuple[str, ...] = ()) -> Plan:
    """Suspicions, true and false, at any moment among a few other kinds of fault."""
    rng = random.Random(f"probes {seed}")
    found = _any(rng)
    mode = Mode.QUORUM if seed % 8 == 7 else Mode.SYNCHRONOUS
    others = rng.sample(modes.FAULTS + modes.ORDERS + 3 * modes.OF_SWARM, rng.randint(1, 4))
    acts = generators.any_acts(rng, (*others, *modes.OF_PROBES, modes.SUSPECT, "cut link", *more), "")
    acts = [replace(act, member=SYNCHRONOUS) if act.member == act.other or rng.random() < 0.3 else act for act in acts]
    beside = (*found.beside, Mode.FAST) if seed % 4 != 3 else found.beside
    acts.sort(key=lambda act: act.at)
    return _on_hosts(rng, replace(found, mode=mode, beside=beside, probes=True, acts=tuple(acts)))


def _any(rng: random.Random) -> Plan:
    return Plan(
        ttl=rng.choice((5.0, SETUP_TTL, 15.0, 30.0)),
        nofailover=rng.choice(NAMES) if rng.random() < 0.2 else "",
        acts=(),
        mode=rng.choice(REPLICATION),
        count=rng.choice((1, 1, 1, 2)),
        primary_start_timeout=rng.choice((0.0, 10.0, 300.0, 300.0)),
        rewinds=rng.random() > 0.25,
        beside=tuple(mode for mode, chance in CHANCES.items() if rng.random() < chance),
        tags=tuple((rng.choice(NAMES), *tag) for tag in TAGS if rng.random() < 0.2),
    )
