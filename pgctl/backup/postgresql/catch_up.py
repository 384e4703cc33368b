"""Has a running standby replay the WAL that the repositories have beyond its own, before an emergency promotion.

PostgreSQL would wait for a restore_command that hangs, and would not say which WAL it has skipped. So the agent lists the
repositories once, and fetches the segments itself. It *offers* each to the server in a local directory, from which
restore_command only has to move it. An *omission* is a sentence for the operator about WAL that was not replayed.
"""

import logging
import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pgctl.backup import contents, continuation, continuity, inventory
from pgctl.backup.continuation import Continuation
from pgctl.backup.continuity import Wal
from pgctl.backup.inventory import AskPgBackRest
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.wal_files import WalFiles
from pgctl.model.features.backups import Ordinal
from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Positions
from pgctl.model.values import json_values
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import promote
from pgctl.postgresql.process import holdups, postmasters
from pgctl.postgresql.server import Server
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import reserved_timelines, segments, timeline_history
from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Seconds, show_bytes, show_duration, show_moment

log = logging.getLogger(__name__)

SILENT_AFTER = Seconds(5.0)
"""Seconds without a first answer, or without a byte of a segment, after which a repository is given up."""
_STALLED_AFTER = 60.0
"""Seconds for which the server's replay may stand still."""
_POLL_INTERVAL = Seconds(0.05)
_OFFER_DIRECTORY = agent_files.OFFERED_WAL.name
_RESTORE_COMMAND = f"test -f {_OFFER_DIRECTORY}/%f && mv {_OFFER_DIRECTORY}/%f %p"
_REPLAY_STATUS_SQL = """
SELECT (pg_last_wal_replay_lsn() - '0/0')::bigint, wait_event = 'RecoveryRetrieveRetryInterval'
FROM pg_stat_activity WHERE backend_type = 'startup'"""


class _Listing(NamedTuple):
    """This is the WAL of one repository, with the histories of the later timelines that the standby may follow."""

    tool: PgBackRest
    files: WalFiles
    later_histories: tuple[TimelineHistory, ...]


def run(
    server: Server,
    conf: ServerConfig,
    ordinals: Iterable[Ordinal],
    may_follow: Callable[[int], bool],
    reconfigure: Callable[[ServerConfig], None],
) -> str:
    """Replays the later WAL. Returns sentences on what was replayed and what was left. Raises ServerError.

    `conf` has no upstream. `may_follow` says whether the standby may continue on a timeline. `reconfigure` has the running
    server use a configuration with another restore_command.
    """
    instance = server.configured(conf)
    before = server.positions(SILENT_AFTER)
    own_history = timeline_history.local_if_readable(instance, before.timeline or 0)
    if own_history is None or before.lsn is None:
        raise ServerError("the position of the server is not known")
    instance.progress("asking the backup repository for WAL")
    listings, omissions = _list_all(
        instance, ordinals, lambda timeline: timeline > own_history.timeline and may_follow(timeline)
    )
    later_histories = list(dict.fromkeys(history for listing in listings for history in listing.later_histories))
    archived = WalFiles()
    for listing in listings:
        archived |= listing.files
    to_replay = continuation.find(Wal(own_history, segments.size(instance)), before.lsn, later_histories, archived)
    after = before
    if to_replay.files:
        try:
            reconfigure(replace(conf, restore_command=_RESTORE_COMMAND, recovery_min_apply_delay="0"))
            omissions += _replay(instance, to_replay, [listing.tool for listing in listings])
            after = server.positions(SILENT_AFTER)
        finally:
            shutil.rmtree(instance.data_dir / _OFFER_DIRECTORY, ignore_errors=True)
            reconfigure(conf)
    omissions += to_replay.omissions
    for sentence in omissions:
        log.warning("%s", sentence)
    return _describe(before, after, omissions)


