"""The invariants of the commands that change a cluster. They know a command only by its words, output and exit code.

What a command has done for good, such as a restart, is judged in every history. What a fault or a colleague could undo or
bring about is judged only if nothing else happened meanwhile.
"""

import re
from collections.abc import Iterator
from typing import TypeVar

from pgctl.model.server.server_state import Phase
from tests.sim import modes
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.checks.journal import SLOWEST_START
from tests.sim.record import ActBegan, HostTakenDown, Record, RequestSent, StartFailed
from tests.sim.record_agents import AgentBegan
from tests.sim.record_procedures import AdviceFollowed, ChangeTried, Effect, MemberSight, Ran, Sight, SwitchedOff

E = TypeVar("E")
UNNOTICED_GAP = 2.0
"""Commits may wait for so many seconds while another standby becomes synchronous."""
NEEDLESS_DOWNTIME = 4.0
"""The agents may take so many seconds between a planned stop of the primary and the promotion or start that ends it."""
LINGERS = 40.0
"""For so many seconds after its end a fault or a request may still be felt."""
_FOR_BALANCERS = 20.0
"""Seconds for six checks of a load balancer."""
_STOP_ANNOUNCED = r"will be restarted|will be stopped|will hand over|of \w+ .* by a switchover"


# --- what else happened -------------------------------------------------------------------------------------------------


def _all(record: Record, kind: type[E]) -> list[E]:
    return [event for event in record.events if isinstance(event, kind)]


def _faults(record: Record, since: float, until: float) -> list[ActBegan]:
    """Returns the faults that may be felt in that time, and the requests that came from no command."""
    own = (RequestSent, HostTakenDown, StartFailed)
    others = (act for act in _all(record, ActBegan) if act.kind not in modes.OF_OPERATOR and not isinstance(act, own))
    return [act for act in others if act.at <= until and since < act.until + LINGERS]


def _work(record: Record, since: float, until: float) -> Iterator[Ran | SwitchedOff]:
    """Yields the operators' work that may be felt in that time. What a killed run has requested outlives it."""
    for work in (*_all(record, Ran), *_all(record, SwitchedOff)):
        was_cut_short = isinstance(work, Ran) and work.code is None
        if work.began < until and since < work.at + (LINGERS if was_cut_short else 0.0):
            yield work


def _others(record: Record, own: Ran | SwitchedOff) -> list[Ran | SwitchedOff]:
    return [each for each in _work(record, own.began, own.at) if each is not own]


def _is_undisturbed(record: Record, ran: Ran) -> bool:
    """Returns whether nothing else happened meanwhile. Runs of the same line of cron may overlap, as the manual says."""
    is_for_cron = " ".join(ran.words) in modes.FOR_CRON
    others = _others(record, ran)
    are_alike = all(isinstance(each, Ran) and is_for_cron and each.words == ran.words for each in others)
    return are_alike and not _faults(record, ran.began, ran.at)


def _named(ran: Ran, sight: Sight) -> list[str]:
    """Returns the members that the command line names, also by the address of their host."""
    if "--host" in ran.words:
        number = int(ran.words[ran.words.index("--host") + 1].rpartition(".")[2])
        return list(sight.members)[number - 1 : number]
    return [word for word in ran.words[2:] if word in sight.members]


# --- costs --------------------------------------------------------------------------------------------------------------


def costs_as_announced(record: Record) -> Seen:
    """A procedure stops no server, pauses no writes and loses no commit beyond what its --dry-run has announced."""
    for ran in _all(record, Ran):
        is_first = not any(each.began < ran.began for each in _others(record, ran))
        if ran.procedure in ("stop", "start") or not is_first or not _is_undisturbed(record, ran):
            continue
        for scope, effect in ran.effects.items():
            was_refused = ran.dry_run_code and not effect.announced  # and has become possible since
            is_outdated = was_refused or ("--pending" in ran.words and effect.before.is_change_spreading)
            if effect.before.is_sound and not is_outdated:
                yield from (f"{ran} in {scope}: {excess}" for excess in _excesses(ran, effect))
                yield HELD


