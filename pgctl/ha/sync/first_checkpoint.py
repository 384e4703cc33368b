"""Decides when a promoted server is asked for its first checkpoint on the new timeline. Pure.

Before version 16, pg_rewind cannot use the server until that checkpoint has ended. PostgreSQL would spread it over minutes,
so the agent requests an immediate one.

But commits wait for standbys only after the checkpointer has read a synchronous_standby_names that is not empty, and it does
not read its configuration during an immediate checkpoint. The request also makes a running restartpoint immediate. So the
request is put off until commits wait for a synchronous standby, or until none can be expected.
"""

from typing import NamedTuple

from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import State
from pgctl.model.server.server_state import Phase

STARTS_WITHIN = 2.0
"""Seconds after a promotion in which the former primary begins to start as a standby, unless it needs a rewind."""
CONNECTS_WITHIN = 30.0
"""Seconds that a standby has to connect. It may have WAL to replay first, or may itself be waiting for a rewind."""
_FIRST_VERSION_SHOWING_PAUSES = 140000
"""Before this version the checkpointer is never seen idle during a checkpoint, so only its end proves that commits wait."""


class CheckpointRequest(NamedTuple):
    """The first checkpoint was requested for this timeline."""

    timeline: int | None = None


def is_outstanding(view: View) -> bool:
    """Returns whether this primary lacks its first checkpoint, and has not been asked for it."""
    server = view.server
    is_missing = server.phase is Phase.PRIMARY and server.checkpoint_timeline not in (None, server.timeline)
    return is_missing and server.queried and view.recall(CheckpointRequest).timeline != server.timeline


def is_due(view: ReadView) -> bool:
    """Returns whether the first checkpoint is to be requested now."""
    return is_outstanding(view) and not _standby_comes_first(view)


def restartpoint_is_in_the_way(view: View) -> bool:
    """Returns whether this standby could not turn on the waiting for standbys if it were promoted now."""
    server = view.server
    waiting_is_off = view.settings.synchronous and server.phase is Phase.STANDBY and not server.sync_names
    return waiting_is_off and not server.checkpointer_idle and server.version >= _FIRST_VERSION_SHOWING_PAUSES


def _standby_comes_first(view: ReadView) -> bool:
    """Returns whether to put off the checkpoint, so that the checkpointer can first turn on the waiting for standbys.

    The checkpoint is put off for CONNECTS_WITHIN if a standby is about to connect, and otherwise for STARTS_WITHIN. The
    short time also applies if the names are set, but the version cannot show that commits wait until the checkpoint ends.
    """
    evidence = view.recall(SyncEvidence)
    checkpointer_has_taken_up_names = evidence.switched_on or evidence.wal_mark is not None
    commits_wait = bool(evidence.names) and checkpointer_has_taken_up_names
    if not view.settings.synchronous or commits_wait:
        return False
    proof_needs_checkpoint = bool(evidence.names) and view.server.version < _FIRST_VERSION_SHOWING_PAUSES
    standby_is_coming = any(
        member.state in (State.RUNNING, State.STARTING) and sync_eligibility.may_confirm(view.cluster, member)
        for member in view.cluster.members
        if member.name != view.me
    )
    longest_delay = CONNECTS_WITHIN if standby_is_coming and not proof_needs_checkpoint else STARTS_WITHIN
    return view.since(evidence.role_since) < longest_delay
