"""The invariants of the commands that change a cluster. They know its words, announcement, output and exit code.

What a command has done for good, such as a restart, is judged in every history. What a fault or a colleague could undo or
bring about is judged only if nothing else happened meanwhile.
"""

import re
from collections.abc import Iterator
from itertools import pairwise

from pgctl.model.server.server_state import Phase
from tests.sim import drawn_options, modes
from tests.sim.checks import announcements, runs
from tests.sim.checks.costs import UNNOTICED_GAP
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.checks.runs import LINGERS
from tests.sim.record import Record
from tests.sim.record_procedures import (
    AdviceFollowed,
    ChangeTried,
    Effect,
    MemberSight,
    Ran,
    RequestAccepted,
    Sight,
    StoppedOnRequest,
    SwitchedOff,
)

_FOR_SILENT_MEMBER = 30.0
"""Seconds that the readings of one command may wait for a member with a lasting fault."""
_FOR_BALANCERS = 20.0
"""Seconds for six checks of a load balancer."""


# --- order --------------------------------------------------------------------------------------------------------------


def primary_is_not_first(record: Record) -> Seen:
    """No command restarts the leader for a change that a standby has failed with, or could have tried and has not.

    An operator who names the leader has chosen that, and so has one who sends the request without a command.
    """
    tries = runs.events(record, ChangeTried)
    for tried in (each for each in tries if each.is_leader and each.is_requested):
        senders = [
            ran
            for ran in runs.events(record, Ran)
            if any(name == tried.member and tried.at - LINGERS < at <= tried.at for at, name in ran.restart_requests)
        ]
        if not senders or any(_names_leader(ran, tried.member) or ran.procedure == "start" for ran in senders):
            continue
        ran = senders[0]
        is_out_of_turn = announcements.has_cost(ran.announcement, f"a restart of {tried.member} out of turn")
        if is_out_of_turn and ran.effect_on(tried.member).before.members[tried.member].runs_patroni:
            continue  # the operator has accepted that for a restart that Patroni schedules
        if "--pending" in ran.words and "=" not in tried.change:
            continue  # it may restart no standby for binaries alone
        faults = runs.faults(record, ran.began, tried.at)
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


def _names_leader(ran: Ran, leader: str) -> bool:
    """Returns whether the command line chooses the leader alone, by its name or by its role."""
    roles = {word for option, word in pairwise(ran.words) if option == "--role"}
    is_announced = announcements.stops(ran.announcement, ran, leader) > 0
    return is_announced and (ran.named == [leader] or bool(roles & {"leader", "primary", "standby-leader"}))


def _could_try(member: MemberSight, change: str) -> bool:
    is_known = change in member.pending or "=" not in change
    return member.is_well and member.phase is Phase.STANDBY and change in member.changes and is_known


# --- results ------------------------------------------------------------------------------------------------------------


def success_is_true(record: Record) -> Seen:
    """After exit code 0 the world is as the command said, and as it announced."""
    for ran in runs.events(record, Ran):
        if ran.code != 0 or ran.procedure not in drawn_options.TYPED:
            continue
        is_accepted = any(each.sender == ran.label for each in runs.events(record, RequestAccepted | StoppedOnRequest))
        if not ran.waits and ran.requests and not is_accepted and runs.is_undisturbed(record, ran):
            yield f"{ran} exits with 0, but none of its requests was accepted"
        for scope, effect in ran.effects.items():
            untrue = list(_not_done(ran, effect)) if ran.waits else []
            if ran.waits and runs.is_undisturbed(record, ran):
                untrue += _not_so(ran, effect)
            yield from (f"{ran} exits with 0, but in {scope} {each}" for each in untrue)
            yield HELD


_NOT_SERVING = "the leader does not serve"
_CHOOSING_OPTIONS = frozenset({"--role", "--any", "--pg-version", "--match", "--exclude", "--site"})
"""With these only the announcement says which members are meant."""


