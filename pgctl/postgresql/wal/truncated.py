"""Repairs the WAL segments of a stopped standby that a power cut has left too short.

PostgreSQL takes a segment that exists to have its full size, and even recycles a short one. The WAL receiver writes into it,
but replay cannot read the incomplete last page, and ends the stream each time. No byte of WAL is removed here, and the
standby fetches the missing part again.

Source: PostgreSQL 15, xlog.c (XLogFileInitInternal), xlogrecovery.c (XLogPageRead).
"""

import logging
import os

from pgctl.model.server.server_state import ControlData
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments

log = logging.getLogger(__name__)


def repair(instance: Instance, control: ControlData) -> None:
    """Removes empty segments, and fills short ones with zeros. A failure is only logged.

    A segment that waits for the archiver stays as it is, so that the damage is not hidden from the archive.
    """
    wal_dir = str(instance.wal_dir)
    for name in segments.names(instance):
        path = f"{wal_dir}/{name}"  # with thousands of segments, a Path for each would cost more than its system call
        try:
            size = os.path.getsize(path)
            if size >= control.wal_segment_size or (instance.wal_dir / "archive_status" / f"{name}.ready").exists():
                continue
            log.warning("WAL segment %s has only %d bytes: the standby fetches it again if it needs it", name, size)
            if size:
                os.truncate(path, control.wal_segment_size)
            else:
                os.unlink(path)
        except OSError as error:
            log.warning('could not check or repair "%s": %s', path, error.strerror)
