"""Compares the local WAL with another server's: whether it has diverged, and what only this server has."""

from pgctl.model import timeline as timelines
from pgctl.model.events import LostWal
from pgctl.model.lsn import Lsn
from pgctl.model.server_config import Upstream
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, rewinding
from pgctl.postgresql.wal import same_log, waldump
from pgctl.postgresql.wal import timeline_history as timeline_histories
from pgctl.primitives.units import Instant


def upstream_history(instance: Instance, upstream: Upstream, replayed: Lsn | None, deadline: Instant) -> TimelineHistory:
    """See `Server.upstream_history`."""
    found = timeline_histories.remote(instance, upstream, controldata.identifier(instance), deadline)
    if rewinding.cut_short(instance.data_dir):
        return found._replace(parted=rewinding.parting(instance.data_dir, found.timeline))
    control = controldata.read(instance)
    return found._replace(parted=same_log.parting(instance, upstream, found, control, replayed, deadline))


def own_wal(instance: Instance, source: Upstream, deadline: Instant) -> LostWal | None:
    """See `Server.own_wal`."""
    control = controldata.read(instance)
    if control is None:
        return None
    history = timeline_histories.remote(instance, source, control.system_identifier, deadline)
    line = control.last_timeline
    own = timeline_histories.local(instance, line)
    parted = own is not None and own.switches and not timelines.agree(own, history)
    fork = own.switches[-1].lsn if own is not None and parted else timelines.fork_point(history, line)
    return None if fork is None else waldump.measure_own_branch(instance, line, fork, deadline)
