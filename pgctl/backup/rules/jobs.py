"""The jobs of a point-in-time recovery, and the request for one, as values."""

from dataclasses import dataclass
from datetime import datetime

from pgctl.backup.rules.served import Serving
from pgctl.ha.types.jobs import Job, Owns
from pgctl.ha.types.view import MemberRequest
from pgctl.model.event_history.events import EventKind
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.wal.timelines import TimelineHistory


class Recover(Job, name="recover", owns=Owns.DATA, event=EventKind.RECOVER):
    """Recovers the data from the archive to the recovery target `to`, and starts it as a standby that stays there.

    `line` None: the backup is restored already, and only has to be recovered. `leader` is to archive what it has.
    """

    to: datetime
    line: TimelineHistory | None = None
    """The timelines that led to today."""
    served: tuple[Serving, ...] = ()
    timeline: int = 0
    """The number that was claimed for the restored data."""
    leader: Upstream | None = None
    conf: ServerConfig = ServerConfig()

    @property
    def may_delete_first(self) -> bool:
        return self.line is not None and self.owns is Owns.DATA

    @property
    def recovery_target(self) -> str:
        return self.to.isoformat()


class RecoverBeside(Recover, name="recover", owns=Owns.NOTHING, event=EventKind.RECOVER, backs_off=False):
    """For the leader of a cluster of one: the server runs until the data is complete, and then starts on it as a primary."""


@dataclass(frozen=True, slots=True)
class RecoverRequest(MemberRequest):
    """A request to recover this member's data to the time `to`."""

    to: datetime
    fulfilled_by = (Recover,)
    detaches = True
