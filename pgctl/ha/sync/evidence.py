"""What is known of the names that PostgreSQL runs with: since when, and which standbys have caught up under them. Pure.

Invariant. A member is proven once it has flushed all that may have been acknowledged under other names. Three probes at
least: one sees the names in effect; one at which every process has taken them up marks the position in the WAL; a later one
finds the member past it. Any change in between starts the three probes again.

Not every process of a server reads its configuration at once. A walsender goes by the names that it has read, which its
sync_priority shows. That commits wait at all is switched on by the checkpointer, which may be busy with a checkpoint: so
where nothing waited before, it must have been seen idle after the names were in effect.
Source: PostgreSQL 15, src/backend/replication/syncrep.c (SyncRepUpdateSyncStandbysDefined), postmaster/checkpointer.c.
"""

from typing import NamedTuple

from pgctl.ha.sync.planner import Names
from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn
from pgctl.model.server import Phase, WalSender
from pgctl.model.sync import cut, parse_sync_names
from pgctl.primitives.units import Instant


class SyncEvidence(NamedTuple):
    """What is known of the `names` that a server runs with. `server_run` identifies one run of it.

    `wal_mark` is the WAL position when all processes used the names. `proven` standbys have flushed past it since.
    """

    server_run: tuple[int, float, str] | None = None
    names: str = ""
    switched_on: bool = False
    """Whether commits waited for names before these, so that PostgreSQL has switched the waiting on."""
    wal_mark: Lsn | None = None
    proven: frozenset[str] = frozenset()
    nudges: int = 0
    """How often standbys were made to answer under these names."""
    run_since: Instant | None = None
    """When this run of the server was first seen."""
    role_since: Instant | None = None
    """When it was first seen in its present role, as a primary or as a standby."""


def observe(view: View) -> SyncEvidence:
    """The evidence with the news of this probe."""
    server, last = view.server, view.recall(SyncEvidence)
    if not view.settings.synchronous or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return SyncEvidence()
    life = (server.postmaster.pid, server.postmaster.started, server.phase.value) if server.postmaster else None
    if life != last.server_run or server.sync_names != last.names:
        same_run = life is not None and last.server_run is not None and life[:2] == last.server_run[:2]
        waited = same_run and (last.switched_on or last.wal_mark is not None) and last.names != ""
        since = last.run_since if same_run else view.now
        role_since = last.role_since if life == last.server_run else view.now
        return SyncEvidence(life, server.sync_names, switched_on=waited, run_since=since, role_since=role_since)
    if server.problem:  # its state is an old answer, and the names may have changed since
        return last._replace(switched_on=False, wal_mark=None, proven=frozenset())
    if last.wal_mark is None:
        ready = last.switched_on or server.checkpointer_idle
        return last._replace(wal_mark=server.lsn or Lsn(0)) if ready else last
    return last._replace(proven=last.proven | _caught_up(view, last.wal_mark))


def provable(view: View) -> bool:
    """Whether a standby can be proven as soon as it has caught up: the server answers, and no checkpoint delays that."""
    known = view.recall(SyncEvidence)
    return not view.server.problem and (known.switched_on or known.wal_mark is not None or view.server.checkpointer_idle)


def _caught_up(view: View, mark: Lsn) -> frozenset[str]:
    """The listed members that stream past the mark; none while a walsender still uses other names."""
    listed = member_spellings(view, parse_sync_names(view.server.sync_names).names)
    senders = streaming(view)
    if any(sender.sync_priority > 0 and name not in listed for name, sender in senders.items()):
        return frozenset()
    return frozenset(
        name
        for name, sender in senders.items()
        if name in listed and sender.sync_priority > 0 and (sender.flush_lsn or 0) >= mark
    )


def streaming(view: View) -> dict[str, WalSender]:
    """Member name → its most advanced walsender. A name under which several hosts stream is left out, as no single one of
    them has what it confirms.
    """
    found: dict[str, list[WalSender]] = {}
    for sender in view.server.senders:
        if sender.state == "streaming":
            found.setdefault(member_spelling(view, sender.application_name), []).append(sender)
    return {
        name: max(senders, key=lambda sender: sender.flush_lsn or 0)
        for name, senders in found.items()
        if len({sender.client_addr for sender in senders}) == 1
    }


def position(view: View, sender: WalSender) -> Lsn | None:
    """The position that commits wait for."""
    match view.server.synchronous_commit:
        case "remote_apply":
            return sender.replay_lsn
        case "remote_write":
            return sender.write_lsn
        case _:
            return sender.flush_lsn


def member_spelling(view: View, name: str) -> str:
    """`name` as its member spells it, also if PostgreSQL has cut it; an unknown name stays as it is."""
    members = [] if view.last_read is None else [member.name for member in view.last_read.members]
    whole = (member for member in members if member.lower() == name.lower())
    return next(whole, next((member for member in members if cut(member).lower() == name.lower()), name))


def member_spellings(view: View, names: frozenset[str] | tuple[str, ...]) -> Names:
    return frozenset(member_spelling(view, name) for name in names)