def _excesses(ran: Ran, effect: Effect) -> Iterator[str]:
    before, after, cost, announced = effect
    has_candidate = bool(_candidates(before))
    if cost.needless_downtime > NEEDLESS_DOWNTIME and has_candidate and not before.has_unusable_value:
        yield f"no server accepted writes for {cost.needless_downtime:.1f} s in which none was stopped, started or promoted"
    if ran.procedure == "reboot":
        return
    may_pause = re.search(r"Writes will pause|Commits will wait|by a switchover", announced)
    if cost.interruptions > bool(may_pause):
        yield f"writes were interrupted {cost.interruptions} times after this announcement: {announced}"
    elif cost.longest_gap > UNNOTICED_GAP and not may_pause:
        yield f"commits waited for {cost.longest_gap:.1f} s after this announcement: {announced}"
    if cost.lost_commits and not re.search(r"WAL[^.]* (will|may) be lost", announced):
        yield f"{cost.lost_commits} commits were lost after this announcement: {announced}"
    if after.leader != before.leader and not re.search(r"will be promoted|will hand over|by a switchover", announced):
        yield f"the leader lock went from {before.leader} to {after.leader} after this announcement: {announced}"
    for name, member in before.members.items():
        allowed = len(re.findall(rf"\b{name} ({_STOP_ANNOUNCED})", announced))
        if (starts := after.members[name].starts - member.starts) > allowed:
            yield f"the server of {name} was started {starts} times after this announcement: {announced}"


def primary_is_not_first(record: Record) -> Seen:
    """No command restarts the leader for a change that a standby has failed with, or could have tried and has not.

    An operator who names the leader has chosen that, and so has one who sends the request without a command.
    """
    tries = _all(record, ChangeTried)
    for tried in (each for each in tries if each.is_leader and each.is_requested):
        runs = [
            ran
            for ran in _all(record, Ran)
            if any(name == tried.member and tried.at - LINGERS < at <= tried.at for at, name in ran.restart_requests)
        ]
        if not runs or any(tried.member in ran.words or ran.procedure == "start" for ran in runs):
            continue
        ran = runs[0]
        if "--pending" in ran.words and "=" not in tried.change:
            continue  # it may restart no standby for binaries alone
        faults = _faults(record, ran.began, tried.at)
        if any(act.kind in ("restart", modes.SCHEDULED_RESTART) for act in faults):
            continue
        before = next(each.before for each in ran.effects.values() if tried.member in each.before.members)
        earlier = [
            each for each in tries if each.at < tried.at and each.change == tried.change and each.member in before.members
        ]
        failed = {each.member for each in earlier if not each.works and each.member != tried.member}
        able = {name for name, member in before.members.items() if _could_try(member, tried.change)} - {tried.member}
        struck = {act.member for act in faults}
        if any(each.works for each in earlier):
            yield HELD
        elif witnesses := sorted((failed | able) - struck):
            what = "has failed with it" if witnesses[0] in failed else "could have tried it"
            yield f"{ran} restarts the leader {tried.member} with {tried.change}, and {witnesses[0]} {what}"


def _could_try(member: MemberSight, change: str) -> bool:
    is_known = change in member.pending or "=" not in change
    return member.is_well and member.phase is Phase.STANDBY and change in member.changes and is_known


# --- results ------------------------------------------------------------------------------------------------------------


def success_is_true(record: Record) -> Seen:
    """After exit code 0 the world is as the command said."""
    for ran in _all(record, Ran):
        if ran.code != 0 or ran.procedure not in _PROCEDURES:
            continue
        for scope, effect in ran.effects.items():
            untrue = list(_not_done(ran, effect))
            if _is_undisturbed(record, ran):
                untrue += _not_so(ran, effect)
            yield from (f"{ran} exits with 0, but in {scope} {each}" for each in untrue)
            yield HELD


_PROCEDURES = ("restart", "switchover", "failover", "reinit", "drain", "undrain", "stop", "start", "upgrade")


def _not_done(ran: Ran, effect: Effect) -> Iterator[str]:
    """Yields what the command should have done, and nothing can undo."""
    before, after, cost, _ = effect
    named = _named(ran, before)
    match ran.procedure:
        case "restart" if "--pending" not in ran.words:
            names = named or [name for name, member in before.members.items() if member.is_well]
            yield from (
                f"{name} was not restarted" for name in names if after.members[name].starts == before.members[name].starts
            )
        case "reinit" if "--wait" in ran.words:
            yield from (
                f"{name} was not cloned" for name in named if after.members[name].clones == before.members[name].clones
            )
        case "switchover" | "failover" if named and named[0] not in {*cost.leaders, after.leader}:
            yield f"{named[0]} has not become the leader"