def _describe(before: Positions, after: Positions, omissions: list[str]) -> str:
    """Returns the report on how much WAL the server has replayed between two positions, and on what was omitted."""
    replayed_bytes = lsns.lag(after.lsn or Lsn(0), before.lsn or Lsn(0))
    if not replayed_bytes:
        return " ".join(omissions) or "The backup repository has no later WAL."
    last_commit, _parse_error = json_values.timestamp(after.replay_timestamp)
    until = "" if last_commit is None else f", up to a commit of {show_moment(last_commit)}"
    remarks = " ".join(omissions) or "Nothing was left there."
    return f"{show_bytes(replayed_bytes)} of WAL were replayed from the backup repository{until}. {remarks}"


def _list_all(
    instance: Instance, ordinals: Iterable[Ordinal], is_later: Callable[[int], bool]
) -> tuple[list[_Listing], list[str]]:
    """Lists the repositories at the same time. Returns the listings, and a sentence for each one that has failed."""
    calls = {ordinal: Call(partial(_list_repository, instance, ordinal, is_later), "listing") for ordinal in ordinals}
    listings = []
    failures = []
    for ordinal, call in calls.items():
        call.ended.wait()  # each of its commands has a deadline
        try:
            listings.append(call.result())
        except ServerError as error:
            name = "second backup repository" if ordinal is Ordinal.SECOND else "backup repository"
            failures.append(f"The {name} may have later commits, but could not be read: {error}.")
    return listings, failures


def _list_repository(instance: Instance, ordinal: Ordinal, is_later: Callable[[int], bool]) -> _Listing:
    """Lists the WAL of one repository, and reads the histories of the timelines that pass `is_later`. Raises ServerError."""
    tool = PgBackRest.of(instance, ordinal)
    _require_prompt_answer(tool)
    archive = tool.read_current()
    archived = contents.read_inventory(_ask_within(tool, contents.ANSWER_WITHIN), archive).files
    names = sorted(name for name in archived.histories if is_later(_timeline_in(name)))
    return _Listing(tool, archived, tuple(contents.read_history(tool.ask, archive, name) for name in names))


def _require_prompt_answer(tool: PgBackRest) -> None:
    """Raises ServerError unless the repository answers a small request soon, so that a dead one delays no promotion."""
    inventory.list_names(_ask_within(tool, SILENT_AFTER), "archive")


def _ask_within(tool: PgBackRest, timeout_s: float) -> AskPgBackRest:
    """Returns a function that runs pgBackRest with this timeout, in place of the long one that listings ask for."""
    return lambda arguments, _requested_timeout_s: tool.ask(arguments, timeout_s)


def _timeline_in(file_name: str) -> int:
    """Returns the timeline of a segment or history file, whose name begins with it in 8 hex digits."""
    return int(file_name[:8], 16)


def _replay(instance: Instance, to_replay: Continuation, tools: list[PgBackRest]) -> list[str]:
    """Fetches each file while the server replays the one before. Returns a sentence if a file could not be fetched."""
    offer_directory = (instance.data_dir / _OFFER_DIRECTORY).absolute()
    incoming = offer_directory / "incoming"
    omissions = []
    with files.writing(offer_directory), connection.local(instance, "promotion", instance.after(SILENT_AFTER)) as conn:
        incoming.mkdir(mode=0o700, parents=True, exist_ok=True)
        conn.row("SELECT pg_wal_replay_resume()", None, instance.after(SILENT_AFTER))
        for number, name in enumerate(to_replay.files, 1):
            instance.progress(f"replaying segment {number} of {len(to_replay.files)} from the backup repository")
            if (error := _fetch_from_any(tools, incoming / name)) is not None:
                omissions.append(
                    f"The WAL from {name} to {to_replay.files[-1]} was left, because it could not be fetched: {error}."
                )
                break
            _write_histories(instance, to_replay.wal.history, _timeline_in(name))
            segment = (incoming / name).rename(offer_directory / name.removesuffix(".partial"))
            end_lsn = Lsn((to_replay.wal.number(name) + 1) * to_replay.wal.segment_size)
            _await_server(instance, conn, segment, end_lsn)
        _await_server(instance, conn)
    return omissions


