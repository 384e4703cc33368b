"""Whether the data here lies on the leader's branch of history. Pure.

`model.wal.timelines` says how branches are compared.
"""

from pgctl.ha.types.view import View
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, Phase
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import Parting

_WAS_PRIMARY = ("shut down", "shutting down", "in production", "in crash recovery")
AFTER_RESET = "pg_resetwal was run on the primary's data, so this member may have commits that the primary has lost"


def was_primary(control: ControlData | None) -> bool:
    """Whether a stopped server last ran as a primary."""
    return control is not None and control.state in _WAS_PRIMARY


def diverged(view: View) -> bool | None:
    """True or False once the leader's history is known; None before.

    A crashed primary without WAL from beyond the fork can follow. pg_rewind would first let it recover by itself, and so
    write WAL before the fork that the leader lacks, where pg_rewind does not look. If the end of its WAL is unknown and its
    timeline is another than the leader's, it counts as diverged, though that may be `unproven`. A standby replays all WAL
    that it has.
    """
    history, server = view.upstream_history, view.server
    if history is None:
        return None
    if history.parted:
        return True
    if server.phase is Phase.STANDBY:
        if server.timeline is None or server.replay_lsn is None:
            return None
        return not timelines.can_follow(history, server.timeline, server.replay_lsn)
    control = server.control
    if control is None:
        return None
    if control.state == "shut down":
        # The checkpoint record starts at checkpoint_lsn and ends beyond it.
        end = type(control.checkpoint_lsn)(control.checkpoint_lsn + 1)
        return not timelines.can_follow(history, control.checkpoint_timeline, end)
    wal = None if server.wal_end == UNKNOWN_END else server.wal_end
    follows = wal is not None and timelines.can_follow(history, wal.timeline, wal.lsn)
    if was_primary(control) and not server.to_recover:  # a backup says so too
        return control.last_timeline != history.timeline and not follows
    if wal is not None and not follows:
        return True
    reached, line = control.minimum_recovery_lsn, control.minimum_recovery_timeline
    if not reached or not line:
        return not timelines.can_follow(history, control.checkpoint_timeline, control.checkpoint_lsn)
    return not timelines.can_follow(history, line, reached)


def is_unproven(view: View) -> bool:
    """Whether a crashed primary counts as diverged, and may yet have nothing that the leader's history lacks."""
    history, control = view.upstream_history, view.server.control
    if view.server.phase is not Phase.DOWN or history is None or control is None or control.state == "shut down":
        return False
    if history.parted or not was_primary(control) or not diverged(view):
        return False
    return timelines.can_follow(history, control.last_timeline, control.checkpoint_lsn)


def unseen_by_rewind(view: View) -> bool:
    """Whether pg_rewind would take both histories for one, and miss differences. Then only a reinitialization helps."""
    return view.upstream_history is not None and view.upstream_history.parted in (Parting.UNSEEN, Parting.HALF_REWOUND)


def half_rewound(view: View) -> bool:
    """Whether a rewind was interrupted: the data are neither the old ones nor the leader's."""
    return view.upstream_history is not None and view.upstream_history.parted is Parting.HALF_REWOUND


def upstream_was_reset(view: View) -> bool:
    """Whether pg_resetwal has been run on the leader's data, which may therefore lack commits that the data here have."""
    return view.upstream_history is not None and view.upstream_history.parted is Parting.WAL_RESET


def held_back(view: View) -> bool:
    """Returns whether the data here must get no WAL. That lasts until an upstream answers that was not reset."""
    return view.server.held_back if view.upstream_history is None else upstream_was_reset(view)


def holds_own_wal(view: View) -> bool:
    """Whether the data may hold WAL that the leader's history lacks; asked before they are replaced. Half rewound data are
    useless.
    """
    if half_rewound(view):
        return False
    found = diverged(view)
    return (view.server.phase is Phase.PRIMARY or was_primary(view.server.control)) if found is None else found