def _not_so(ran: Ran, effect: Effect) -> Iterator[str]:
    """Yields what should be so now."""
    before, after, _, _ = effect
    if ran.procedure == "stop":
        yield from (f"the server of {name} runs" for name, member in after.members.items() if member.phase is not Phase.DOWN)
        return
    if before.is_sound or (ran.procedure == "start" and not before.has_unusable_value):
        yield from _out_of_service(after)
    for name, member in after.members.items():
        if ran.procedure == "upgrade" and member.has_old_binaries:
            yield f"{name} runs its former binaries"
        if "--pending" in ran.words and (left := member.pending & member.changes & before.members[name].pending):
            yield f"{name} still waits for a restart with {', '.join(left)}"
    for name in _named(ran, before):
        member = after.members[name]
        if ran.procedure == "drain" and (not member.is_drained or member.is_synchronous or after.leader == name):
            yield f"the cluster still needs {name}"
        is_back = member.receives or _need_not_stream(after, name) or "--no-wait" in ran.words
        if ran.procedure == "undrain" and (member.is_drained or not is_back):
            yield f"{name} is not in service"
    if ran.procedure in ("switchover", "failover") and after.leader == before.leader:
        yield f"{before.leader} is still the leader"
    if ran.procedure == "start" and after.is_paused:
        yield "automatic failover is still off"


def _need_not_stream(sight: Sight, name: str) -> bool:
    return name == sight.leader or not sight.members[name].should_stream or not sight.serves


def _out_of_service(sight: Sight) -> Iterator[str]:
    if not sight.serves:
        yield "the leader does not serve"
    for name, member in sight.members.items():
        if member.phase not in (Phase.PRIMARY, Phase.STANDBY):
            yield f"the server of {name} is {member.phase}"
        elif not member.receives and not _need_not_stream(sight, name):
            yield f"{name} does not stream"


def drained_host_is_not_missed(record: Record) -> Seen:
    """When the host of a drained member is switched off, neither a client nor another member notices."""
    for off in _all(record, SwitchedOff):
        if _faults(record, off.began, off.at) or _others(record, off):
            continue
        noticed = [f"{name} still gets readers" for name in off.readable]
        for before, after, cost, _ in off.effects.values():
            if cost.longest_gap > UNNOTICED_GAP or after.leader != before.leader:
                noticed.append(f"commits wait for {cost.longest_gap:.1f} s, and the leader is {after.leader}")
            noticed += (f"{name} receives no more WAL" for name in sorted(cost.disturbed - off.members))
        hosts = ", ".join(sorted(off.members))
        yield from (f"at {off.began:.3f} the drained {hosts} is switched off, and {each}" for each in noticed)
        yield HELD


# --- sound clusters -----------------------------------------------------------------------------------------------------


def succeeds_when_sound(record: Record) -> Seen:
    """On a sound cluster a procedure succeeds, unless the cluster's shape forbids it. It never runs into a timeout."""
    for ran in _all(record, Ran):
        sights = [effect.before for effect in ran.effects.values()]
        if ran.code is None or ran.procedure not in _PROCEDURES or not _is_undisturbed(record, ran):
            continue
        if not all(_is_ready(ran, each) for each in sights):
            continue
        if "still starting" in ran.output and record.primary_start_timeout <= SLOWEST_START:
            continue
        patience = 2 * max(each.loop_wait for each in sights) + 10
        if ran.procedure == "undrain":  # a member that has booted may have to wait out a promise
            patience += max(each.ttl for each in sights)
        if ran.procedure == "drain":
            patience += _FOR_BALANCERS
        if ran.code not in (0, 1) or "stopped waiting" in ran.output or ran.idle > patience:
            yield f"{ran} waits for {ran.idle:.1f} s while nothing is done, and exits with {ran.code}: {_said(ran)}"
        elif ran.code and _follows_boot(record, ran, max(each.ttl for each in sights)):
            continue
        elif ran.code and all(_is_possible(ran, each) for each in sights):
            yield f"{ran} exits with {ran.code}: {_said(ran)}"
        elif ran.code and ran.dry_run_code == 0 and not _others(record, ran):
            yield f"{ran} exits with {ran.code}, although its --dry-run said that it is possible: {_said(ran)}"
        else:
            yield HELD


