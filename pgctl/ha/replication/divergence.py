"""This module decides whether the local data have diverged: whether they have WAL that the upstream's history lacks.

The *fork* is the LSN at which the upstream's history leaves the local timeline. Data can follow the upstream if their WAL
ends at the fork or before. `model.wal.timelines` makes that comparison. Some divergence does not show in timelines and
LSNs, as after pg_resetwal. The agent detects that when it reads the history, and notes it in `TimelineHistory.parted`.
"""

from pgctl.ha.types.view import View
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, Phase, ServerState
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Parting, TimelineHistory

AFTER_RESET = "pg_resetwal was run on the primary's data, so this member may have commits that the primary has lost"
"""This text tells the operator why a member keeps its data if `upstream_was_reset` holds."""


def was_primary(control: ControlData | None) -> bool:
    """Returns whether pg_control shows that the server last ran as a primary."""
    return control is not None and control.is_of_primary


def has_diverged(view: View) -> bool | None:
    """Returns whether the local data cannot follow the upstream, or None until both sides' positions are known.

    A running standby is judged by what it has replayed, and any other server by its files.
    """
    history = view.upstream_history
    server = view.server
    if history is None:
        return None
    if history.parted:
        return True
    if server.phase is Phase.STANDBY:
        if server.timeline is None or server.replay_lsn is None:
            return None
        return not timelines.can_follow(history, server.timeline, server.replay_lsn)
    if server.control is None:
        return None
    return _have_files_diverged(server, server.control, history)


def _have_files_diverged(server: ServerState, control: ControlData, history: TimelineHistory) -> bool:
    """Returns whether pg_control and the end of the local WAL show that the data cannot follow the upstream's `history`.

    A crashed primary whose WAL ends before the fork can follow, and must not be rewound. pg_rewind would first run crash
    recovery. That writes WAL which the leader lacks, and writes it before the fork, where pg_rewind does not look.

    If the end of a crashed primary's WAL is unknown, and its timeline is not the leader's, it counts as diverged without
    proof (`is_unproven`).

    A stopped standby will replay all WAL that it has, so the end of its WAL counts as well as its minimum recovery point.
    """
    if server.shutdown_lsn is not None:
        # The WAL ends with the shutdown checkpoint, whose record ends beyond that position.
        after_checkpoint = Lsn(server.shutdown_lsn + 1)
        return not timelines.can_follow(history, control.checkpoint_timeline, after_checkpoint)
    wal_end = None if server.wal_end == UNKNOWN_END else server.wal_end
    wal_end_can_follow = wal_end is not None and timelines.can_follow(history, wal_end.timeline, wal_end.lsn)
    if was_primary(control) and not server.to_recover:  # a base backup's pg_control also looks like a primary's
        is_on_upstreams_timeline = control.last_timeline == history.timeline
        return not (is_on_upstreams_timeline or wal_end_can_follow)
    # What remains is a standby or a base backup.
    if wal_end is not None and not wal_end_can_follow:
        return True
    min_recovery_lsn = control.minimum_recovery_lsn
    min_recovery_timeline = control.minimum_recovery_timeline
    if not min_recovery_lsn or not min_recovery_timeline:  # pg_control has no minimum recovery point yet
        return not timelines.can_follow(history, control.checkpoint_timeline, control.checkpoint_lsn)
    return not timelines.can_follow(history, min_recovery_timeline, min_recovery_lsn)


def is_unproven(view: View) -> bool:
    """Returns whether a crashed primary counts as diverged, although it may have nothing that the leader's history lacks."""
    history = view.upstream_history
    control = view.server.control
    if view.server.phase is not Phase.DOWN or history is None or control is None:
        return False
    is_crashed_primary = was_primary(control) and not control.cleanly_stopped
    if not is_crashed_primary or history.parted or not has_diverged(view):
        return False
    # A last checkpoint beyond the fork would prove the divergence.
    return timelines.can_follow(history, control.last_timeline, control.checkpoint_lsn)


def is_undetectable_by_rewind(view: View) -> bool:
    """Returns whether pg_rewind would miss the divergence, so that only a reinitialization helps.

    pg_rewind finds the fork from the timeline histories alone, and here they look alike although the data differ.
    """
    history = view.upstream_history
    if history is None:
        return False
    is_misled = view.server.history is not None and timelines.misleads_rewind(view.server.history, history)
    return is_misled or history.parted in (Parting.UNSEEN, Parting.HALF_REWOUND)


def is_half_rewound(view: View) -> bool:
    """Returns whether a rewind was interrupted, so that the data are neither the old ones nor the leader's."""
    return view.upstream_history is not None and view.upstream_history.parted is Parting.HALF_REWOUND


def upstream_was_reset(view: View) -> bool:
    """Returns whether pg_resetwal was run on the leader's data, which may then lack commits that this member has."""
    return view.upstream_history is not None and view.upstream_history.parted is Parting.WAL_RESET


def is_held_back(view: View) -> bool:
    """Returns whether this standby must receive no WAL, because pg_resetwal was run on its upstream.

    While the upstream's history is unknown, a standby that is held back stays so. It gets WAL again only once its
    upstream is known not to have been reset.
    """
    return view.server.held_back if view.upstream_history is None else upstream_was_reset(view)


def may_have_diverged_wal(view: View) -> bool:
    """Returns whether the data may have WAL that the leader's history lacks, and so must not simply be deleted.

    If the comparison is not possible yet, a present or former primary is assumed to have such WAL.
    Half rewound data do not count, because nothing can be recovered from them.
    """
    if is_half_rewound(view):
        return False
    diverged_if_known = has_diverged(view)
    if diverged_if_known is None:
        return view.server.phase is Phase.PRIMARY or was_primary(view.server.control)
    return diverged_if_known
