"""Every view is in exactly one of seventeen situations, and the situation picks the table that is tried after the guards.

A rule's id begins with the name of its situation, as in `lame.90`. Logs, metrics and the event history contain those ids,
so the names cannot change. Four of them need an explanation:

* `lame`: this member is the leader, but its server does not run, so the cluster accepts no writes. Think of a lame duck,
  who holds the office and cannot act. The server has crashed, or was stopped for a switchover.
* `cut`: this member is cut off from the DCS. It cannot tell whether the DCS is down or the network is partitioned.
* `resting`: the cluster is paused (in maintenance mode), and this member is not the leader. Its agent leaves the server
  alone unless an operator requests something. The leader of a paused cluster is in the situation `paused`.
* `alien`: the data directory belongs to another cluster, as its system identifier shows. The agent must not touch it.

A pause and a stopped server have two situations each, because the leader and the other members react to them in entirely
different ways. The leader of a standby cluster runs a standby, so it has a situation of its own too.
"""

from enum import StrEnum
from typing import Self

from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.derived import derived
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import HandoverReport


class Situation(StrEnum):
    """The situations are tried from top to bottom, and the first one whose `meaning` holds is the view's."""

    meaning: str

    def __new__(cls, name: str, meaning: str) -> Self:
        member = str.__new__(cls, name)
        member._value_ = name
        member.meaning = meaning
        return member

    JOB = "job", "a job owns the server, such as a start, a promotion or a clone"
    RESTORED = "restored", "the data is at a recovery target, or point-in-time recovery is requested"
    RESIGNING = "resigning", "the DCS cannot be read, and the leader has stopped its server to hand over"
    CUT = "cut", "the DCS cannot be read"
    PAUSED = "paused", "the cluster is paused, and this member holds the leader lock"
    RESTING = "resting", "the cluster is paused, and this member does not hold the leader lock"
    UPGRADE = "upgrade", "the data is of another major version than the cluster's"
    ALIEN = "alien", "the data is another cluster's"
    BACKUP = "backup", "a backup was restored here by hand, and no other member is the leader"
    EMPTY = "empty", "there is no data directory"
    LAME = "lame", "this member holds the leader lock, and its server does not run"
    DOWN = "down", "the server does not run"
    UNRECORDED = "unrecorded", "there is no leader, and the DCS does not know the cluster"
    RACE = "race", "there is no leader"
    LEAD = "lead", "this member holds the leader lock"
    STANDBY_LEAD = "standby_lead", "this member holds the leader lock of a standby cluster"
    FOLLOW = "follow", "another member is the leader"


@derived
def situation(view: View) -> Situation:
    """Returns the situation that the view is in."""
    cluster = view.cluster
    if view.busy:
        return Situation.JOB
    if cluster_facts.detached(view):
        return Situation.RESTORED
    if cluster is None:
        return _situation_without_dcs(view)
    is_leader = cluster.leader_name == view.me
    if cluster_facts.paused(view):
        return Situation.PAUSED if is_leader else Situation.RESTING
    if cluster_facts.foreign_data(view):
        return Situation.ALIEN if cluster_facts.is_data_of_unrelated_cluster(view) else Situation.UPGRADE
    if backup_facts.to_be_recovered(view):
        return Situation.BACKUP
    if view.server.phase is Phase.EMPTY:
        return Situation.EMPTY
    if not view.server.running:
        return Situation.LAME if is_leader else Situation.DOWN
    return _situation_of_running_server(view, cluster, is_leader=is_leader)


def _situation_without_dcs(view: View) -> Situation:
    is_stopped_for_candidate = view.recall(HandoverReport).is_under_way and view.server.phase is Phase.DOWN
    return Situation.RESIGNING if is_stopped_for_candidate and view.lease.seconds_left(view.now) > 0 else Situation.CUT


def _situation_of_running_server(view: View, cluster: Cluster, *, is_leader: bool) -> Situation:
    if cluster.leader is None:
        return Situation.RACE if cluster.known_identifier else Situation.UNRECORDED
    if not is_leader:
        return Situation.FOLLOW
    return Situation.LEAD if remote_primary.standby_cluster(view) is None else Situation.STANDBY_LEAD
