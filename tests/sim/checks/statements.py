"""Invariants of what `list`, `status`, `may-reboot`, the page and the alerts say about the cluster.

A statement is true if the world was so at some moment within its age. What a member has answered is at most one cycle old
(loop_wait + retry_timeout), and its positions are current. What comes from the DCS alone may be a ttl older. A promise, such
as "healthy" or "ready", is never older than a cycle, unless it says so.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial

from pgctl.model.server.server_state import Phase
from pgctl.verdict.observed import REPEATED_CRASHES
from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.logical_model import FEED
from tests.sim.modes import DRAIN, STRAY, Mode
from tests.sim.postgres_model import RECORD
from tests.sim.record import ActBegan, Record, WritesEnded
from tests.sim.record_agents import ConfigSet, SlotChanged
from tests.sim.record_statements import (
    ALERT,
    BUSY_LAG_LIMIT,
    CHECK,
    CHECK_ALL,
    LIST,
    LIST_ALL,
    LIST_FOR_PEOPLE,
    MAY_REBOOT,
    PAGE,
    STATUS,
    MemberTruth,
    Questioned,
    Row,
    Said,
    Truth,
)

Condition = Callable[[MemberTruth], bool]
CHECKS = (CHECK, CHECK_ALL)
SERVING = ("healthy", "degraded")
UNKNOWN_STATES = ("", "unknown", "silent", "unreachable")
LAG_TOLERANCE = 3 * RECORD
"""An agent reuses its positions for 0.1 s."""


def _is_up(member: MemberTruth) -> bool:
    return member.phase in (Phase.PRIMARY, Phase.STANDBY)


def _is_out_of_service(member: MemberTruth) -> bool:
    return not _is_up(member) or member.has_job


def _is_hard_to_reach(member: MemberTruth) -> bool:
    return not (member.agent_answers and member.has_key and member.reaches_dcs) or member.has_fault


def _may_seem_lost(member: MemberTruth) -> bool:
    """A closed port alone does not make a member seem lost, as long as its server answers."""
    return _is_hard_to_reach(member) or not _is_up(member)


def _is_sound(member: MemberTruth) -> bool:
    works = member.commits if member.has_lock else member.streams and not member.is_behind
    return works and not member.has_job and not _is_hard_to_reach(member)


ROLES: dict[str, Condition] = {
    "Leader": lambda member: member.has_lock or member.phase is Phase.PRIMARY,
    "Last Leader": lambda member: member.had_lock_last,
    "Sync Standby": lambda member: member.is_in_sync_key,
    "Quorum Standby": lambda member: member.is_in_sync_key,
    "Replica": lambda member: not member.has_lock or member.phase is not Phase.PRIMARY,
}
STATES: dict[str, Condition] = {
    "streaming": lambda member: member.streams,
    "in archive recovery": lambda member: member.follows_archive,
    "running": _is_up,
    "read-only": lambda member: member.phase is Phase.STANDBY,
    "restored": lambda member: member.is_restored,
}
"""Any other state says that the server is out of service."""
START_AGENT = r"start (?:pgctl-agent|patroni|patroni or pgctl-agent, whichever is enabled,)`? on the host of (\w+)"
SENTENCES: dict[str, Condition] = {
    r"(\w+) does not stream": lambda member: not member.streams or member.has_silent_upstream,
    r"(\w+) is [\d.]+ \w?B behind": lambda member: member.is_behind,
    r"(\w+) (?:is stopped|is stopping|is starting|has crashed|failed to start|is being cloned)": _is_out_of_service,
    r"(?<!agent of )(?<!etcd on )(?<!members, )\b(\w+) is unreachable(?! from| \()": _may_seem_lost,
    r"(\w+) cannot (?:reach|read) the DCS": _is_hard_to_reach,
    START_AGENT + r"\b(?![ \w]* if it is stopped)": lambda member: not member.agent_answers,
    START_AGENT: _may_seem_lost,
    r"(\w+) accepts? writes": lambda member: member.phase is Phase.PRIMARY,
    r"(\w+) and \w+ run as primaries at once": lambda member: member.phase is Phase.PRIMARY,
}
"""What each sentence says of the member that it names."""


def _was(truth: Truth, name: str, condition: Condition, age: float) -> bool:
    return any(condition(state) for state, ago in truth.members[name].items() if ago <= age)


def _stayed(truth: Truth, name: str, condition: Condition, age: float) -> bool:
    return all(condition(state) for state, ago in truth.members[name].items() if ago <= age)


def _age(truth: Truth, said: Said, name: str) -> float:
    """Returns how old a statement about that member may be. While the DCS answers, the table of `list` is from there."""
    is_from_dcs = said.has_read_dcs and said.command in (LIST, LIST_FOR_PEOPLE, CHECK, LIST_ALL)
    if name in said.answered and not is_from_dcs:
        return truth.cycle
    # An agent renews its key for a ttl after its loop has begun to hang, and the DCS does not show that.
    hangs = _was(truth, name, lambda member: member.loop_hangs, truth.cycle)
    return truth.cycle + truth.ttl * (2 if hangs else 1)


# --- a statement is true ----------------------------------------------------------------------------------------------


def _false_statements(asked: Questioned, record: Record) -> Iterator[str]:
    truth = asked.truth
    for said in asked.said:
        of_rows = (false for row in said.rows if row.name in truth.members for false in _false_cells(truth, said, row))
        of_reboot = _false_consent(truth, asked.place.host) if said.command == MAY_REBOOT and not said.code else ()
        for false in (*of_rows, *_false_sentences(truth, said), *_false_verdict(truth, said), *of_reboot):
            yield f"{said.command} says {false}"


def _false_cells(truth: Truth, said: Said, row: Row) -> Iterator[str]:
    was = partial(_was, truth, row.name)
    age = _age(truth, said, row.name)
    # Without the DCS a command says that the roles are those of an agent's last reading, however old that is.
    if row.role and not was(ROLES[row.role], truth.cycle + truth.ttl if said.has_read_dcs else float("inf")):
        yield f"that {row.name} is {row.role}"
    if row.state in UNKNOWN_STATES:
        return
    if not was(STATES.get(row.state, _is_out_of_service), age):
        yield f"that {row.name} is {row.state}"
    if row.timeline and row.state in STATES and not was(lambda member: member.timeline == row.timeline, age):
        yield f"that {row.name} is on timeline {row.timeline}"
    if said.command not in (STATUS, PAGE) or row.lag is None:
        return  # the columns of `list` are an estimate for scripts
    if row.name not in said.answered:
        if not was(lambda member: row.lag > 0 if member.is_behind else row.lag <= BUSY_LAG_LIMIT, age):
            yield f"that {row.name} lags by {row.lag} bytes"
    elif row.name in truth.lags and abs(row.lag - truth.lags[row.name]) > LAG_TOLERANCE:
        yield f"that {row.name} lags by {row.lag} bytes, and it does by {truth.lags[row.name]}"


def _false_sentences(truth: Truth, said: Said) -> Iterator[str]:
    for pattern, condition in SENTENCES.items():
        for found in re.finditer(pattern, said.text):
            name = found[1]
            if name in truth.members and not _was(truth, name, condition, _age(truth, said, name)):
                yield f'"{found[0]}"'
    for name in said.answered.intersection(re.findall(START_AGENT, said.text)):
        yield f"to start the agent of {name}, which has answered"
    for found in re.finditer(r"etcd: (\d) of \d members", said.text):
        if int(found[1]) != sum(truth.etcd.values()):
            yield f'"{found[0]}"'
    for found in re.finditer(r"etcd on (\w+) is unreachable", said.text):
        if truth.etcd[found[1]]:
            yield f'"{found[0]}"'


def _false_verdict(truth: Truth, said: Said) -> Iterator[str]:
    def was(name: str, condition: Condition) -> bool:
        return _was(truth, name, condition, truth.cycle)

    promises_writes = said.level in SERVING or (said.command in CHECKS and not said.code)
    if promises_writes and not any(was(name, lambda member: member.phase is Phase.PRIMARY) for name in truth.members):
        yield f"{said.level or 'nothing'}, and there is no primary"
    for name in truth.members:
        seems_lost = name in said.partitioned or (truth.is_lease_broken and name not in said.answered)
        if said.level == "down" and not seems_lost and _stayed(truth, name, _serves, _age(truth, said, name)):
            yield f"down, and {name} commits"
        stated_age = truth.ttl if re.search(rf"by what [\w, ]*\b{name}\b[\w, ]* told the DCS", said.failover) else 0.0
        if name in said.candidates and not _was(truth, name, _could_take_over, truth.cycle + stated_age):
            yield f"that {name} could take over"
        if said.candidates and _is_leader(truth, name) and not _keeps_quorum(truth, name):
            yield f"that failover is ready, and etcd needs {name}"
    loss = re.search(r"([\d.]+) (k?)B of WAL would be lost", said.failover)
    if loss and said.candidates and float(loss[1]) * (1024 if loss[2] else 1) > BUSY_LAG_LIMIT:
        winner = said.candidates[0]
        if not _was(truth, winner, lambda member: member.is_behind, _age(truth, said, winner)):
            yield f'"{loss[0]}"'


def _false_consent(truth: Truth, host: str) -> Iterator[str]:
    if not _keeps_quorum(truth, host):
        yield f"yes, and etcd needs {host}"
    others = truth.members.keys() - {host}
    if _is_leader(truth, host) and not any(_was(truth, name, _could_take_over, truth.cycle) for name in others):
        yield f"yes, and no member could take over from {host}"


def _serves(member: MemberTruth) -> bool:
    return member.commits and not member.has_job


def _could_take_over(member: MemberTruth) -> bool:
    return _is_up(member) and member.agent_answers and member.reaches_dcs


def _is_leader(truth: Truth, name: str) -> bool:
    return _stayed(truth, name, lambda member: member.has_lock, truth.cycle)


def _keeps_quorum(truth: Truth, lost: str) -> bool:
    return not truth.etcd or 2 * sum(works for name, works in truth.etcd.items() if name != lost) > len(truth.etcd)


# --- no two commands contradict each other ----------------------------------------------------------------------------


def _contradictions(asked: Questioned, record: Record) -> Iterator[str]:
    by_command = {said.command: said for said in asked.said}
    status = by_command[STATUS]
    for said in asked.said:
        for contradiction in _against_status(asked, said, status):
            yield f"{said.command} {contradiction}, and status says {status.level}, with failover {status.failover}"
    if PAGE in by_command and _verdict(by_command[PAGE]) != _verdict(by_command[ALERT]):
        yield f"the page says {_verdict(by_command[PAGE])}, and an alert {_verdict(by_command[ALERT])}"
    # Callers in other places have sources of other ages, so they need only agree on a cluster that does not change.
    for said in asked.said if _is_steady(asked.truth) else ():
        if _are_opposed(said, asked.reference) or (_are_opposed(asked.reference, said) and not said.partitioned):
            yield f"{said.command} says {_verdict(said)}, and status elsewhere {_verdict(asked.reference)}"


def _against_status(asked: Questioned, said: Said, status: Said) -> Iterator[str]:
    if said.command in CHECKS and not said.code and status.level in ("down", "unknown"):
        yield "passes"
    if said.command in CHECKS and said.code and status.level == "healthy":
        yield "fails"
    if said.command in (LIST, LIST_ALL) and said.problems and status.level == "healthy" and _is_steady(asked.truth):
        yield f'says "{said.problems[0]}"'
    if said.command == LIST_FOR_PEOPLE and said.level and said.level != status.level:
        yield f"says {said.level}"
    if said.command == LIST_FOR_PEOPLE and _roles(said) != _roles(status):
        yield f"has the roles {_roles(said)} for {_roles(status)}"
    if said.command == MAY_REBOOT and not said.code:
        is_irreplaceable = _roles(status).get(asked.place.host) == "Leader" and not status.candidates
        if is_irreplaceable or status.level == "unknown":
            yield "says yes"


def _roles(said: Said) -> dict[str, str]:
    return {row.name: row.role for row in said.rows}


def _verdict(said: Said) -> str:
    return f"{said.level}, with failover {said.failover}"


def _are_opposed(good: Said, bad: Said) -> bool:
    """Only the leader's agent knows that commits wait. A caller without its answer may only say that the server runs."""
    leaders = {name for name, role in _roles(bad).items() if role == "Leader"}
    lacks_its_answer = any(name in bad.answered and name not in good.answered for name in leaders)
    leaves_it_open = lacks_its_answer and good.level == "degraded" and "accepts writes" not in good.text
    of_writes = good.level in SERVING and bad.level == "down" and not (leaves_it_open and "commits wait" in bad.text)
    return of_writes or (good.failover.startswith(("ready", "possible")) and bad.failover.startswith("not possible"))


