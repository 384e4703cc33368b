"""This module keeps a standby from connecting to a primary on which pg_resetwal may have been run. It does no I/O.

A stream begins at the start of a segment, and PostgreSQL writes it over what the standby has there. After a reset that is
other WAL, and the only copy of the lost commits is destroyed. So a standby that has lost its stream while an operator may be
at work on the primary is left without an upstream, until its agent has compared the two servers. If that finds a reset, the
standby is held back (`divergence.is_held_back`).

A primary that its agent restarts is not checked, because commits would wait for that. A known weakness: PostgreSQL connects
again after wal_retrieve_retry_interval, so the agent must see the end of the stream before the primary is back.
"""

from dataclasses import replace

from pgctl.ha.failover import failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered import vacancy
from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.members.member import State
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import Phase


def standby_conf(view: View) -> ServerConfig:
    """Returns the configuration of the standby that runs here. It has no upstream while a comparison is outstanding.

    In a pause a primary may return without a leader lock, so the upstream is remembered as `withheld`. Otherwise the standby
    gets an upstream again only once it knows of a leader, as `failover.vote` requires.
    """
    conf = upstreams.standby_conf(view)
    if conf.upstream is None or not was_read(view) or not _must_compare_first(view, conf.upstream):
        return conf
    return replace(conf, upstream=None, withheld=conf.upstream if view.settings.pause else None)


def upstream_without_lock(view: ReadView) -> Upstream | None:
    """Returns the server to compare with in a pause that has no leader. Returns None during an election."""
    is_needed = _has_no_stream(view) and not failover_requests.is_due(view)
    return upstreams.observe(view).upstream if is_needed else None


def _must_compare_first(view: ReadView, upstream: Upstream) -> bool:
    """Returns whether the standby must not connect to `upstream` until its agent has compared the two servers."""
    leader = view.cluster.leader_name
    upstream_is_a_standby = leader not in (None, upstream.name)
    was_compared = view.upstream_history is not None
    if not _has_no_stream(view) or was_compared or upstream_is_a_standby:
        return False
    if view.server.detached:
        # The standby has no upstream now. It stays without one if the upstream has failed to answer, if there is no leader,
        # or if the leader may be under repair.
        upstream_did_not_answer = view.upstream_history_read  # its history was asked for, and there is none
        return upstream_did_not_answer or leader is None or _operator_may_be_at_work(view)
    # The standby still has its upstream. It keeps it if a requested switchover or failover is due.
    return _operator_may_be_at_work(view) and not failover_requests.is_due(view)


def _has_no_stream(view: View) -> bool:
    """Returns whether a standby runs here and does not stream. The members of a standby cluster are exempt."""
    is_standby_without_stream = view.server.phase is Phase.STANDBY and view.server.replication_state != "streaming"
    return is_standby_without_stream and remote_primary.standby_cluster(view) is None


def _operator_may_be_at_work(view: ReadView) -> bool:
    """Returns whether an operator may be repairing the primary, because no agent is about to start or replace it."""
    if view.settings.pause:
        return True
    if view.cluster.leader is None:
        # An election would have ended within a TTL, unless a leader continues without the lock, in failsafe mode.
        return vacancy.duration(view) > view.settings.ttl and not failsafe.is_any_member_bound(view)
    leader = view.cluster.leader_member
    return leader is not None and leader.state in (State.STOPPED, State.START_FAILED)