def _not_done(ran: Ran, effect: Effect) -> Iterator[str]:
    """Yields what the command should have done, and nothing can undo."""
    before, after, cost = effect
    named = runs.named(ran, before)
    if cost.lost_commits and (ran.announcement.keeps_commits or "No data will be lost" in ran.announcement.loss):
        yield f"{cost.lost_commits} commits were lost, and it has announced that none would be"
    match ran.procedure:
        case "restart" if "--pending" not in ran.words:
            names = named or [name for name, member in before.members.items() if member.is_well]
            if _CHOOSING_OPTIONS & {*ran.words}:
                names = [
                    name
                    for name in before.members
                    if announcements.has_step(ran.announcement, f"{name} will be restarted, ")
                ]
            yield from (
                f"{name} was not restarted" for name in names if after.members[name].starts == before.members[name].starts
            )
        case "reinit":
            yield from (
                f"{name} was not cloned" for name in named if after.members[name].clones == before.members[name].clones
            )
        case "switchover" | "failover" if named and named[0] not in {*cost.leaders, after.leader}:
            yield f"{named[0]} has not become the leader"


def _not_so(ran: Ran, effect: Effect) -> Iterator[str]:
    """Yields what should be so now."""
    before, after, _ = effect
    if ran.procedure == "stop":
        yield from (f"the server of {name} runs" for name, member in after.members.items() if member.phase is not Phase.DOWN)
        return
    if ran.procedure == "flush":
        return
    if ran.procedure in ("pause", "resume"):
        if after.is_paused != (ran.procedure == "pause"):
            yield "maintenance mode is as before"
        return
    is_start = ran.procedure == "start" and not before.has_unusable_value
    if is_start or (before.is_steady and not before.is_paused):
        expected = [] if is_start else list(_out_of_service(ran, before))
        if "--only" in ran.words and "until a standby streams again" in ran.announcement.writes.text:
            expected.append(_NOT_SERVING)  # strict mode's only standby stays at the recovery target
        if ran.procedure == "failover" and f"do not stream from it yet: {before.leader}" in ran.output:
            # It ends when commits work, and says that the former primary has not returned.
            expected += (f"the server of {before.leader} is {phase}" for phase in (Phase.DOWN, Phase.STARTING))
        yield from (each for each in _out_of_service(ran, after) if each not in expected)
    is_for_all = not _CHOOSING_OPTIONS & {*ran.words} and not runs.named(ran, before)
    for name, member in after.members.items():
        if ran.procedure == "upgrade" and member.has_old_binaries:
            yield f"{name} runs its former binaries"
        left = member.pending & member.changes & before.members[name].pending
        if "--pending" in ran.words and is_for_all and left:
            yield f"{name} still waits for a restart with {', '.join(left)}"
    for name in runs.named(ran, before):
        member = after.members[name]
        # Nothing says on which host a member is whose agent has long been dead. The command must then name it.
        is_left_out = "--host" in ran.words and member.has_lasting_fault and _is_warned_of(ran, name)
        is_drained = member.is_drained or is_left_out
        if ran.procedure == "drain" and (not is_drained or member.is_synchronous or after.leader == name):
            yield f"the cluster still needs {name}"
        if ran.procedure == "recover" and not (member.is_restored if "--only" in ran.words else after.leader == name):
            yield f"{name} does not serve the recovered data"
        is_back = member.receives or _need_not_stream(after, name) or is_left_out
        if ran.procedure == "undrain" and (member.is_drained or not is_back):
            yield f"{name} is not in service"
    if ran.procedure in ("switchover", "failover") and after.leader == before.leader and not _asks_for_leader(ran, after):
        yield f"{before.leader} is still the leader"
    if ran.procedure.endswith("-cluster") and after.is_standby_cluster != (ran.procedure == "demote-cluster"):
        yield "the cluster has its former role"
    if ran.procedure == "start" and after.is_paused:
        yield "automatic failover is still off"