def _is_steady(truth: Truth) -> bool:
    """Returns whether no member has changed within the age of the oldest statement."""
    return all(sum(ago <= truth.cycle + truth.ttl for ago in states.values()) == 1 for states in truth.members.values())


# --- a sound cluster has no unknowns and no findings ------------------------------------------------------------------


def _is_sound_and_answers(asked: Questioned, record: Record) -> bool:
    truth = asked.truth
    age = truth.cycle + truth.ttl
    is_open = asked.place.reaches_dcs and not asked.place.closed_ports
    is_reconfigured = any(isinstance(each, ConfigSet) and 0 <= asked.at - each.at <= age for each in record.events)
    drains = (act for act in record.events if isinstance(act, ActBegan) and act.kind == DRAIN)
    if any(act.at <= asked.at <= act.until + 2 * age for act in drains):
        return False
    ends = (end for end in record.events if isinstance(end, WritesEnded) and end.at <= asked.at)
    crashed = [end.member for end in ends if end.how == "started over"]
    if len(set(crashed)) > 1 or len(crashed) >= REPEATED_CRASHES:
        return False  # crashes have followed the primary, or have recurred, which is reported for minutes
    is_calm = not truth.is_paused and not is_reconfigured and _is_steady(truth) and all(truth.etcd.values())
    standbys = {name for name in truth.members if not _is_leader(truth, name)}
    leader = min(truth.members.keys() - standbys, default=None)
    has_candidate = bool(record.may_confirm(leader, standbys) - record.nofailover - _drained(truth))
    lacks_member = any(isinstance(act, ActBegan) and act.kind == "gone member" for act in record.events)
    are_sound = all(_stayed(truth, name, _is_sound, age) for name in truth.members)
    return is_open and is_calm and has_candidate and are_sound and not lacks_member


