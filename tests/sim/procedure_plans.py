"""Draws the work of an operator, and the shapes of the clusters that it is done on. Pure."""

import random
from dataclasses import replace

from tests.sim import generators, modes, patroni_model
from tests.sim.generators import FIVE, LEADER, NAMES, OTHER, SYNCHRONOUS, Act, Plan
from tests.sim.modes import Mode

DELAYED, NOSTREAM, CASCADING, NOFAILOVER = SHAPES = ("delayed", "nostream", "cascading", "nofailover")
NEIGHBOURS = (("k", "l", "m"), ("p", "q", "r"))
OBSTACLES = ("kill agent", "freeze agent", "stick loop", "lose host", "crash server", "fail jobs", "cut store", "restart")
"""With these a member refuses a request, or does not answer."""
_ROLES = (LEADER, SYNCHRONOUS, OTHER)


def draw(seed: int, settings: Plan) -> Plan:
    """Returns a plan in which the operator does a few things in turn. Only one in three has a fault or two as well."""
    rng = random.Random(f"procedures {seed}")
    plan = _shaped(rng, replace(settings, nofailover="", tags=(), probes=False, after=0.0), rng.choice(_SIZES))
    chance = rng.random()
    if chance < 0.1:
        plan = replace(plan, mode=Mode.STANDBY, beside=(), rewinds=True)
    elif chance < 0.3:
        others = (_shaped(rng, _settings_of(plan), names[: rng.randint(1, 3)]) for names in NEIGHBOURS[: rng.randint(1, 2)])
        plan = replace(plan, neighbours=tuple(others))
    acts = [act for number in range(rng.randint(1, 3)) for act in work(rng, plan, 2.0 + number)]
    chance = rng.random()
    if chance < 0.25:
        acts += (_obstacle(rng) for _ in range(rng.randint(1, 2)))
    elif chance < 0.35:
        acts += _advice_during_outage(rng)
    return replace(plan, acts=tuple(sorted(acts, key=lambda act: act.at)))


_SIZES = (NAMES, NAMES, NAMES, NAMES, FIVE[:4], FIVE[:4], NAMES[:2], NAMES[:1])


def beside_faults(seed: int, plan: Plan) -> Plan:
    """Adds a piece of work or two to a plan of the swarm, each close to one of its acts."""
    rng = random.Random(f"work {seed}")
    acts = list(plan.acts)
    for number in range(rng.randint(1, 2)):
        other = rng.choice(plan.acts)
        at = max(1.0, other.at + rng.choice((0.0, other.lasts)) + rng.uniform(-8, 3))
        *reason, act = work(rng, plan, at)
        acts += (*reason, replace(act, other=modes.BY_COLLEAGUE) if number and not act.other else act)
    return with_patroni(rng, replace(plan, acts=tuple(sorted(acts, key=lambda act: act.at))))


def _settings_of(plan: Plan) -> Plan:
    return Plan(plan.ttl, "", (), plan.mode, plan.count, plan.primary_start_timeout, beside=plan.beside)


def _shaped(rng: random.Random, plan: Plan, members: tuple[str, ...]) -> Plan:
    """Gives the cluster these members. The first is the leader at first, and half of the others are special."""
    first, *standbys = members
    shapes = {name: rng.choice(SHAPES) for name in standbys if rng.random() < (0.25 if name == members[1] else 0.6)}
    tags: list[tuple[str, str, object]] = []
    for name, shape in shapes.items():
        if shape == CASCADING:
            tags.append((name, "replicatefrom", members[1] if name != members[1] and members[1] not in shapes else first))
        elif shape == DELAYED:
            tags += ((name, tag, True) for tag in ("nofailover", "nosync", "noloadbalance"))
        else:
            tags += ((name, tag, True) for tag in (shape, *(("nofailover", "nosync") if shape == NOSTREAM else ())))
    if len(shapes) == len(standbys) or plan.mode is Mode.ASYNCHRONOUS:  # strict mode needs a synchronous standby
        plan = replace(plan, beside=tuple(mode for mode in plan.beside if mode is not Mode.STRICT))
    delayed = tuple(name for name, shape in shapes.items() if shape == DELAYED)
    return with_patroni(rng, replace(plan, members=members, first=first, tags=tuple(tags), delayed=delayed))