def _asks_for_leader(ran: Ran, sight: Sight) -> bool:
    """Returns whether the command line names the member that leads, or its site."""
    if sight.leader is None:
        return False
    site = sight.members[sight.leader].site
    return runs.named(ran, sight)[:1] == [sight.leader] or ("--site", site) in pairwise(ran.words)


def _need_not_stream(sight: Sight, name: str) -> bool:
    member = sight.members[name]
    return name == sight.leader or not member.should_stream or member.is_restored or not sight.serves


def _out_of_service(ran: Ran, sight: Sight) -> Iterator[str]:
    if not sight.serves:
        yield _NOT_SERVING
    for name, member in sight.members.items():
        if runs.has_replayed_remote_wal(ran, name) or (member.has_lasting_fault and _is_warned_of(ran, name)):
            continue
        if member.phase not in (Phase.PRIMARY, Phase.STANDBY):
            yield f"the server of {name} is {member.phase}"
        elif not member.receives and not _need_not_stream(sight, name):
            yield f"{name} does not stream"


def _is_warned_of(ran: Ran, name: str) -> bool:
    return bool(re.search(rf"(?m)^warning: .*\b{name}\b", ran.output))


def drained_host_is_not_missed(record: Record) -> Seen:
    """When the host of a drained member is switched off, neither a client nor another member notices."""
    for off in runs.events(record, SwitchedOff):
        faults = [act for act in runs.faults(record, off.began, off.at) if act.member or act.at < off.began]
        if faults or runs.others(record, off):  # a quorum that the DCS loses with this host is no excuse
            continue
        noticed = [f"{name} still gets readers" for name in off.readable]
        for before, after, cost in off.effects.values():
            if (before.serves and cost.longest_gap > UNNOTICED_GAP) or after.leader != before.leader:
                noticed.append(f"commits wait for {cost.longest_gap:.1f} s, and the leader is {after.leader}")
            noticed += (f"{name} receives no more WAL" for name in sorted(cost.disturbed - off.members))
        hosts = ", ".join(sorted(off.members))
        yield from (f"at {off.began:.3f} the drained {hosts} is switched off, and {each}" for each in noticed)
        yield HELD


# --- sound clusters -----------------------------------------------------------------------------------------------------


def succeeds_when_sound(record: Record) -> Seen:
    """On a sound cluster a procedure succeeds, unless the cluster's shape forbids it.

    It runs into no timeout. That holds with a lasting fault too, for which it may be refused.
    """
    for ran in runs.events(record, Ran):
        sights = [effect.before for effect in ran.effects.values()]
        if runs.is_troubled(ran) or ran.procedure not in drawn_options.TYPED or not runs.is_undisturbed(record, ran):
            continue
        if not all(_is_ready(ran, each) for each in sights):
            continue
        if runs.has_met_bad_start(record, ran) or runs.has_awaited_refused_stream(record, ran):
            continue
        patience = 2 * max(each.loop_wait for each in sights) + 10
        if ran.procedure == "undrain":  # a member that has booted may have to wait out a promise
            patience += max(each.ttl for each in sights)
        if ran.procedure == "drain":
            patience += _FOR_BALANCERS
        if any(map(_has_lasting_fault, sights)):
            patience += _FOR_SILENT_MEMBER
        if ran.code == 2 and (ran.dry_run is None or ran.dry_run.code == 2) and not ran.requests:
            continue  # the drawn options exclude each other
        if ran.code not in (0, 1) or "stopped waiting" in ran.output or ran.idle > patience:
            yield f"{ran} waits for {ran.idle:.1f} s with nothing done, and exits with {ran.code}: {runs.last_words(ran)}"
        elif ran.code and runs.follows_boot(record, ran):
            continue
        elif ran.code and _repeats_recovery_unasked(record, ran) and not ran.requests:
            yield HELD
        elif ran.code and all(_is_possible(ran, each) for each in sights):
            yield f"{ran} exits with {ran.code}: {runs.last_words(ran)}"
        else:
            yield HELD


