"""Defines the jobs of a point-in-time recovery, and the request for one, as values."""

from dataclasses import dataclass
from datetime import datetime

from pgctl.backup.rules.served import ServedTimeline
from pgctl.ha.types.jobs import Job, Owns
from pgctl.ha.types.view import MemberRequest
from pgctl.model.event_history.events import EventKind
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.wal.timelines import TimelineHistory


class Recover(Job, name="recover", owns=Owns.DATA, event=EventKind.RECOVER):
    """Recovers the data from the archive to the recovery target `to`, and starts it as a standby that stays there."""

    to: datetime
    line: TimelineHistory | None = None
    """The cluster's current timeline history. None: the backup is restored already, and only its replay is left."""
    served: tuple[ServedTimeline, ...] = ()
    """Which timelines the cluster has had, and since when."""
    timeline: int = 0
    """The number that was claimed for the restored data."""
    leader: Upstream | None = None
    """The server that is asked to archive its newest WAL first."""
    conf: ServerConfig = ServerConfig()
    other_members: tuple[str, ...] | None = None
    """One of these must serve as the leader when the present data are given up. It is None if they hold no commits."""

    @property
    def may_delete_first(self) -> bool:
        return self.line is not None and self.owns is Owns.DATA

    @property
    def recovery_target(self) -> str:
        return self.to.isoformat()


class RecoverBeside(Recover, name="recover", owns=Owns.NOTHING, event=EventKind.RECOVER, backs_off=False):
    """Recovers the only member of a cluster in a second directory, beside its running server.

    The server runs until the restored data are complete, and then restarts on them as a primary.
    """


@dataclass(frozen=True, slots=True)
class RecoverRequest(MemberRequest):
    """A request to recover this member's data to the time `to`."""

    to: datetime
    as_leader: bool = False
    """The member has accepted it as the leader and only member, so it is for the whole cluster."""
    fulfilled_by = (Recover,)
    detaches = True
    replaces_data = True