def _fetch_from_any(tools: list[PgBackRest], path: Path) -> ServerError | None:
    """Fetches a file from the first repository that has it. Returns the last error if all fail.

    It reorders `tools`: a repository that fails goes to the end, so that the next file does not wait for it again.
    """
    failure = None
    for _ in range(len(tools)):
        try:
            _fetch(tools[0], path)
        except ServerError as error:
            failure = error
            tools.append(tools.pop(0))
        else:
            return None
    return failure


def _fetch(tool: PgBackRest, path: Path) -> None:
    """Fetches the WAL file that `path` names, and gives up when the download stops growing. Raises ServerError."""
    instance = tool.instance
    download = _DownloadWatch(instance, path.parent)

    def poll() -> bool:
        download.require_progress()
        return instance.cancelled()

    # `cancelled` is the only callback that is called regularly while pgBackRest runs, so the download is watched from there.
    watched_tool = replace(tool, instance=replace(instance, cancelled=poll))
    watched_tool.fetch_wal(path.name, path)


class _DownloadWatch:
    """Notices that a download has stalled, by the total size of the files in its directory."""

    def __init__(self, instance: Instance, directory: Path) -> None:
        self._instance = instance
        self._directory = directory
        self._size = 0
        self._deadline = instance.after(SILENT_AFTER)

    def require_progress(self) -> None:
        """Raises ServerError if the size has not changed for SILENT_AFTER seconds."""
        with suppress(FileNotFoundError):
            size = sum(entry.stat().st_size for entry in self._directory.iterdir())
            if size != self._size:
                self._size = size
                self._deadline = self._instance.after(SILENT_AFTER)
        if self._instance.clock.now() >= self._deadline:
            raise ServerError("the repository does not answer", detail=f"not within {show_duration(SILENT_AFTER)}")


def _write_histories(instance: Instance, history: TimelineHistory, timeline: int) -> None:
    """Writes the history files by which the server finds `timeline`, one for every number up to it. Raises ServerError."""
    current_timeline = segments.newest_timeline(instance) or timeline
    for ancestor in timelines.lineage(history):
        if current_timeline < ancestor.timeline <= timeline:
            files.write(instance.wal_dir / continuity.history_name(ancestor.timeline), timelines.show(ancestor))
    # PostgreSQL stops looking for later timelines at the first number without a file, so skipped numbers get a placeholder.
    placeholders = reserved_timelines.missing_files(instance, current_timeline, timeline)
    reserved_timelines.write_files(instance, placeholders, to_archive=())


def _await_server(instance: Instance, conn: Connection, segment: Path | None = None, end_lsn: int = 0) -> None:
    """Waits until the server has taken the offered `segment`, or has replayed up to `end_lsn`.

    Without a segment it waits until the server has replayed all that it has.

    A server that has found no WAL sleeps for wal_retrieve_retry_interval, unless a SIGHUP wakes it. Raises ServerError.
    """
    replayed = 0
    deadline = instance.after(_STALLED_AFTER)
    while segment is None or segment.exists():
        position, waits_for_wal = conn.row(_REPLAY_STATUS_SQL, None, instance.after(_STALLED_AFTER))
        is_done = waits_for_wal if segment is None else position >= end_lsn
        if is_done:
            return
        if instance.cancelled():
            raise ServerError("the job was cancelled")
        if position > replayed:
            replayed = position
            deadline = instance.after(_STALLED_AFTER)
        elif instance.clock.now() >= deadline:
            raise ServerError(f"the replay stands still at {lsns.show(position)}", hint="Read the server log.")
        if waits_for_wal:
            promote.wake(promote.startup_processes(postmasters.find(instance)))
        for client in holdups.end_replay_blockers(conn, instance.after(_STALLED_AFTER)):
            log.warning("disconnected %s: it held up the promotion", client)
        instance.clock.sleep(_POLL_INTERVAL)
