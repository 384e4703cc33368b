"""Draws the work of an operator, and the shapes of the clusters that it is done on. Pure."""

import random
from collections.abc import Sequence
from dataclasses import replace

from tests.sim import callers, drawn_options, generators, lasting_faults, modes, patroni_model
from tests.sim.callers import Caller
from tests.sim.generators import FIVE, LEADER, NAMES, OTHER, SYNCHRONOUS, Act, Plan
from tests.sim.modes import Mode

DELAYED, NOSTREAM, CASCADING, NOFAILOVER = SHAPES = ("delayed", "nostream", "cascading", "nofailover")
NEIGHBOURS = (("k", "l", "m"), ("p", "q", "r"))
OBSTACLES = ("kill agent", "freeze agent", "stick loop", "lose host", "crash server", "fail jobs", "cut store", "restart")
"""With these a member refuses a request, or does not answer."""
AT_QUESTION = (
    ("lose host", LEADER), ("lose host", LEADER), ("lose host", SYNCHRONOUS), ("switchover", SYNCHRONOUS),
    ("switchover", OTHER), ("crash server", LEADER), ("kill agent", LEADER), ("reinitialize", OTHER), ("pause", LEADER),
)  # fmt: skip
"""These change the cluster while a question waits, or right after its answer."""
_ROLES = (LEADER, SYNCHRONOUS, OTHER)


def draw(seed: int, settings: Plan) -> Plan:
    """Returns a plan in which the operator does a few things in turn.

    Every odd seed has a lasting fault. About half of all have a fault or two that pass.
    """
    rng = random.Random(f"procedures {seed}")
    plan = _shaped(rng, replace(settings, nofailover="", tags=(), probes=False, after=0.0), rng.choice(_SIZES))
    chance = rng.random()
    if chance < 0.15:
        plan = replace(plan, mode=Mode.STANDBY, beside=(), rewinds=True)
    elif chance < 0.33:
        others = (_shaped(rng, _settings_of(plan), names[: rng.randint(1, 3)]) for names in NEIGHBOURS[: rng.randint(1, 2)])
        plan = replace(plan, neighbours=tuple(others))
    acts = [act for number in range(rng.randint(1, 3)) for act in work(rng, plan, 2.0 + number)]
    acts += _at_question(rng, next(act for act in acts if act.kind in (*modes.COMMANDS, modes.REBOOT_HOST)))
    chance = rng.random()
    if chance < 0.25:
        acts += (_obstacle(rng) for _ in range(rng.randint(1, 2)))
    elif chance < 0.35:
        acts += _advice_during_outage(rng)
    if seed % 2:
        plan = lasting_faults.draw(rng, plan)
        if len(plan.members) > 2 and not plan.neighbours and not plan.patroni and rng.random() < 0.5:
            plan = replace(plan, voters=plan.members)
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
    if rng.random() > 1 / 3 or plan.cross_site:  # the agent underneath would obey a site that Patroni does not publish
        return plan
    needs_latest = plan.mode is Mode.QUORUM or any(tag == NOSTREAM for _, tag, _ in plan.tags)
    version = rng.choice(patroni_model.VERSIONS[: 1 if needs_latest else None])
    count = rng.choice((len(plan.members), rng.randint(1, len(plan.members))))
    return replace(plan, patroni=tuple((name, version) for name in sorted(rng.sample(plan.members, count))))


def work(rng: random.Random, plan: Plan, at: float) -> list[Act]:
    """Returns one piece of work: a command, with the change that calls for it, or with a reboot just before it."""
    kind = rng.choice(_kinds_of_work(plan))
    act = Act(at, kind, rng.choice(_ROLES), rng.choice((2.0, 8.0, 20.0)), pause=rng.choice((0.0, 0.0, 3.0)))
    before = _reason(rng, plan, kind)
    if before in modes.OF_PARAMETERS:
        act = replace(act, pause=rng.choice((rng.uniform(0, 3), plan.ttl / 2 + 1, plan.ttl / 2 + 1)))
    how = modes.TWICE if rng.random() < (0.5 if kind in modes.FOR_CRON else 0.12) else ""
    if "--for" in kind.split() and rng.random() < 0.5:
        how = modes.BACK_TO_PATRONI
    if how and kind in modes.COMMANDS:
        act = replace(act, other=how, number=_moment(rng))
    if kind in modes.COMMANDS:
        act = replace(act, caller=_caller(rng, kind.split()))
    if words := sequel((*kind.split(), *act.caller.options)):
        act = replace(act, sequel_caller=_caller(rng, words))
    where = modes.ON_ONE_HOST if before == modes.INSTALL_BINARIES and rng.random() < 0.2 else ""
    lasts = rng.choice((4.0, 60.0)) if before == modes.REMOTE_STOPS else 1.0
    return [Act(at - 0.5, before, rng.choice(_ROLES[1:]), lasts, where), act] if before else [act]