def _reports_lost_slot(text: str, asked: Questioned, record: Record) -> bool:
    """Returns whether the text says that the logical slot is lost, and the leader does lack it."""
    truth = asked.truth
    is_lost = any(
        _was(truth, name, lambda member: member.has_lock and not member.has_logical_slot, truth.cycle + truth.ttl)
        for name in truth.members
    )
    return Mode.LOGICAL in record.modes and is_lost and f"logical slot {FEED} is lost" in text


def _reports_kept_slot(text: str, asked: Questioned, record: Record) -> bool:
    """Returns whether the text reports an undeclared slot that is there. "unused slots dropped" judges that it is."""
    changes = (each for each in record.events if isinstance(each, SlotChanged) and each.at <= asked.at)
    is_there = {each.member: each.there for each in changes if each.slot == STRAY}
    return any(f"slot {STRAY} on {name} has no consumer" in text for name in is_there if is_there[name])


def _drained(truth: Truth) -> set[str]:
    return {name for name in truth.members if _was(truth, name, lambda member: member.is_drained, 0.0)}


def _reports_drain(text: str, asked: Questioned) -> bool:
    """Returns whether the text reports the drain of a member that is marked so. The operator forgets some on purpose."""
    return any(re.search(rf"\b{name} is (still|marked as) drained", text) for name in _drained(asked.truth))


