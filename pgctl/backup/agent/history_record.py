"""Records the primary's timeline in the repository, and keeps other clusters from writing there. See `ownership`."""

import logging
import secrets
import threading
from collections.abc import Collection
from contextlib import suppress

from pgctl.backup import (
    contents,
    continuity,
    histories,
    inventory,
    ownership,
    plain_restore,
    repository,
    service,
    signs_of_life,
)
from pgctl.backup.agent.repository_handle import RepositoryHandle, is_primary
from pgctl.backup.contents import Archive
from pgctl.backup.histories import Histories
from pgctl.backup.postgresql import archive_holes
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.ha import superseded
from pgctl.ha.types.view import ReadView
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_IN_CONTACT_FOR = 10.0
_CLAIMING = {ordinal: threading.Lock() for ordinal in Ordinal}
"""Checks, backups and requests have threads of their own, and none may decide by a listing that another has outdated."""


def is_claim_current(
    handle: RepositoryHandle, view: ReadView, tool: PgBackRest, archive: Archive, names: Collection[str]
) -> bool:
    """Returns whether this listing shows that `claim` has nothing to do. That spares a routine check a second listing."""
    state = handle.state(view)
    line = view.server.history
    if line is None or state.take_over or state.displaced_by or tool.is_read_only():
        return False
    own = ownership.draft_record(view.cluster, line.timeline, histories.highest_timeline(names))._replace(owner=state.owner)
    is_recorded = ownership.next_record(max(ownership.parse_records(names), default=None), own) is None
    return is_recorded and state.highest_timeline == own.highest and not _to_repair(tool, archive, line, names)


def claim(handle: RepositoryHandle, tool: PgBackRest, archive: Archive) -> None:
    """On the primary: makes sure that the repository is this cluster's, and that it leads a restore to this timeline.

    Raises ServerError, also if another cluster is the owner; StoreUnreachable, OutcomeUnknown.
    """
    with _CLAIMING[handle.ordinal]:
        names = inventory.list_names(tool.ask, archive.path)
        view = handle.view()
        line = view.server.history
        if not is_primary(view) or line is None or view.server.system_identifier != archive.identifier:
            raise ServerError("this member is no longer the primary of these data")
        records = ownership.parse_records(names)
        last = max(records, default=None)
        own = ownership.draft_record(view.cluster, line.timeline, histories.highest_timeline(names))

        def change(state: RepositoryState) -> RepositoryState:
            decided = ownership.state_after_claim(state, last, own, tool.repository.digest, secrets.token_hex(6))
            return decided._replace(highest_timeline=own.highest, partner_term=ownership.partner_term(records, own))

        state = handle.update(change)
        if state.displaced_by:
            tool.set_read_only(True)
            raise ServerError(f"another cluster owns it ({state.displaced_by}), so this one does not write to it")
        for number, text in _to_repair(tool, archive, line, names).items():
            tool.push_text(continuity.history_name(number), text)
        if (record := ownership.next_record(last, own._replace(owner=state.owner))) is not None:
            tool.push_text(record.name, "pgctl reads only the name of this file.\n")
            log.info("%s  timeline=%d", handle.ordinal.about("recorded the timeline in the repository"), line.timeline)
        if tool.is_read_only():
            tool.set_read_only(False)
            archive_holes.wake_archiver(tool.instance)


def _to_repair(tool: PgBackRest, archive: Archive, line: TimelineHistory, names: Collection[str]) -> dict[int, str]:
    """Returns timeline → text of the history files to archive.

    That of the own timeline is read: another cluster that has skipped or opened the same number may have overwritten it.
    """
    present = histories.timelines_with_history_file(names)
    missing = plain_restore.missing_histories(archive, line, present)
    if line.timeline not in present or not line.switches:
        return missing
    with suppress(ServerError):  # a damaged one is replaced too
        if contents.read_history(tool.ask, archive, continuity.history_name(line.timeline)).switches == line.switches:
            return missing
    return {line.timeline: timelines.show(line), **missing}


def describe_other_owner(
    tool: PgBackRest, archive: Archive, cluster: Cluster, state: RepositoryState, line: TimelineHistory
) -> str | None:
    """Describes the timeline of another owner, unless that is gone and this cluster continues it. Raises ServerError."""
    known = Histories(tool.ask, archive, contents.read_inventory(tool.ask, archive))
    if known.last_record is None or known.last_record.owner in (state.owner, state.former_owner):
        return None
    theirs = known.history(known.last_record.timeline)
    is_continued = theirs in timelines.lineage(line) and not known.loses_wal(theirs, line)
    if not is_continued or state.displaced_by:
        return known.describe(theirs)
    stored = service.last_known([archive], tool.repository.passphrase)
    own_urls = [each.api_url or "" for each in cluster.members]
    sign = signs_of_life.find_running_member(stored, [archive.identifier], tool.instance.clock, excluded_urls=own_urls)
    return sign and f"{known.describe(theirs)}, and {sign}"


def guard_standby(handle: RepositoryHandle, view: ReadView) -> None:
    """Decides beforehand whether a standby archives at once after a promotion, or only after `claim`. Raises ServerError."""
    read_only = must_await_claim(view, handle.ordinal)
    if read_only is not None and handle.key_digest():
        handle.tool(handle.services.server.instance).set_read_only(read_only)


def must_await_claim(view: ReadView, ordinal: Ordinal) -> bool | None:
    """Returns None if nothing is to change. Only a planned switch is sure to make a standby cluster the owner."""
    if view.server.phase is not Phase.STANDBY or ordinal not in repository.configured_locations(view.settings.postgresql):
        return None
    if view.settings.standby_cluster is None:
        return None if view.leads else bool(view.cluster.backup.of(ordinal).displaced_by)
    pair = view.settings.pair
    if pair is None or (pair.is_primary and pair.term.forced):
        return True
    heard_at = superseded.partner_contact(view).heard_at
    return heard_at is None or view.since(heard_at) > _IN_CONTACT_FOR