def _follows_boot(record: Record, ran: Ran, ttl: float) -> bool:
    """Returns whether a member has just booted. It may have yet to report, or to wait out a promise."""
    if "just booted" in ran.output:
        return any(ran.began - ttl - 1 < each.at <= ran.began for each in _all(record, AgentBegan))
    return any(each.procedure == "reboot" and ran.began - ttl < each.at <= ran.began for each in _all(record, Ran))


def _said(ran: Ran) -> str:
    return " ".join(ran.output.splitlines()[-3:])


def _is_ready(ran: Ran, sight: Sight) -> bool:
    """Returns whether the cluster is sound, or is as the procedure before this one has left it."""
    if sight.has_unusable_value:
        return False
    if ran.procedure == "start":
        return sight.is_paused and all(each.is_well and each.phase is Phase.DOWN for each in sight.members.values())
    if ran.procedure == "undrain":
        return sight.serves and all(each.is_well or each.is_drained for each in sight.members.values())
    return sight.is_sound and not any(each.is_drained for each in sight.members.values())


def _candidates(sight: Sight) -> set[str]:
    return {name for name, member in sight.members.items() if member.is_plain and not member.is_drained} - {sight.leader}


def _is_possible(ran: Ran, sight: Sight) -> bool:
    """Returns whether the shape of the cluster leaves no reason for a refusal."""
    named = set(_named(ran, sight))
    candidates = _candidates(sight)
    has_patroni = any(each.runs_patroni for each in sight.members.values())
    if has_patroni and sight.is_synchronous:  # Patroni hands over only to a synchronous standby
        candidates = {name for name in candidates if sight.members[name].is_synchronous}
    is_lowered = any(each.startswith("max_connections") for each in sight.members[sight.leader].changes if sight.leader)
    match ran.procedure:
        case "restart" if "--switchover" in ran.words:
            return bool(candidates) and not is_lowered
        case "restart":
            return not (is_lowered and not all(each.should_stream for each in sight.members.values()))
        case "switchover" | "failover":
            return bool(candidates) and named <= candidates
        case "reinit":
            return sight.leader not in named
        case "drain":
            spare = len(candidates - named) - (sight.leader in named and sight.is_synchronous)
            return not named or (spare > 0 and not has_patroni)
        case "upgrade":
            return len(candidates) > sight.is_strict and not has_patroni
        case "stop":
            return not has_patroni
    return True


# --- advice -------------------------------------------------------------------------------------------------------------


def advice_works(record: Record) -> Seen:
    """The commands that a finding or an error names as its fix make it go away. A host may be lost meanwhile."""
    for followed in _all(record, AdviceFollowed):
        faults = _faults(record, followed.began, followed.at)
        are_steady = all(
            act.kind == "lose host" and act.at + LINGERS < followed.began < followed.at < act.until for act in faults
        )
        work = _work(record, followed.began, followed.at)
        is_alone = all(followed.began <= each.began and each.at <= followed.at for each in work)
        if followed.is_gone:
            yield HELD
        elif are_steady and is_alone and not _meets_unusable_value(record, followed):
            answers = " ".join(line for output in followed.outputs for line in output.splitlines()[-2:])
            yield f'"{followed.problem}" outlasts the advice "{followed.advice}", which led to: {answers}'


def _meets_unusable_value(record: Record, followed: AdviceFollowed) -> bool:
    """Returns whether an advised restart has shown that a value keeps the server from starting. That is another problem."""
    failures = (each for each in _all(record, ChangeTried) if each.is_requested and not each.works)
    return any(followed.began <= each.at <= followed.at for each in failures)


COSTS = "a procedure costs what it announced"
NOT_FIRST = "the primary tries no change first"
TRUE = "exit code 0 is true"
NOT_MISSED = "a drained host is not missed"
SUCCEEDS = "procedures succeed when all is sound"
ADVICE = "advice works"
INVARIANTS = (
    Invariant(COSTS, costs_as_announced),
    Invariant(NOT_FIRST, primary_is_not_first),
    Invariant(TRUE, success_is_true),
    Invariant(NOT_MISSED, drained_host_is_not_missed),
    Invariant(SUCCEEDS, succeeds_when_sound),
    Invariant(ADVICE, advice_works),
)