def _is_reason_to_stay_up(text: str, asked: Questioned, record: Record) -> bool:
    """Returns whether `may-reboot` may say that of a sound cluster. The host of a drained member may go down at any time."""
    others_drained = _drained(asked.truth) - {asked.place.host}
    voters = asked.truth.etcd.keys()
    if "would lose its quorum" in text:
        return 2 * len(voters - others_drained - {asked.place.host}) <= len(voters)
    if "synchronous_mode_strict" in text:
        return record.is_strict(asked.at)
    return any(re.search(rf"the drain of {name}\b", text) for name in others_drained)


def _readiness(asked: Questioned, record: Record) -> set[str]:
    """Returns what may be said of a failover. In strict mode it is only "possible" if no standby could then confirm."""
    truth = asked.truth
    published = record.without_sites_of(asked.place.patroni_members)
    standbys = {name for name in truth.members if not _is_leader(truth, name)} - _drained(truth)
    stalls = (
        record.is_strict(asked.at) and not published.may_confirm(name, standbys) for name in standbys - record.nofailover
    )
    return {"possible" if commits_wait else "ready" for commits_wait in stalls}


def _doubts(asked: Questioned, record: Record) -> Iterator[str]:
    for said in asked.said:
        for doubt in _doubts_in(said, asked, record):
            yield f"{said.command} {doubt}"