def _kinds_of_work(plan: Plan) -> tuple[str, ...]:
    for_any = (*(each for each in modes.COMMANDS if each != modes.PROMOTE_CLUSTER), *modes.FOR_CRON, modes.MINOR_UPGRADE)
    for_fleet = (modes.PENDING_IN_FLEET, "pgctl drain --host HOST") * (6 if plan.neighbours else 0)
    for_standby_cluster = (modes.PROMOTE_CLUSTER,) * (20 if plan.mode is Mode.STANDBY else 0)
    return (*for_any, modes.REBOOT_HOST, *for_fleet, *for_standby_cluster)


def sequel(words: Sequence[str]) -> tuple[str, ...]:
    """Returns the command by which the operator undoes that one after a while, if there is one."""
    match words:
        case [_, "stop", *_]:
            return "pgctl", "start"
        case [_, "pause", *_]:
            return "pgctl", "resume"
        case [_, "promote-cluster", *_]:
            return "pgctl", "demote-cluster", "--host", "remote"
        case [_, "drain", "--host", host, *_]:
            return "pgctl", "undrain", "--host", host
        case [_, "drain", member, *_] if "5s" not in words:  # so short a drain is forgotten
            return "pgctl", "undrain", member
        case [_, "recover", *_] if "--only" in words and "--member" in words:
            return "pgctl", "reinit", words[words.index("--member") + 1], "--wait"
        case [_, command, *_] if "--scheduled" in words:
            return "pgctl", "flush", command
    return ()


def _caller(rng: random.Random, words: Sequence[str]) -> Caller:
    """Two lines in three may get further options. Half are typed on a terminal, and half meet trouble."""
    key = rng.random()
    caller = Caller()
    if rng.random() < 2 / 3:
        caller = Caller(drawn_options.draw(key, words[1], words), drawn_options.draw(key, drawn_options.GLOBAL))
    if rng.random() < 0.5:
        caller = replace(caller, has_terminal=True, answers_after=rng.choice((0.0, 6.0, 12.0, 25.0)))
    if rng.random() < 0.5:
        return caller
    trouble = rng.choice((*callers.TROUBLES, callers.DEADLINE, *callers.OF_REQUESTS))
    if trouble == callers.DEADLINE:  # it counts from the start
        for_question = rng.choice((0, 1, 1)) * caller.answers_after
        return replace(caller, trouble=trouble, delay=round(for_question + _moment(rng) + 0.01, 2))
    step = rng.choice((0, 1, 1, 1, 2, 2, 3, 4))
    delay = _moment(rng) if step == 0 or rng.random() < (0.2 if trouble in callers.OF_REQUESTS else 0.6) else 0.0
    late_by = rng.choice((2.0, 12.0, 40.0)) if trouble == callers.REQUEST_LATE else 0.0
    return replace(caller, trouble=trouble, step=step, delay=delay, late_by=late_by)


def _moment(rng: random.Random) -> float:
    return round(rng.random() * rng.choice((0.3, 2.0, 6.0)), 2)


def _at_question(rng: random.Random, first: Act) -> list[Act]:
    """Returns a change of the cluster close to the answer, if the operator takes long for the first piece of work."""
    if not first.caller.answers_after or rng.random() < 0.2:
        return []
    kind, role = rng.choice(AT_QUESTION)
    before_answer = rng.choice((rng.uniform(0.5, first.caller.answers_after - 1), rng.uniform(0, 0.5), -rng.uniform(0, 0.5)))
    return [Act(first.at + first.pause + first.caller.answers_after - before_answer, kind, role, rng.choice((8.0, 45.0)))]


def _reason(rng: random.Random, plan: Plan, kind: str) -> str | None:
    """Returns the kind of act that comes before that one, if any."""
    if "--pending" in kind or (kind == "pgctl restart" and rng.random() < 0.5):
        lowered = () if plan.mode is Mode.STANDBY else (modes.LOWER_LIMIT,)
        return rng.choice((modes.CHANGE_SIZE, modes.CHANGE_SIZE, modes.SET_UNUSABLE, modes.SET_UNUSABLE, *lowered))
    if kind == modes.PROMOTE_CLUSTER:
        return rng.choice((modes.REMOTE_STOPS, modes.REMOTE_STOPS, modes.REMOTE_STOPS, None))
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
