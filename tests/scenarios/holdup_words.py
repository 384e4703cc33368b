"""What a scenario says of things that hold up a promotion or a commit, beside the words of `reader`.

replay blocked                                 after `server`: its replay waits for a query
replay delayed 3600                            or for recovery_min_apply_delay
replay stands 25                               for no reason, for so many seconds
hazard b                                       after `member b` or `peer b`, or for the host: no proxy reaches it
replay-hangs b                                 after `member b` or `peer b`: it says so
commits wait  [remote_apply]                   after `server`: commits wait for a standby
unconfirmed b  lsn 0/50  for 5                 b had not confirmed that position so many seconds ago
unflushed b  lsn 0/50  for 20                  b has flushed no more than that for so many seconds
was-slow b  for 60                             b was found slow so long ago
answer d  [final] [withdrawn]                  after `peer d`: more of what it says
promoted b  timeline 2  [says c]               kept beside the data here, or told by that peer
kept-names  [members a,b]  [slots feed]        after `server`: what it has kept of `/sync` and `/status`
fetching 5  |  outdated 90                     after `memory`: seconds of fetching WAL; of a leader in spite of a lost one
setting failover_catchup_timeout 0             after `cluster`
attached c  |  detached c                      after `peer c`: it says that it still has an upstream, or that it has none
next-record 0/50  [on c]                       after `server` or that peer: where the record after its last one would end
local-commits 'the role app'                   after `cluster`: what the leader has found to lower synchronous_commit
unanswered b                                   after `member b`: its key says that its server gives its agent no session
followed a                                     after `server`: this agent has configured that upstream
"""

from dataclasses import replace

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication.outdated_dcs import OutdatedLock
from pgctl.ha.replication.replay_progress import Standstill
from pgctl.ha.replication.upstreams import LastUpstream
from pgctl.ha.sync.slow import AwaitedPosition, Confirmations
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import KeptNames
from pgctl.model.wal import lsns
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn

NOW = 1000.0


def replay(draft, words):
    blockers = ("a query (pid 7)",) if words.flag("blocked") else ()
    draft.server = replace(draft.server, replay_blockers=blockers, delayed_by=words.number("delayed") or 0.0)
    if seconds := words.number("stands"):
        draft.memory = draft.memory.put(Standstill(draft.server.replay_lsn, 1, NOW - seconds))


def replay_hangs(draft, words):
    name = words.first()
    members = tuple(each._replace(replay_hangs=True) if each.name == name else each for each in draft.cluster.members)
    draft.cluster = draft.cluster._replace(members=members)
    if draft.peers:
        _change_peer(draft, name, replay_hangs=True)


def hazard(draft, words):
    name = words.first()
    members = tuple(each._replace(hazard="proxy") if each.name == name else each for each in draft.cluster.members)
    draft.cluster = draft.cluster._replace(members=members)
    if name == draft.host.name:
        draft.hazard = "proxy"
    elif draft.peers:
        _change_peer(draft, name, hazard="proxy")


def commits(draft, words):
    level = "remote_apply" if words.flag("remote_apply") else "on"
    draft.server = replace(draft.server, commits_wait=words.flag("wait"), synchronous_commit=level)


def unconfirmed(draft, words):
    known = draft.memory.of(Confirmations)
    added = {words.first(): AwaitedPosition(words.lsn(), NOW - words.number("for"))}
    draft.memory = draft.memory.put(known._replace(awaited={**known.awaited, **added}))


def unflushed(draft, words):
    known = draft.memory.of(Confirmations)
    added = {words.first(): AwaitedPosition(words.lsn() + 1, NOW - words.number("for"))}
    draft.memory = draft.memory.put(known._replace(unflushed={**known.unflushed, **added}))


def was_slow(draft, words):
    known = draft.memory.of(Confirmations)
    draft.memory = draft.memory.put(known._replace(slow_at={**known.slow_at, words.first(): NOW - words.number("for")}))


def _change_peer(draft, name, **changes):
    draft.peers = [replace(peer, **changes) if peer.name == name else peer for peer in draft.peers]


def answer(draft, words):
    withdrawn = "is on a foreign timeline" if words.flag("withdrawn") else ""
    _change_peer(draft, words.first(), final=words.flag("final"), withdrawn=withdrawn)


def promoted(draft, words):
    left = words.number("timeline") - 1
    history = History((HistoryLine(left, Lsn(left * 0x1000000), "", leader=words.first()),), True)
    if teller := words.value("says"):
        _change_peer(draft, teller, last_promotion=history)
    else:
        draft.server = replace(draft.server, last_promotion=history)


def kept_names(draft, words):
    members, slots = (tuple(filter(None, words.value(key).split(","))) for key in ("members", "slots"))
    draft.server = replace(draft.server, kept_names=KeptNames(members, slots))


def fetching(draft, words):
    draft.memory = draft.memory.put(draft.memory.of(Vacancy)._replace(fetching_since=NOW - int(words.first())))


def outdated(draft, words):
    draft.memory = draft.memory.put(OutdatedLock(NOW - int(words.first())))


def setting(draft, words):
    name = words.first()
    draft.cluster = draft.cluster._replace(settings=draft.cluster.settings._replace(**{name: words.number(name)}))


def attached(draft, words):
    _change_peer(draft, words.first(), detached=False, live=False)


def detached(draft, words):
    _change_peer(draft, words.first(), detached=True, live=False)


def next_record(draft, words):
    end = lsns.parse(words.first())
    if name := words.value("on"):
        _change_peer(draft, name, next_record_end=end)
    else:
        draft.server = replace(draft.server, next_record_end=end)


def local_commits(draft, words):
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(local_commits=words.first()))


def unanswered(draft, words):
    name = words.first()
    members = tuple(each._replace(agent_has_no_session=each.name == name) for each in draft.cluster.members)
    draft.cluster = draft.cluster._replace(members=members)


def followed(draft, words):
    name = words.first()
    draft.memory = draft.memory.put(LastUpstream(Upstream(name, name, 5432)))


READERS = {
    "replay": replay,
    "hazard": hazard,
    "replay-hangs": replay_hangs,
    "commits": commits,
    "unconfirmed": unconfirmed,
    "unflushed": unflushed,
    "was-slow": was_slow,
    "answer": answer,
    "promoted": promoted,
    "kept-names": kept_names,
    "fetching": fetching,
    "outdated": outdated,
    "setting": setting,
    "unanswered": unanswered,
    "followed": followed,
    "attached": attached,
    "detached": detached,
    "next-record": next_record,
    "local-commits": local_commits,
}