def _repeats_recovery_unasked(record: Record, ran: Ran) -> bool:
    """Returns whether an earlier run of the same words has requested this recovery, and nobody is asked for the second."""
    is_unasked = ran.procedure == "recover" and "--only" not in ran.words and bool({"--force", "--yes"} & {*ran.words})
    earlier = (each for each in runs.events(record, Ran) if each.words == ran.words and each.began < ran.began)
    return is_unasked and "was already recovered" in ran.output and any(each.requests for each in earlier)


def _has_lasting_fault(sight: Sight) -> bool:
    return any(each.has_lasting_fault for each in sight.members.values())


def _is_ready(ran: Ran, sight: Sight) -> bool:
    """Returns whether the cluster is sound but for a lasting fault, or is as the procedure before this one has left it."""
    members = [each for each in sight.members.values() if not each.has_lasting_fault]
    if ran.procedure == "start":
        return sight.is_paused and all(each.is_well and each.phase is Phase.DOWN for each in members)
    if ran.procedure == "undrain":
        can_return = not any(sight.members[name].has_lasting_fault for name in runs.named(ran, sight))  # it waits for that
        return can_return and sight.serves and all(each.is_well or each.is_drained for each in members)
    if _has_lasting_fault(sight):
        return sight.is_steady
    return sight.is_sound and not any(each.is_drained for each in members)


def _is_possible(ran: Ran, sight: Sight) -> bool:
    """Returns whether the shape of the cluster leaves no reason for a refusal."""
    if _CHOOSING_OPTIONS & {*ran.words} or ("--scheduled" in ran.words and "--switchover" in ran.words):
        return False
    if _has_lasting_fault(sight):
        return False
    named = set(runs.named(ran, sight))
    candidates = sight.candidates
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
        case "recover":
            return not has_patroni and not sight.is_standby_cluster and bool(candidates) and named <= candidates
        case "promote-cluster":
            return not sight.remote_accepts_writes
        case "flush":
            return False
        case "stop":
            return not has_patroni
    return True


# --- advice -------------------------------------------------------------------------------------------------------------


def advice_works(record: Record) -> Seen:
    """The commands that a finding or an error names as its fix make it go away. A host may be lost meanwhile."""
    for followed in runs.events(record, AdviceFollowed):
        faults = runs.faults(record, followed.began, followed.at)
        are_steady = all(
            act.kind == "lose host" and act.at + LINGERS < followed.began < followed.at < act.until for act in faults
        )
        work = runs.work(record, followed.began, followed.at)
        is_alone = all(followed.began <= each.began and each.at <= followed.at for each in work)
        if followed.is_gone:
            yield HELD
        elif are_steady and is_alone and not _meets_unusable_value(record, followed):
            answers = " ".join(line for output in followed.outputs for line in output.splitlines()[-2:])
            yield f'"{followed.problem}" outlasts the advice "{followed.advice}", which led to: {answers}'


def _meets_unusable_value(record: Record, followed: AdviceFollowed) -> bool:
    """Returns whether an advised restart has shown that a value keeps the server from starting. That is another problem.

    A switchover restarts the former leader too.
    """
    stopped = {each.member for each in runs.events(record, StoppedOnRequest) if followed.began <= each.at <= followed.at}
    failures = (
        each for each in runs.events(record, ChangeTried) if followed.began <= each.at <= followed.at and not each.works
    )
    return any(each.is_requested or each.member in stopped for each in failures)


NOT_FIRST = "the primary tries no change first"
TRUE = "exit code 0 is true"
NOT_MISSED = "a drained host is not missed"
SUCCEEDS = "procedures succeed when all is sound"
ADVICE = "advice works"
INVARIANTS = (
    Invariant(NOT_FIRST, primary_is_not_first),
    Invariant(TRUE, success_is_true),
    Invariant(NOT_MISSED, drained_host_is_not_missed),
    Invariant(SUCCEEDS, succeeds_when_sound),
    Invariant(ADVICE, advice_works),
)
