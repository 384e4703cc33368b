"""What a scenario says of WAL that a member may have lost, beside the words of `reader`.

confirmed b 0/50                               after `cluster`: `/status` says that b had confirmed that position
knows b 0/50  [says c]  [timeline 2]           this member remembers that b had that position, or that peer reports it
unverified c                                   after `peer c`: its agent has not yet seen its server work
on-disk b 0/50                                 after `peer b`: it still replays its WAL, which ends there
verified                                       this agent has seen its standby stream from a leader
address c                                      after `peer c`: its answer has the address of its server
remembers a b,c                                after `peer a`: the DCS is empty, and a last saw these in `/sync`
"""

from dataclasses import replace

from pgctl.ha.replication.progress import Progress
from pgctl.model.server.server_state import WalEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.confirmed import ConfirmedWal


def _position(words):
    words.used.add(1)
    return {words.first(): lsns.parse(words.words[1])}


def _change_report(draft, name, **changes):
    draft.peers = [
        replace(peer, report=peer.report._replace(**changes)) if peer.name == name else peer for peer in draft.peers
    ]


def confirmed(draft, words):
    draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(confirmed=_position(words)))


def knows(draft, words):
    known = ConfirmedWal(words.number("timeline") or 1, _position(words))
    if teller := words.value("says"):
        _change_report(draft, teller, confirmed_wal=known)
    else:
        draft.memory = draft.memory.put(known)


def unverified(draft, words):
    name = words.first()
    draft.peers = [replace(peer, data_unverified=True) if peer.name == name else peer for peer in draft.peers]


def on_disk(draft, words):
    ((name, lsn),) = _position(words).items()
    draft.peers = [replace(peer, wal_end=WalEnd(peer.timeline, lsn)) if peer.name == name else peer for peer in draft.peers]


def verified(draft, words):
    draft.memory = draft.memory.put(draft.memory.of(Progress)._replace(streamed_at=1.0))


def address(draft, words):
    _change_report(draft, words.first(), conn_url=f"postgres://{words.first()}:5432/postgres")


def remembers(draft, words):
    words.used.add(1)
    _change_report(draft, words.first(), remembered_voters=tuple(words.words[1].split(",")))


READERS = {
    "remembers": remembers,
    "confirmed": confirmed,
    "knows": knows,
    "unverified": unverified,
    "on-disk": on_disk,
    "verified": verified,
    "address": address,
}
