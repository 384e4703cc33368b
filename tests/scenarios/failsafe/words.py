"""What scenarios say of failsafe mode, beside the words of `reader`. The request has the revision 9.

host b  catalog                                `register_service` is on
round  agreed b  offer b  [lossy]  [lsn 0/50]  b offers to take over, in a failover, and has that much WAL
memory  report stopping|failed                 what this leader has made of that offer
peer a  report none|stopping|failed|resigned   the same in its status; without it the peer runs Patroni
promise a 12  released                         the promise has ended early
promise a 12  [by-all]  [successor c]          what the leader has said with its request
record a,b,c  [without c]                      the leader record: a has led on timeline 1, synchronous with b; c runs Patroni
        [quorum]  [old-settings]               either b or c confirms; the copy of the settings says asynchronous
peer b  [vouches]  [reads-dcs]  [unlocked]     it has the same record; it sees no leader
server  [replaying]  [waits-for b]
memory  [free-election 9]  [commits-stalled 9]   for so many seconds
        [round-refused 9]  [in-vain 9]         so many seconds ago, a round failed, or it let its lease end to no avail
        [withdrawing]                          it is letting its lease end
"""

from dataclasses import replace

from pgctl.ha.outage.failsafe_service import AbandonedLease, Confirmations
from pgctl.ha.outage.resumption import FreeElection, RefusedRound
from pgctl.model.server.server_state import WalEnd
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.failsafe import HandoverReport, Offer
from pgctl.model.stored.leader_record import LeaderRecord, ReplicationSettings
from pgctl.model.stored.sync import SyncState
from tests.scenarios.reader import IDENTIFIER, NOW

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


def record(draft, words):
    names = words.first().split(",")
    draft.leader_record = LeaderRecord(
        draft.host.name,
        names[0],
        "state",
        {name: f"http://{name}:8008/patroni" for name in names},
        SyncState("a", ("b", "c"), 1) if words.flag("quorum") else SyncState("a", ("b",)),
        identifier=IDENTIFIER,
        timeline=1,
        without_record=tuple(words.value("without").split()),
        replication=ReplicationSettings(sync_names='"b"'),
    )
    mode = SyncMode.OFF if words.flag("old-settings") else SyncMode.ON
    settings = draft.memory.settings._replace(failsafe_mode=True, synchronous_mode=mode)
    draft.memory = draft.memory._replace(settings=settings)


def server(draft, words):
    if words.flag("replaying"):
        draft.server = replace(draft.server, awaits_wal=False, receive_lsn=None)
    if name := words.value("waits-for"):
        draft.server = replace(draft.server, sync_names=name)


def memory(draft, words):
    if seconds := words.number("round-refused"):
        draft.memory = draft.memory.put(RefusedRound(NOW - seconds, "b: status 401"))
    if words.flag("withdrawing"):
        draft.memory = draft.memory.put(AbandonedLease(NOW - 1, "commits wait"))
    if seconds := words.number("in-vain"):
        draft.memory = draft.memory.put(AbandonedLease(NOW - seconds, was_in_vain=True))
    if seconds := words.number("free-election"):
        draft.memory = draft.memory.put(FreeElection(NOW - seconds, NOW))
    if seconds := words.number("commits-stalled"):
        draft.memory = draft.memory.put(Confirmations(stalled_since=NOW - seconds))
    if report := words.value("report"):
        draft.memory = draft.memory.put(REPORTS[report])


def peer(draft, words):
    answer = draft.peers[-1]
    for flag, fields in {
        "vouches": {"vouches_for": "state", "end_of_wal": WalEnd(answer.timeline or 1, answer.lsn)},
        "reads-dcs": {"dcs_last_seen": 1},
        "unlocked": {"cluster_unlocked": True},
    }.items():
        if words.flag(flag):
            answer = draft.peers[-1] = replace(answer, report=answer.report._replace(**fields))
    if report := words.value("report"):
        reported = answer.report._replace(failsafe_handover=REPORTS[report])
        draft.peers[-1] = replace(answer, knows_failsafe_handover=True, report=reported)


def promise(draft, words):
    draft.promise = replace(draft.promise, released=words.flag("released"))
    if draft.promise.ping is not None:
        ping = replace(
            draft.promise.ping,
            has_all_promises=words.flag("by-all"),
            successor=words.value("successor"),
        )
        draft.promise = replace(draft.promise, ping=ping)


READERS = {
    "host": host,
    "round": round_,
    "memory": memory,
    "peer": peer,
    "promise": promise,
    "record": record,
    "server": server,
}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """A handover has no jobs of its own."""
    return
