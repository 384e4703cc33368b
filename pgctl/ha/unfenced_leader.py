"""This module delays a failover while the former leader's primary may still run without a fence. It does no I/O.

The end of a lease proves that a primary has stopped only if its fence was armed and alive. With synchronous replication that
does not matter, because the election keeps such a primary from committing. Otherwise a standby waits in two cases:

* The former leader's last key showed a primary in a pause, which disarms the fence. Without its agent, or without the DCS,
  it does not learn that the pause is over. The wait lasts until that member shows that its primary has stopped.
* No agent listens on the former leader's host, and its server still streams to this standby. The fence would have ended
  that stream, so it has died too.

A requested failover does not wait, because a lost host never answers. The premises: this agent has run since before the
leader lock vanished, and a fence does not die with its agent while that host is partitioned. Only the watchdog covers that.
"""

from pgctl.ha import early_loss
from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.types.view import ReadView
from pgctl.ha.vacancy import Vacancy


def may_commit(view: ReadView) -> bool:
    """Returns whether the former leader may still acknowledge commits although its lease has ended."""
    vacancy = view.recall(Vacancy)
    former_leader = vacancy.former_leader
    if former_leader in (None, view.me) or view.cluster.synchronous or remote_primary.standby_cluster(view) is not None:
        return False
    if vacancy.was_paused_primary:
        return not early_loss.answers_or_has_stopped(view, former_leader)
    upstream = upstreams.observe(view).upstream
    streams_from_it = (
        upstream is not None and upstream.name == former_leader and view.server.replication_state == "streaming"
    )
    return streams_from_it and any(peer.name == former_leader and peer.unserved for peer in view.peers or ())
