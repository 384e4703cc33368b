"""Which of sixteen situations a view is: the first that holds picks the table that is tried after the guards.

Some are split by whether this member is the leader: what a leader does about a pause or a server that is down has nothing in
common with what others do. A standby cluster's leader keeps a standby, and so has a table of its own.
"""

from enum import StrEnum
from typing import Self

from pgctl.ha.derived import derived
from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.server import Phase


class Situation(StrEnum):
    """`meaning` says what holds in it, when none before it does."""

    meaning: str

    def __new__(cls, name: str, meaning: str) -> Self:
        member = str.__new__(cls, name)
        member._value_, member.meaning = name, meaning
        return member

    JOB = "job", "a job owns the server, such as a start, a promotion or a clone"
    RESTORED = "restored", "the data is at a recovery target, or point-in-time recovery is requested"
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
    """Total: every view is exactly one of the sixteen."""
    cluster = view.cluster
    if view.busy:
        return Situation.JOB
    if cluster_facts.detached(view):
        return Situation.RESTORED
    if cluster is None:
        return Situation.CUT
    leading = cluster.leader_name == view.me
    if cluster_facts.paused(view):
        return Situation.PAUSED if leading else Situation.RESTING
    if cluster_facts.foreign_data(view):
        return Situation.ALIEN if cluster_facts.alien_data(view) else Situation.UPGRADE
    if backup_facts.to_be_recovered(view):
        return Situation.BACKUP
    if view.server.phase is Phase.EMPTY:
        return Situation.EMPTY
    if not view.server.running:
        return Situation.LAME if leading else Situation.DOWN
    if cluster.leader is None:
        return Situation.RACE if cluster.known_identifier else Situation.UNRECORDED
    if not leading:
        return Situation.FOLLOW
    return Situation.LEAD if remote_primary.section(view) is None else Situation.STANDBY_LEAD
