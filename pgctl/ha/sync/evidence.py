"""What is known of the names that PostgreSQL runs with: since when, and which standbys have caught up under them. Pure.

Law. A member is proven once it has flushed all that may have been acknowledged under other names. Three looks at least:
one sees the names in force; one at which every process has taken them up marks the place in the log; a later one finds
the member past it. Any change in between starts the three looks again.

Not every process of a server reads its configuration at once. A walsender goes by the names that it has read, which its
sync_priority tells. That commits wait at all is switched on by the checkpointer, which may be busy with a checkpoint: so
where nothing waited before, it must have been seen idle after the names were in force.
Source: PostgreSQL 15, src/backend/replication/syncrep.c (SyncRepUpdateSyncStandbysDefined), postmaster/checkpointer.c.
"""

from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.types.memory import SyncEvidence
from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn
from pgctl.model.server import Phase
from pgctl.model.sync import parse_sync_names


def update(view: View) -> SyncEvidence:
    """The evidence with the news of this look."""
    server, last = view.server, view.memory.sync_evidence
    if not view.settings.synchronous or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return SyncEvidence()
    life = (server.postmaster.pid, server.postmaster.started, server.phase.value) if server.postmaster else None
    if life != last.server_run or server.sync_names != last.names:
        same_run = life is not None and last.server_run is not None and life[:2] == last.server_run[:2]
        waited = same_run and last.wal_mark is not None and last.names != ""
        since = last.run_since if same_run else view.now
        return SyncEvidence(life, server.sync_names, switched_on=waited, run_since=since)
    if server.problem:  # its state is an old answer, and the names may have changed since
        return last._replace(switched_on=False, wal_mark=None, proven=frozenset())
    if last.wal_mark is None:
        ready = last.switched_on or server.checkpointer_idle
        return last._replace(wal_mark=server.lsn or Lsn(0)) if ready else last
    return last._replace(proven=last.proven | _caught_up(view, last.wal_mark))


def _caught_up(view: View, mark: Lsn) -> frozenset[str]:
    """The listed members that stream past the mark; none while a walsender still uses other names."""
    listed = sync_candidates.member_spellings(view, parse_sync_names(view.server.sync_names).names)
    streaming = sync_candidates.streaming(view)
    if any(sender.sync_priority > 0 and name not in listed for name, sender in streaming.items()):
        return frozenset()
    return frozenset(
        name
        for name, sender in streaming.items()
        if name in listed and sender.sync_priority > 0 and (sender.flush_lsn or 0) >= mark
    )