def with_patroni(rng: random.Random, plan: Plan) -> Plan:
    """One cluster in three has members that behave as Patroni does: all of them, or some."""
    if rng.random() > 1 / 3:
        return plan
    needs_latest = plan.mode is Mode.QUORUM or any(tag == NOSTREAM for _, tag, _ in plan.tags)
    version = rng.choice(patroni_model.VERSIONS[: 1 if needs_latest else None])
    count = rng.choice((len(plan.members), rng.randint(1, len(plan.members))))
    return replace(plan, patroni=tuple((name, version) for name in sorted(rng.sample(plan.members, count))))


def work(rng: random.Random, plan: Plan, at: float) -> list[Act]:
    """Returns one piece of work: a command, with the change that calls for it, or with a reboot just before it."""
    for_fleet = (modes.PENDING_IN_FLEET, "pgctl drain --host HOST") * (6 if plan.neighbours else 0)
    kind = rng.choice((*modes.COMMANDS, *modes.FOR_CRON, modes.MINOR_UPGRADE, modes.REBOOT_HOST, *for_fleet))
    act = Act(at, kind, rng.choice(_ROLES), rng.choice((2.0, 8.0, 20.0)), pause=rng.choice((0.0, 0.0, 3.0)))
    before = _reason(rng, plan, kind)
    if before in modes.OF_PARAMETERS:
        act = replace(act, pause=rng.choice((rng.uniform(0, 3), plan.ttl / 2 + 1, plan.ttl / 2 + 1)))
    how = rng.choice(("", "", "", modes.KILLED, modes.INTERRUPTED, modes.TWICE))
    if kind in modes.FOR_CRON and rng.random() < 0.5:
        how = modes.TWICE
    if "--for" in kind.split() and rng.random() < 0.5:
        how = modes.BACK_TO_PATRONI
    if how and kind in modes.COMMANDS:
        act = replace(act, other=how, number=round(rng.random() * rng.choice((0.3, 2.0, 6.0)), 2))
    where = modes.ON_ONE_HOST if before == modes.INSTALL_BINARIES and rng.random() < 0.2 else ""
    return [Act(at - 0.5, before, rng.choice(_ROLES[1:]), 1.0, where), act] if before else [act]


def _reason(rng: random.Random, plan: Plan, kind: str) -> str | None:
    """Returns the kind of act that comes before that one, if any."""
    if "--pending" in kind or (kind == "pgctl restart" and rng.random() < 0.5):
        lowered = () if plan.mode is Mode.STANDBY else (modes.LOWER_LIMIT,)
        return rng.choice((modes.CHANGE_SIZE, modes.CHANGE_SIZE, modes.SET_UNUSABLE, modes.SET_UNUSABLE, *lowered))
    if kind == modes.MINOR_UPGRADE:
        return modes.INSTALL_BINARIES
    return modes.REBOOT_HOST if kind == modes.REBOOT_HOST or rng.random() < 0.2 else None


def _advice_during_outage(rng: random.Random) -> list[Act]:
    """One or two hosts are lost, and the operator does what `status` says before they are back."""
    at = rng.uniform(0, 20)
    roles = rng.sample(_ROLES, rng.randint(1, 2))
    lost = (Act(at + 3 * number, "lose host", role, 90.0) for number, role in enumerate(roles))
    return [*lost, Act(at + 45, modes.FOLLOW_ADVICE, LEADER)]


def _obstacle(rng: random.Random) -> Act:
    lasts = rng.choice(generators.LASTING) * rng.uniform(0.5, 1.0)
    return Act(rng.uniform(0, 20), rng.choice(OBSTACLES), rng.choice(_ROLES), lasts)
