"""What scenarios say of a handover in failsafe mode, beside the words of `reader`. The request has the revision 9.

host b  catalog                                `register_service` is on
round  agreed b  offer b  [lossy]  [lsn 0/50]  b offers to take over, in a failover, and has that much WAL
memory  report stopping|failed                 what this leader has made of that offer
peer a  report none|stopping|failed|resigned   the same in its status; without it the peer runs an earlier release
promise a 12  released                         the promise has ended early
"""

from dataclasses import replace

from pgctl.model.stored.failsafe import HandoverReport, Offer

JOBS = {}
REQUEST = 9
REPORTS = {
    "none": HandoverReport(),
    "stopping": HandoverReport(REQUEST),
    "failed": HandoverReport(REQUEST, failure="it broke"),
    "resigned": HandoverReport(REQUEST, resigned=True),
}


def host(draft, words):
    if words.flag("catalog"):
        draft.host = replace(draft.host, registers_service=True)


def round_(draft, words):
    if candidate := words.value("offer"):
        positions = {**dict(draft.round.accepted), candidate: words.lsn()}
        offer = Offer(candidate, REQUEST, words.flag("lossy"))
        draft.round = replace(draft.round, accepted=tuple(positions.items()), offers=(offer,))


def memory(draft, words):
    if report := words.value("report"):
        draft.memory = draft.memory.put(REPORTS[report])


def peer(draft, words):
    if report := words.value("report"):
        answer = draft.peers[-1]
        reported = answer.report._replace(failsafe_handover=REPORTS[report])
        draft.peers[-1] = replace(answer, knows_failsafe_handover=True, report=reported)


def promise(draft, words):
    draft.promise = replace(draft.promise, released=words.flag("released"))


READERS = {"host": host, "round": round_, "memory": memory, "peer": peer, "promise": promise}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """A handover has no jobs of its own."""
    return