def _doubts_in(said: Said, asked: Questioned, record: Record) -> Iterator[str]:
    def has_true_finding(text: str) -> bool:
        if said.command == MAY_REBOOT and _is_reason_to_stay_up(text, asked, record):
            return True
        reports_slot = _reports_lost_slot(text, asked, record) or _reports_kept_slot(text, asked, record)
        return reports_slot or _reports_drain(text, asked)

    other_problems = [problem for problem in said.problems if not has_true_finding(problem)]
    if other_problems or (said.code and not has_true_finding(said.text)):
        yield f"exits with {said.code}, and finds {said.problems}"
    if found := re.search(".*unknown(?!.*no site is known).*", said.text):  # not every host is given a site
        yield f'says "{found[0]}"'
    level = "degraded" if has_true_finding(said.text) else "healthy"
    expected = tuple(f"{level}, with failover {readiness}" for readiness in _readiness(asked, record))
    if said.command in (STATUS, PAGE, ALERT) and not _verdict(said).startswith(expected):
        yield f"says {_verdict(said)}"
    if said.command not in (LIST_ALL, CHECK_ALL, MAY_REBOOT, ALERT) and _roles(said).keys() != asked.truth.members.keys():
        yield f"has the members {sorted(_roles(said))}"
    for row in said.rows:
        is_asked_standby = said.command in (STATUS, PAGE) and row.role != "Leader"
        if row.state in UNKNOWN_STATES or (is_asked_standby and (row.lag is None or row.state != "streaming")):
            yield f"has {row}"


def _each_question(
    find: Callable[[Questioned, Record], Iterator[str]],
    applies: Callable[[Questioned, Record], bool] = lambda asked, record: True,
) -> Callable[[Record], Seen]:
    def seen(record: Record) -> Seen:
        for asked in record.events:
            if isinstance(asked, Questioned) and applies(asked, record):
                yield HELD
                yield from (f"at {asked.at:.3f} ({asked.place}) {wrong}" for wrong in find(asked, record))

    return seen


TRUE = "a statement is true, or says that it is unknown"
CONSISTENT = "no two commands contradict each other"
DEFINITE = "a sound cluster has no unknowns and no findings"
_JUDGED = PRIMARIES - {Mode.UPGRADE}
INVARIANTS = (
    Invariant(TRUE, _each_question(_false_statements), modes=_JUDGED),
    Invariant(CONSISTENT, _each_question(_contradictions), modes=_JUDGED),
    Invariant(DEFINITE, _each_question(_doubts, _is_sound_and_answers), modes=_JUDGED),
)
