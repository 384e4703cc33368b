"""What a scenario says of timelines and restored backups, beside the words of `reader`.

parted seen|unseen|half                        after `history`: the leader has another log under the same number, which
                                               pg_rewind sees or not; half: rewound in part with another server
own-history 2  1 0/5000000                     the history of the data here
to-recover 'recovery_target_time = 1'          an operator restored a backup here, and this is how far its recovery goes
"""

from dataclasses import replace

from pgctl.model.server.server_state import RestoredBackup
from pgctl.model.wal import lsns
from pgctl.model.wal.timelines import Parting, Switch, TimelineHistory


def parted(draft, words):
    how = {"seen": Parting.SEEN_BY_REWIND, "unseen": Parting.UNSEEN, "half": Parting.HALF_REWOUND}[words.first()]
    draft.upstream_history = draft.upstream_history._replace(parted=how)


def own_history(draft, words):
    timeline, *rest = words.words
    words.used |= set(range(len(words.words)))
    switches = tuple(Switch(int(rest[at]), lsns.parse(rest[at + 1])) for at in range(0, len(rest), 2))
    draft.server = replace(draft.server, history=TimelineHistory(int(timeline), switches))


def to_recover(draft, words):
    target = words.first()
    draft.server = replace(draft.server, to_recover=RestoredBackup(target if "=" in target else None))


READERS = {"parted": parted, "own-history": own_history, "to-recover": to_recover}
