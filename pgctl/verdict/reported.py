"""Gives the risk and the fix for each kind of problem that a member reports about itself. It does no I/O.

A member publishes each problem as a sentence, and with it a `ProblemKind`. No risk here says whether the member could be
promoted, because only the election can tell that.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.members.member import Member, ProblemKind
from pgctl.model.overview import agent_advice
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict import members
from pgctl.verdict.reading import Reading


class Meaning(NamedTuple):
    """What a kind of problem means for the operator: its risk, and its fix."""

    risk: str
    fix: str
    """This is a template. The function `fix` fills in its fields, such as `{reinit}`."""
    may_be_lost_writes: bool = False
    """The problem may be the only sign that commits were lost, so an operator cannot accept its finding."""


SEARCH_LOGS = "look for the cause in the server's log and in {log}"
FAILED_START = Meaning("The new settings are not in effect there.", "correct them with `{edit_config}`")
# This is for a problem without a known kind. Since it could be anything, it may be lost writes too.
UNKNOWN = Meaning("Its agent cannot put this right by itself.", SEARCH_LOGS, may_be_lost_writes=True)
NEEDS_DECISION = Meaning(
    "It stays out of service until you decide, because commits may be lost either way.",
    "save what only its data has, and then do as the message says. `{explain}` has the evidence",
    may_be_lost_writes=True,
)
_MEANINGS: Mapping[str, Meaning] = {
    ProblemKind.NOT_SERVING: Meaning(
        "Its clients hang, or cannot connect.", f"check its disks and its load, and {SEARCH_LOGS}"
    ),
    ProblemKind.WRAPAROUND: Meaning(
        "At the limit all writes fail, and no failover helps.",
        "end what holds VACUUM back, and then run VACUUM. The finding about the oldest ID in `{doctor}` has the commands",
    ),
    ProblemKind.FULL_DISK: Meaning("A server whose disk is full stops.", "{free_disk_space}"),
    ProblemKind.RESTORED: Meaning(
        "It has none of the later commits.", "copy the rows that you need from it, and then run `{reinit}`"
    ),
    ProblemKind.NEEDS_DECISION: NEEDS_DECISION,
    ProblemKind.ABANDONED_DATA: Meaning(
        "The cluster may lack commits that only this directory has.",
        "recover the rows that you need from a copy of that directory, and then delete it",
        may_be_lost_writes=True,
    ),
    ProblemKind.FAILURE: Meaning("Its agent cannot manage its server until that works.", SEARCH_LOGS),
    ProblemKind.NAME: Meaning(
        "Commits never wait for it, so it is not known to have them all.",
        "stop its agent, change `name` in its configuration file, and start it again",
    ),
    ProblemKind.NEXT_START: Meaning(
        "Its server stays down after a crash or a reboot.", "correct what the message names, and then run `{reload}`"
    ),
    ProblemKind.FAILED_START: FAILED_START,
    ProblemKind.SLOW_REPLAY: Meaning(
        "Queries there see old rows, and a promotion would take as long as the replay.",
        "check its disk and its processor. To see what replay waits for, run `{replay_wait}`",
    ),
    ProblemKind.HELD_REPLAY: Meaning(
        "It gets no new WAL until its replay continues.",
        "end the queries that the message names, or resume a paused replay with `{resume_replay}`",
    ),
    ProblemKind.SLOW_STANDBY: Meaning(
        "Every commit takes as long as that standby does.", "check the disk and the network of that standby"
    ),
    ProblemKind.OUTDATED_DCS: Meaning(
        "The DCS may name the wrong leader, and have old settings.",
        "wait for the agents to correct the leader, and then check the settings with `{show_config}`",
        may_be_lost_writes=True,
    ),
    ProblemKind.LOST_SLOT: Meaning(
        "The consumer of that slot lacks changes.",
        "do as the message says, and then resynchronize the consumer",
        may_be_lost_writes=True,
    ),
    ProblemKind.UNREADY_SLOT: Meaning(
        "After a failover to it, the consumer of that slot would miss changes.",
        "start the consumer of that slot, and let it catch up",
    ),
    ProblemKind.REJECTED_PARAMETER: Meaning(
        "Its server does not behave as that parameter says.",
        "correct the value with `{edit_config}`, or in its configuration file if it is set there",
    ),
}
_LASTING = (ProblemKind.LOST_SLOT, ProblemKind.ABANDONED_DATA, ProblemKind.NAME, ProblemKind.WRAPAROUND)
_CAUSES_OF_ABSENCE = (ProblemKind.RESTORED, ProblemKind.NEEDS_DECISION, ProblemKind.HELD_REPLAY, ProblemKind.FULL_DISK)
"""These kinds of problem can explain why a member is out of service: why it neither streams nor runs as the leader."""
_REPLAY_WAIT = "SELECT wait_event_type, wait_event FROM pg_stat_activity WHERE backend_type = $$startup$$"


def meaning_of_cause(member: Member | None, sentence: str) -> Meaning | None:
    """Returns the meaning of the member's reported problem that causes the finding with this sentence, or None.

    A member in service gets one finding for each problem that it reports, worded "NAME: PROBLEM". A member out of service
    gets a single finding, and only a few kinds of problem can be the cause of that.
    """
    is_in_service = _is_about_member_in_service(member, sentence)
    for problem, kind in _problems_with_kinds(member):
        is_cause = sentence.endswith(f": {problem}") if is_in_service else kind in _CAUSES_OF_ABSENCE
        if is_cause:
            return _MEANINGS.get(kind, UNKNOWN)
    return None


def may_be_lost_writes(member: Member | None, sentence: str) -> bool:
    """Returns whether the finding with this sentence may be the only sign of lost writes."""
    if _is_about_member_in_service(member, sentence):
        return (meaning_of_cause(member, sentence) or UNKNOWN).may_be_lost_writes
    return any(_MEANINGS.get(kind, UNKNOWN).may_be_lost_writes for _, kind in _problems_with_kinds(member))


def _is_about_member_in_service(member: Member | None, sentence: str) -> bool:
    """Returns whether the sentence has the form "NAME: PROBLEM", which only a member in service gets."""
    return member is not None and sentence.startswith(f"{member.name}: ")


def is_lasting(cluster: Cluster, sentence: str) -> bool:
    """Returns whether the sentence only quotes a member's problem that will not pass by itself."""
    return any(
        kind in _LASTING and sentence == f"{member.name}: {problem}"
        for member in cluster.members
        for problem, kind in _problems_with_kinds(member)
    )


def _problems_with_kinds(member: Member | None) -> list[tuple[str, str]]:
    """Pairs each problem with its kind. The kinds are empty unless the member has published one for every problem."""
    if member is None:
        return []
    if len(member.problem_kinds) != len(member.problems):
        return [(problem, "") for problem in member.problems]
    return list(zip(member.problems, member.problem_kinds, strict=True))


def fix(reading: Reading, name: str, meaning: Meaning) -> str:
    """Returns the fix, with the commands for that member."""
    return meaning.fix.format(
        log=agent_advice.describe_log(reading.picture.cluster, name, reading.answers),
        doctor=reading.command("doctor"),
        explain=reading.explain_command(name),
        reinit=reading.command("reinit", name),
        reload=reading.command("reload", name),
        edit_config=reading.command("edit-config"),
        show_config=reading.command("show-config"),
        replay_wait=reading.command("query", "-m", name, "-c", _REPLAY_WAIT),
        resume_replay=reading.command("query", "-m", name, "-c", "SELECT pg_wal_replay_resume()"),
        free_disk_space=members.disk_fix(reading, name, "data"),
    )
