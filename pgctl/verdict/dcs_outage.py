"""These checks say how writes fare while the leader has no DCS, and how to get them back. They do no I/O.

In failsafe mode a primary continues while every member promises not to take over. Once it has stopped, the last leader
*resumes* if every member vouches that there was no other leader since (`ha.outage.resumption`). An attempt to resume gets
promises even if it fails, so a standby's promise does not prove that a primary runs.
"""

from collections.abc import Iterator

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives import quoting
from pgctl.primitives.units import show_list
from pgctl.verdict import commits, waits
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

_AWAITS_RESUMPTION = "cut.52"
"""The wait of this rule says why the last leader does not resume."""
ACCEPT_WRITES = "make the DCS accept writes again"
_GUIDE = "docs/how-to/move-the-dcs.md"


def failsafe_mode(reading: Reading) -> Iterator[Finding]:
    """Reports a primary that runs by the members' promises."""
    names = [answer.name for answer in reading.answers if answer.failsafe is True]
    if reading.store_error and names and any(answer.primary for answer in reading.answers):
        remedy = "keep every server, agent and host running until the DCS is back"
        yield Finding(
            "the primary continues in failsafe mode, and needs every member", f"reported by {', '.join(names)}", remedy
        )


def waiting_commits(reading: Reading) -> Iterator[Finding]:
    """Reports commits that wait on a leader in failsafe mode, which cannot choose another synchronous standby."""
    primary = next((answer for answer in reading.answers if answer.primary and answer.failsafe is True), None)
    if primary is None or not primary.report.cluster_unlocked or (why := commits.why_waiting(None, primary)) is None:
        return
    cluster = reading.picture.cluster
    if reading.cluster is not None and not cluster.settings.synchronous:  # `commits.waiting_commits` reports that
        return
    standbys = show_list(cluster.sync.standbys) if cluster.sync.standbys else "its synchronous standby"
    remedy = f"check the server of {standbys}, and the network to it. Or {_how_to_restore_dcs(reading, primary.name)}"
    if primary.report.commits_stalled_s and reading.members_that_read_dcs:
        remedy += ". If a standby is eligible, it takes over by itself after two or three times the ttl"
    yield Finding(f"{primary.name} cannot replace its synchronous standby without the DCS", why, remedy, primary.name)


def missing_primary(reading: Reading) -> Iterator[Finding]:
    """Reports what a cluster without a primary and without the DCS waits for."""
    cluster = reading.earlier_cluster
    if cluster is None or cluster.settings.standby_cluster is not None or not reading.were_all_asked:
        return
    if reading.listening or any(answer.primary for answer in reading.answers):
        return
    last_leader = next((answer for answer in reading.answers if _awaits_resumption(reading, answer)), None)
    if last_leader is not None:
        problem = quoting.clean(f"{last_leader.name} {waits.of_member(reading, last_leader.name).reason}")
        remedy = _how_to_get_primary(reading, last_leader.name, may_resume=bool(last_leader.report.may_resume))
        yield Finding(problem, "it was the last leader, and its agent reports this", remedy, last_leader.name)
    elif reading.is_dcs_outage and not any(map(_may_be_about_to_serve, reading.answers)):
        may_resume = bool(reading.last_leader) and not reading.has_answered(reading.last_leader)
        remedy = _how_to_get_primary(reading, reading.last_leader, may_resume=may_resume)
        yield Finding("no standby can be promoted without the DCS", "no agent that answers can read the DCS", remedy)


def advice_without_writes(reading: Reading) -> str | None:
    """Returns the advice for a cluster without a leader lock, if the DCS would accept none from a member that answers."""
    answers = [answer for answer in reading.answers if answer.answered]
    if primary := next((answer for answer in answers if answer.primary and answer.failsafe is True), None):
        advice = f"{ACCEPT_WRITES}. Until then {primary.name} continues in failsafe mode, and needs every member"
        return advice if reading.lacks_writes(primary.name) else None
    if not answers or not all(reading.lacks_writes(answer.name) for answer in answers):
        return None
    absent = sorted(answer.name for answer in reading.answers if not answer.answered)
    standbys = [answer for answer in answers if answer.name != reading.last_leader]
    leader_may_resume = reading.last_leader in absent or any(answer.report.may_resume for answer in answers)
    if absent and leader_may_resume and all(standby.report.vouches_for for standby in standbys):
        return f"{ACCEPT_WRITES}. Or bring {show_list(absent)} back, so that {reading.last_leader} can resume"
    return ACCEPT_WRITES


def _awaits_resumption(reading: Reading, answer: PeerStatus) -> bool:
    return answer.report.rule == _AWAITS_RESUMPTION and bool(waits.of_member(reading, answer.name).reason)


def _may_be_about_to_serve(answer: PeerStatus) -> bool:
    """Returns whether the answer leaves open that a leader runs unseen, or is on its way to resume."""
    is_unknown = answer.refused or (answer.answered and not answer.has_probed)
    return is_unknown or answer.failsafe is True or bool(answer.report.may_resume)


def _how_to_get_primary(reading: Reading, last_leader: str, *, may_resume: bool) -> str:
    """Returns the ways to a primary. The return of the absent members is one only if those that answer could vouch."""
    restore_dcs = _how_to_restore_dcs(reading, last_leader)
    absent = sorted(answer.name for answer in reading.answers if not answer.answered)
    standbys = (answer for answer in reading.answers if answer.answered and answer.name != last_leader)
    if not may_resume or not all(standby.report.vouches_for for standby in standbys):
        return restore_dcs
    if not absent:
        return f"if this lasts, {restore_dcs}"
    return f"bring {show_list(absent)} back: {last_leader} can resume only if every member answers. Or {restore_dcs}"


def _how_to_restore_dcs(reading: Reading, leader: str) -> str:
    """Returns how the leader gets a DCS again. A new one is advised only if no member is seen to use the present one."""
    if reading.lacks_writes(leader):
        return ACCEPT_WRITES
    if not reading.is_dcs_outage:
        return f"restore the connection from {leader} to the DCS"
    if reading.own_etcd:  # the finding about the DCS says how to start or rebuild it
        return "bring etcd back"
    return f"bring the DCS back. If you cannot wait for it, move all members to a new DCS as {_GUIDE} describes"
