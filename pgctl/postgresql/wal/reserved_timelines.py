"""History files of timelines that are passed over: how a server is made to leave a number alone that another has claimed.

PostgreSQL opens the first timeline of which it finds no history file. A file that holds a comment and no ancestor is one,
and no standby can follow such a timeline. It is needed as long as a standby may come from an older timeline, for it asks for
the history of every number on its way; and it must not be there when its timeline turns out to be real. So it is taken away
again while no later history is there: then the promotion that wanted it has not been.

Archives. A standby that follows by the archive alone needs the file as well, and an archive that holds the real one must not
be given this one, for then archiving would stand still. So it is archived where restore_command says that there is none.
Without a restore_command that is unknown, and it is not archived: then such a follower does not find a timeline after a
skipped one, and wants recovery_target_timeline with its number. Source: PostgreSQL 15, timeline.c, findNewestTimeLine; 26.3
Continuous Archiving.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from pgctl.errors import ServerError
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import archive, cluster_timelines
from pgctl.units import Instant

TEXT = "# claimed by another member's promotion; nothing of this timeline is known here\n"
_ASK_WITHIN = 10.0
"""Seconds for the archive to say whether it has a file; PostgreSQL itself asks it for WAL next."""
_ASKED = "pg_wal/pgctl_asked"
_COMMANDS = "SELECT current_setting('archive_mode'), current_setting('restore_command')"


def missing_files(instance: Instance, current: int, timeline: int) -> tuple[str, ...]:
    """Names of the history files that are missing for `timeline` to be the next one after `current`; none for 0."""
    names = (f"{skipped:08X}.history" for skipped in range(current + 1, timeline))
    return tuple(name for name in names if not (instance.wal_dir / name).exists())


def free_in_archive(instance: Instance, command: str, timeline: int, deadline: Instant) -> int:
    """The first number from `timeline` on of which the archive has no history: not only members may archive there.

    An archive that does not answer in time is asked no further. `command`: restore_command; empty: there is no archive.
    """
    until = Instant(min(deadline, instance.clock.now() + _ASK_WITHIN))
    while command and instance.clock.now() < until and _archived(instance, command, f"{timeline:08X}.history", until):
        timeline += 1
    return timeline


def missing_in_archive(instance: Instance, names: Sequence[str], deadline: Instant) -> tuple[str, ...]:
    """The files of `names` that must be archived: the server archives, and its restore_command does not find them.

    None if the server cannot be asked for its commands.
    """
    mode, command = "off", ""
    if names:
        with suppress(ServerError), connection.local(instance, "promotion", deadline) as conn:
            mode, command = conn.row(_COMMANDS, None, deadline)
    until = Instant(min(deadline, instance.clock.now() + _ASK_WITHIN))
    return tuple(name for name in names if mode != "off" and command and not _archived(instance, command, name, until))


def _archived(instance: Instance, command: str, name: str, until: Instant) -> bool:
    """True also if the archive does not answer in time: a placeholder must not meet the real file."""
    path = instance.data_dir / _ASKED
    text = archive.with_names(cluster_timelines.unguarded(command), path=_ASKED, name=name, r="0" * 24)
    try:
        done = instance.run(["/bin/sh", "-c", text], until, cwd=instance.data_dir)
        return done.ok and path.exists()
    except ServerError:
        return True
    finally:
        with suppress(OSError):
            path.unlink(missing_ok=True)


def write_files(instance: Instance, names: Iterable[str], to_archive: Iterable[str]) -> None:
    """Writes the files, and marks those `to_archive` as ready for the archiver. Raises ServerError."""
    for name in names:
        files.write(instance.wal_dir / name, TEXT)
    for name in to_archive:
        files.write(instance.wal_dir / "archive_status" / f"{name}.ready", "")


def remove_unneeded(instance: Instance) -> None:
    """Removes placeholders after which no later timeline is known here, as the timeline of such a number may be real."""
    histories = sorted(instance.wal_dir.glob("????????.history"))
    while histories and files.read_text(histories[-1]) == TEXT:
        path = histories.pop()
        files.remove_if_there(path)
        for state in ("ready", "done"):
            files.remove_if_there(path.parent / "archive_status" / f"{path.name}.{state}")
