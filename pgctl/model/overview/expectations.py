"""This module says what is expected of each member, and from which member it gets its WAL. It does no I/O.

PostgreSQL connects to its upstream only when it has replayed all WAL that it has. So a delayed standby does not stream after
a restart or a switchover, until the delay has passed. pgctl's agent reports the delay. Patroni does not, and its standby
only shows that it has WAL left to replay.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from pgctl.model.members.member import Member, State, slot_name
from pgctl.model.overview import agent_advice
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster

if TYPE_CHECKING:  # `pgctl list` in a pipe asks no member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus


class Expected(Enum):
    """What a healthy member does, given its role and its settings."""

    PRIMARY = auto()
    STREAMS = auto()
    DRAINED = auto()
    """It is taken out of service. It streams for as long as its host is up, and its host may go down."""
    DELAYED = auto()
    """It holds WAL back on purpose, and streams again once it has replayed that."""
    FOLLOWS_ARCHIVE = auto()
    OTHER_VERSION = auto()
    """An upgrade keeps its data at another major version."""
    UNKNOWN = auto()
    """It runs Patroni and does not stream, perhaps because it is delayed."""

    @property
    def is_to_stream(self) -> bool:
        return self in (Expected.STREAMS, Expected.DRAINED)


def of_member(cluster: Cluster, member: Member, answer: PeerStatus | None = None) -> Expected:
    """Returns what is expected of a member, by its key and by its answer if it has given one."""
    is_leader = member.name == cluster.leader_name
    remote_primary = cluster.settings.standby_cluster
    if is_leader and remote_primary is None:
        return Expected.PRIMARY
    if cluster.upgrade.is_upgrade_subscriber(member.name):
        return Expected.OTHER_VERSION
    runs_without_stream = member.state == State.RUNNING and not membership.is_streaming(member)
    if runs_without_stream and member.delayed_by > 0:
        return Expected.DELAYED
    # The leader of a standby cluster without a host or port to stream from can only read the archive.
    has_no_remote_server = is_leader and remote_primary is not None and not (remote_primary.host or remote_primary.port)
    if member.tags.nostream or has_no_remote_server:
        return Expected.FOLLOWS_ARCHIVE
    may_hide_delay = runs_without_stream and _may_run_patroni(cluster, member, answer)
    if may_hide_delay and _may_have_wal_to_replay(cluster, member, answer):
        return Expected.UNKNOWN
    return Expected.DRAINED if member.name in cluster.drains else Expected.STREAMS


def _may_run_patroni(cluster: Cluster, member: Member, answer: PeerStatus | None) -> bool:
    """Returns whether the member may have a delay that it does not report.

    A key of Patroni 4.1.0 looks like one of pgctl. So that is assumed of a member with the tag of a delayed standby, unless
    it reports a problem.
    """
    if answer:
        return answer.patroni
    return agent_advice.PATRONI in agent_advice.programs(cluster, member.name) or (
        member.tags.nofailover and not member.problems
    )


def _may_have_wal_to_replay(cluster: Cluster, member: Member, answer: PeerStatus | None) -> bool:
    """Returns whether a standby of Patroni may not have needed its upstream yet.

    A standby whose replay is known to be paused or delayed does not count. For any other, the first evidence decides:

    1. Its receive and replay positions differ. It has WAL to replay if it has received more. Right after a restart only its
       former key shows how much that is.
    2. Its key has a replay position, as from Patroni 4.1 on. A server has no receive position until it first asks its
       upstream for WAL, and only that key shows this: a REST answer repeats the replay position instead.
    3. A guess. The tag nofailover suggests a delayed standby, and so does WAL that it has confirmed and not replayed.
    """
    if answer is not None and answer.replay_held:
        return False
    received = answer.received if answer else member.receive_lsn
    if answer and answer.received == answer.replayed:
        received = max(filter(None, (received, member.receive_lsn)), default=None)
    replayed = answer.replayed if answer else member.replay_lsn
    if received and replayed and received != replayed:
        return received > replayed
    if member.replay_lsn:
        return member.receive_lsn is None
    confirmed = cluster.status.slots.get(slot_name(member.name), 0)
    return member.tags.nofailover or (replayed is not None and confirmed > replayed)


def upstream(cluster: Cluster, member: Member) -> str | None:
    """Returns the member from which a standby streams. It is None for the leader, with `nostream`, and without a leader."""
    if member.name == cluster.leader_name or member.tags.nostream:
        return None
    preferred_upstream = cluster.member(member.tags.replicatefrom or "")
    if preferred_upstream is None or preferred_upstream.name == member.name:
        return cluster.leader_name
    if not preferred_upstream.drained:
        return preferred_upstream.name
    # Patroni knows no drains, so it keeps following a drained member.
    runs_patroni = agent_advice.programs(cluster, member.name) == (agent_advice.PATRONI,)
    return preferred_upstream.name if runs_patroni else cluster.leader_name
