"""Tracks since when PostgreSQL runs with its synchronous_standby_names, and which standbys have caught up since. Pure.

"The names" are the value of synchronous_standby_names.

Invariant. A standby is *proven* once it has flushed every commit that may have been acknowledged under earlier names. That
takes at least three probes of the server, and any change in between starts them again:

1. A probe sees the new names in effect.
2. A probe at which every process has taken up the names notes the server's WAL position, the *mark*.
3. A probe finds that the standby has flushed up to the mark.

An ambiguous name among the names voids the proof of every standby, as its connections may confirm a commit that none has.

Not every process of a server reads its configuration at once. A walsender goes by the names that it has read, which its
sync_priority shows. Only the checkpointer switches on the waiting for standbys, and it may be busy with a checkpoint. So if
commits did not wait before, the checkpointer must have been seen idle after the names came into effect.
Source: PostgreSQL 15, src/backend/replication/syncrep.c (SyncRepUpdateSyncStandbysDefined), postmaster/checkpointer.c.
"""

from typing import NamedTuple

from pgctl.ha.sync import namesakes
from pgctl.ha.sync.planner import Names
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase, WalSender
from pgctl.model.stored.sync import parse_sync_names, truncated_name
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

_ServerRun = tuple[int, float, str]
"""The postmaster's pid and start time, and the server's role. A restart or a promotion begins a new run."""


class SyncEvidence(NamedTuple):
    """This is what is known of the names that one run of the server has in effect."""

    server_run: _ServerRun | None = None
    names: str = ""
    switched_on: bool = False
    """The checkpointer has already switched on the waiting for standbys, because commits waited under the earlier names."""
    wal_mark: Lsn | None = None
    """The server's WAL position when all of its processes had taken up the names."""
    proven: frozenset[str] = frozenset()
    """These standbys have flushed up to `wal_mark`."""
    nudges: int = 0
    """Under these names the leader has so often made its standbys report their positions (`next_step.nudge_standbys`)."""
    run_since: Instant | None = None
    """This run of the server was first seen at that time."""
    role_since: Instant | None = None
    """The server was first seen in its present role, as a primary or as a standby, at that time."""


def observe(view: View) -> SyncEvidence:
    """Returns the evidence, updated by this cycle's probe of the server."""
    server = view.server
    if not view.settings.synchronous or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return SyncEvidence()
    previous = view.recall(SyncEvidence)
    server_run = (server.postmaster.pid, server.postmaster.started, server.phase.value) if server.postmaster else None
    if server_run != previous.server_run or server.sync_names != previous.names:
        return _after_change(view, previous, server_run)
    if server.problem:  # its state is an old answer, and the names may have changed since
        return previous._replace(switched_on=False, wal_mark=None, proven=frozenset())
    if lists_ambiguous_name(view):
        switched_on = previous.switched_on or previous.wal_mark is not None
        return previous._replace(switched_on=switched_on, wal_mark=None, proven=frozenset())
    if previous.wal_mark is None:
        all_use_names = previous.switched_on or server.checkpointer_idle
        return previous._replace(wal_mark=server.lsn or Lsn(0)) if all_use_names else previous
    return previous._replace(proven=previous.proven | _caught_up(view, previous.wal_mark))


def _after_change(view: View, previous: SyncEvidence, server_run: _ServerRun | None) -> SyncEvidence:
    """Returns the evidence that is left after a restart, a promotion or a change of the names."""
    same_process = server_run is not None and server_run[:2] == (previous.server_run or ())[:2]  # whatever its role
    commits_waited = previous.names != "" and (previous.switched_on or previous.wal_mark is not None)
    return SyncEvidence(
        server_run=server_run,
        names=view.server.sync_names,
        switched_on=same_process and commits_waited,
        run_since=previous.run_since if same_process else view.now,
        role_since=previous.role_since if server_run == previous.server_run else view.now,
    )


def provable(view: View) -> bool:
    """Returns whether a standby can be proven as soon as it has caught up.

    The server must answer, and its checkpointer must have switched on the waiting for standbys, or be free to do so.
    """
    evidence = view.recall(SyncEvidence)
    waiting_is_on = evidence.switched_on or evidence.wal_mark is not None
    return not view.server.problem and (waiting_is_on or view.server.checkpointer_idle)


def lists_ambiguous_name(view: View) -> bool:
    """Returns whether the names in effect let a receiver that is no member confirm commits."""
    listed = parse_sync_names(view.server.sync_names).names
    return any(name in member_spellings(view, listed) for name in namesakes.ambiguous(view))


def _caught_up(view: View, mark: Lsn) -> frozenset[str]:
    """Returns the listed members that have flushed past the mark, or none while a walsender still uses other names."""
    listed = member_spellings(view, parse_sync_names(view.server.sync_names).names)
    # A sync_priority above 0 means that the names which this walsender has read list its standby.
    confirming = (sender for sender in view.server.senders if sender.state == "streaming" and sender.sync_priority > 0)
    if any(member_spelling(view, sender.application_name) not in listed for sender in confirming):
        return frozenset()
    return frozenset(
        name
        for name, sender in streaming(view).items()
        if name in listed and sender.sync_priority > 0 and (sender.flush_lsn or 0) >= mark
    )


def streaming(view: View) -> dict[str, WalSender]:
    """Returns the walsender of each standby that streams, by the member's name. An ambiguous name is left out."""
    senders = (sender for sender in view.server.senders if sender.state == "streaming")
    by_name = {member_spelling(view, sender.application_name): sender for sender in senders}
    return {name: sender for name, sender in by_name.items() if name not in namesakes.ambiguous(view)}


def position(view: View, sender: WalSender) -> Lsn | None:
    """Returns the standby's position that commits wait for, which depends on synchronous_commit."""
    match view.server.synchronous_commit:
        case "remote_apply":
            return sender.replay_lsn
        case "remote_write":
            return sender.write_lsn
        case _:
            return sender.flush_lsn


def member_spelling(view: View, name: str) -> str:
    """Returns the name as its member spells it, also if PostgreSQL has truncated it. An unknown name stays as it is."""
    members = [] if view.last_read is None else [member.name for member in view.last_read.members]
    whole_matches = [member for member in members if member.lower() == name.lower()]
    if whole_matches:
        return whole_matches[0]
    return next((member for member in members if truncated_name(member).lower() == name.lower()), name)


def member_spellings(view: View, names: frozenset[str] | tuple[str, ...]) -> Names:
    """Returns the names as their members spell them."""
    return frozenset(member_spelling(view, name) for name in names)
