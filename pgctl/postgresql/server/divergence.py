"""Compares the local WAL with another server's: whether it has diverged, and what only this server has."""

from pgctl.model.event_history.events import LostWal
from pgctl.model.server import agent_files
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import ControlData
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Parting, TimelineHistory
from pgctl.postgresql import kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import rewind_undo
from pgctl.postgresql.process import controldata, rewinding
from pgctl.postgresql.wal import cluster_timelines, resets, same_log, waldump
from pgctl.postgresql.wal import timeline_history as timeline_histories
from pgctl.postgresql.wal.upstream_queries import Refused
from pgctl.primitives.units import Instant


def upstream_history(instance: Instance, upstream: Upstream, replayed: Lsn | None, deadline: Instant) -> TimelineHistory:
    """Returns another server's timeline and history, with whether and how the local WAL has diverged. Raises ServerError.

    `replayed` is the replay position of a local standby that receives nothing.
    """
    history, flushed = timeline_histories.remote_with_end(instance, upstream, controldata.identifier(instance), deadline)
    if rewinding.was_interrupted(instance.data_dir):
        return history._replace(parted=rewind_undo.parting(instance.data_dir, history))
    control = controldata.read(instance)
    by_reset = _parting_by_reset(instance, upstream, control, deadline)
    return history._replace(
        parted=by_reset or same_log.find_divergence(instance, upstream, history, flushed, control, replayed, deadline)
    )


def _parting_by_reset(
    instance: Instance, upstream: Upstream, control: ControlData | None, deadline: Instant
) -> Parting | None:
    """Returns how the two servers differ because one of them was reset with pg_resetwal, or None.

    The result is WAL_RESET if the upstream was reset, and so may have lost commits that the local data have. It is UNSEEN if
    only the local data were reset: they have then diverged in a way that pg_rewind does not see.

    None lets the standby connect to the upstream, so ServerError is raised if the upstream has not answered. A refusal
    counts as no reset, but it does not release data that are held back.
    """
    is_held_back = kept_files.exists(instance.data_dir, agent_files.HELD_BACK)
    if not is_held_back and (control is None or control.redo_lsn is None):
        return None  # data without a known checkpoint cannot be compared, and must still be replaceable
    try:
        if resets.upstream_was_reset(instance, upstream, control, deadline):
            return Parting.WAL_RESET
        return Parting.UNSEEN if resets.was_reset_only_here(instance, upstream, control, deadline) else None
    except Refused:  # `missing_wal.find` then reports nothing either
        if is_held_back:
            raise
        return None


def own_wal(instance: Instance, source: Upstream, deadline: Instant) -> LostWal | None:
    """Returns the size and the commits of the local WAL that is not in `source`'s history, or None. Raises ServerError."""
    control = controldata.read(instance)
    if control is None:
        return None
    source_history = timeline_histories.remote(instance, source, control.system_identifier, deadline)
    timeline = cluster_timelines.end_of_wal(instance, control).timeline
    local_history = timeline_histories.local(instance, timeline) or TimelineHistory(timeline)
    ranges = timelines.diverged_ranges(local_history, source_history)
    parts = [
        waldump.measure_own_branch(instance, part, [later.timeline for later in ranges[index + 1 :]], deadline)
        for index, part in enumerate(ranges)
    ]
    return LostWal(sum(part.size for part in parts), sum(part.commits or 0 for part in parts)) if parts else None
