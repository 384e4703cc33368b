"""`DataReplacement` replaces the local data, and keeps those that no other member may have.

The new data are a copy of another member (`clone`), or of an earlier moment from an archive, restored in place of the
stopped server's data or beside a running server. For the job thread.
"""

import logging
from datetime import datetime

from pgctl.model.server_config import ServerConfig, Upstream
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.operations import recover, recover_beside, recovery_backup, restored_by_hand, set_aside
from pgctl.postgresql.operations.recovery_backup import Restore
from pgctl.postgresql.process import controldata
from pgctl.postgresql.process import postmaster as postmasters
from pgctl.postgresql.server.running import RunningServer
from pgctl.postgresql.server.transitions import Operation
from pgctl.postgresql.upgrade import place
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)


class DataReplacement(RunningServer):
    """Replaces the data of one data directory."""

    def check_set_aside(self, *, required: bool) -> bool:
        """Whether the data directory can be set aside. With `required` raises ServerError if it cannot."""
        try:
            set_aside.check(self._instance.data_dir)
        except ServerError as error:
            if required:
                raise
            log.warning("%s", error)
            return False
        return True

    def keep_data(self) -> None:
        """Marks the data to be set aside when another member's replace them, unless this member leads again. Raises
        ServerError.
        """
        files.write(set_aside.mark(self._instance.data_dir), "")

    def set_data_aside(self, reason: str, *, required: bool, former: bool = False) -> str:
        """Renames the data directory, which may hold data that no other member has. Returns its new path.

        `former` names it as a former major version's, which `data_upgrade.remove_former` will remove.

        If renaming is impossible it raises ServerError with `required`, and otherwise returns an empty text.
        """
        self._require(Operation.REMOVE)
        postmasters.end_orphans(self._instance)
        try:
            name = f"pg{files.known_major(self._instance.data_dir)}" if former else set_aside.DIVERGED
            kept = set_aside.rename(self._instance.data_dir, reason, self._instance.clock.wall(), name)
        except ServerError as error:
            if required:
                raise
            log.warning("%s", error)
            return ""
        self._state.problem = ""
        return str(kept)

    def prepare_restore(self, to: datetime, line: TimelineHistory, leader: Upstream | None) -> Restore:
        """Chooses the backup for that moment in this timeline history. Changes nothing locally. Raises NotBegun."""
        instance = self._configured()
        return recovery_backup.prepare(instance, to, line, leader, controldata.identifier(self._instance))

    def restore(self, wanted: Restore, reason: str) -> None:
        """Replaces the data of the stopped server by a backup, for `replay`. Raises ServerError; the data is then as it was,
        or gone, and can be cloned.
        """
        self._require(Operation.REMOVE)
        postmasters.end_orphans(self._instance)
        recover.restore(self._configured(), wanted, reason)
        self._state.problem = ""

    def replay(self, conf: ServerConfig, timeline: int, *, by_hand: bool = False) -> None:
        """Recovers restored data to their target, and begins `timeline`. Leaves the server stopped.

        `by_hand` means that an operator restored them and configured the recovery. It may be repeated after an interruption,
        or after WAL was missing. Raises ServerError.
        """
        instance = self._configured(conf)
        postmasters.stop(instance)
        (restored_by_hand.recover if by_hand else recover.replay)(instance, conf, timeline)

    def settle(self) -> None:
        """Cleans up after an interrupted upgrade or restore when an agent starts. Raises ServerError only for an upgrade."""
        place.settle(self._instance, keep_copy=True)
        try:
            recover_beside.settle(self._instance)
        except ServerError as error:
            log.warning("%s", error)

    def check_beside(self) -> None:
        """Raises NotBegun if nothing can be restored beside the running server."""
        recover_beside.check(self._instance.data_dir)

    def restore_beside(self, wanted: Restore, conf: ServerConfig, timeline: int) -> None:
        """Restores and recovers into a directory beside the data, while the server runs. Raises ServerError."""
        recover_beside.restore(self._configured(conf), wanted, conf, timeline)

    def change_over(self, reason: str) -> str:
        """Replaces the stopped server's data with those restored beside them. Returns where the old data are kept.

        Raises ServerError; the old data are then unchanged, or set aside.
        """
        self._require(Operation.REMOVE)
        recover_beside.mark_replaced(self._instance.data_dir)
        try:
            kept = self.set_data_aside(reason, required=True)
        except ServerError:
            recover_beside.unmark_replaced(self._instance.data_dir)
            raise
        recover_beside.move_in(self._instance)
        return kept
