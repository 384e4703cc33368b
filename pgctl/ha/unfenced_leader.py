"""This module delays a failover while the former leader's primary may still run without a fence. It does no I/O.

The end of a lease proves that a primary has stopped only if its fence was armed and alive. With synchronous replication that
does not matter, because the election keeps such a primary from committing. Otherwise a standby waits in three cases:

* Another member answers that its primary runs on this cluster's data.
* The former leader's last key showed a primary in a pause, which disarms the fence. Without its agent, or without the DCS,
  it does not learn that the pause is over. The wait lasts until that member shows that its primary has stopped.
* No agent listens on the former leader's host, and its server still streams to this standby. The fence would have ended
  that stream, so it has died too. Behind a firewall that rejects packets, this wait lasts until the stream times out.

A switchover waits too, but a requested failover does not, because a lost host never answers. The premises: this agent has
run since before the leader lock vanished, and a fence dies with its agent only while every candidate streams directly from
that server. Only the watchdog covers the other cases.
"""

from pgctl.ha import early_loss
from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.types.view import ReadView
from pgctl.ha.vacancy import Vacancy
from pgctl.model.failover import data_assessment
from pgctl.model.members.member import DOWN_STATES


def may_commit(view: ReadView) -> bool:
    """Returns whether the former leader may still acknowledge commits although its lease has ended."""
    if view.cluster.synchronous or remote_primary.standby_cluster(view) is not None:
        return False
    own_members = (peer for peer in view.peers or () if not data_assessment.is_foreign(view.cluster, peer.identifier))
    # A leader that has shut down to hand over reports the role of a primary until it notices that its lock is gone.
    if any(peer.reachable and peer.primary and not peer.report.shutdown_lsn for peer in own_members):
        return True
    vacancy = view.recall(Vacancy)
    former_leader = vacancy.former_leader
    if former_leader in (None, view.me):
        return False
    answer = next((peer for peer in view.peers or () if peer.name == former_leader), None)
    is_unserved = answer is not None and answer.unserved
    if vacancy.was_paused_primary:
        # A server that hangs, or starts over after the crash of a backend, accepts writes again without its agent.
        may_come_back = answer is not None and not answer.reachable and answer.state not in DOWN_STATES
        # A refused connection shows nothing about the server. A firewall refuses too, and the stream then times out.
        return may_come_back or is_unserved or not early_loss.answers_or_has_stopped(view, former_leader)
    upstream = upstreams.observe(view).upstream
    streams_from_it = (
        upstream is not None and upstream.name == former_leader and view.server.replication_state == "streaming"
    )
    return streams_from_it and is_unserved
