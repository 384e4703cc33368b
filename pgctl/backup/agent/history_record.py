"""Records the primary's timeline in the repository, and keeps this cluster from writing to one that another owns.

One cluster *owns* a repository. For each timeline its primary adds a *record*: a file whose name has the owner and the
timeline (see `ownership`). To *claim* a repository is to check the owner, and to add such a record. A cluster that finds
another owner is *displaced*. A member that must not write has the repository marked *read-only*, which makes its
archive_command fail. The *draft* is the record that this primary would add, before it has a number and an owner.
"""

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
from pgctl.ha.failover import superseded
from pgctl.ha.types.view import ReadView
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_PARTNER_UNREACHABLE_AFTER = 10.0
"""The paired cluster counts as unreachable after this many seconds without an answer."""
_CLAIM_LOCKS = {ordinal: threading.Lock() for ordinal in Ordinal}
"""Checks, backups and requests claim from different threads, and none may decide by a listing that is outdated."""


def is_claim_current(
    handle: RepositoryHandle, view: ReadView, tool: PgBackRest, archive: Archive, names: Collection[str]
) -> bool:
    """Returns whether `claim` would have nothing to do.

    `names` are the files in the archive, which the caller has listed already. `claim` would have to list them again.
    """
    state = handle.state(view)
    history = view.server.history
    # A requested take-over, a displaced cluster and a read-only mark are all for `claim` to resolve.
    if history is None or state.take_over or state.displaced_by or tool.is_read_only():
        return False
    draft = ownership.draft_record(view.cluster, history.timeline, histories.highest_timeline(names))
    last_record = max(ownership.parse_records(names), default=None)
    needs_no_new_record = ownership.next_record(last_record, draft._replace(owner=state.owner)) is None
    return (
        needs_no_new_record
        and state.highest_timeline == draft.highest
        and not _history_files_to_repair(tool, archive, history, names)
    )


def claim(handle: RepositoryHandle, tool: PgBackRest, archive: Archive) -> None:
    """On the primary: makes sure that this cluster owns the repository, and that a restore would follow this timeline.

    Raises ServerError, also if another cluster is the owner; StoreUnreachable, OutcomeUnknown.
    """
    with _CLAIM_LOCKS[handle.ordinal]:
        names = inventory.list_names(tool.ask, archive.path)
        view = handle.view()
        history = view.server.history
        if not is_primary(view) or history is None or view.server.system_identifier != archive.identifier:
            raise ServerError("this member is no longer the primary of these data")
        records = ownership.parse_records(names)
        last_record = max(records, default=None)
        draft = ownership.draft_record(view.cluster, history.timeline, histories.highest_timeline(names))

        def with_claim(state: RepositoryState) -> RepositoryState:
            new_owner_id = secrets.token_hex(6)
            new_state = ownership.state_after_claim(state, last_record, draft, tool.repository.digest, new_owner_id)
            return new_state._replace(highest_timeline=draft.highest, partner_term=ownership.partner_term(records, draft))

        state = handle.update(with_claim)
        if state.displaced_by:
            tool.set_read_only(True)
            raise ServerError(f"another cluster owns it ({state.displaced_by}), so this one does not write to it")
        for timeline, text in _history_files_to_repair(tool, archive, history, names).items():
            tool.push_text(continuity.history_name(timeline), text)
        if (record := ownership.next_record(last_record, draft._replace(owner=state.owner))) is not None:
            tool.push_text(record.name, "pgctl reads only the name of this file.\n")
            log.info("%s  timeline=%d", handle.ordinal.about("recorded the timeline in the repository"), history.timeline)
        if tool.is_read_only():
            tool.set_read_only(False)
            archive_holes.wake_archiver(tool.instance)


def _history_files_to_repair(
    tool: PgBackRest, archive: Archive, history: TimelineHistory, names: Collection[str]
) -> dict[int, str]:
    """Returns timeline → text of the history files that are missing or wrong in the archive.

    For an earlier timeline it is enough that a file exists. The file of the current timeline is also read and compared,
    because another cluster with the same data may have archived a different file under that name.
    """
    timelines_with_file = histories.timelines_with_history_file(names)
    missing_files = plain_restore.missing_histories(archive, history, timelines_with_file)
    # There is nothing to compare if the file is absent, or if the timeline has no ancestors and so needs no file.
    if history.timeline not in timelines_with_file or not history.switches:
        return missing_files
    with suppress(ServerError):  # a file that cannot be read is replaced too
        archived_history = contents.read_history(tool.ask, archive, continuity.history_name(history.timeline))
        if archived_history.switches == history.switches:
            return missing_files
    return {history.timeline: timelines.show(history), **missing_files}


def describe_other_owner(
    tool: PgBackRest, archive: Archive, cluster: Cluster, state: RepositoryState, history: TimelineHistory
) -> str | None:
    """Describes the timeline of another cluster that owns the repository. Raises ServerError.

    Returns None if there is no other owner. It also returns None if this cluster is the other one's successor: this cluster
    continues the other's history without losing WAL, and none of the other's members still runs.
    """
    archive_histories = Histories(tool.ask, archive, contents.read_inventory(tool.ask, archive))
    last_record = archive_histories.last_record
    if last_record is None or last_record.owner in (state.owner, state.former_owner):
        return None
    their_history = archive_histories.history(last_record.timeline)
    is_continued = their_history in timelines.lineage(history) and not archive_histories.loses_wal(their_history, history)
    # In these two cases the other cluster counts as the owner, whether it still runs or not.
    if not is_continued or state.displaced_by:
        return archive_histories.describe(their_history)
    # The *service* is what the owner has stored about itself in the repository. It includes the addresses of its members.
    their_service = service.last_known([archive], tool.repository.passphrase)
    our_urls = [member.api_url or "" for member in cluster.members]
    sign_of_life = signs_of_life.find_running_member(
        their_service, [archive.identifier], tool.instance.clock, excluded_urls=our_urls
    )
    return f"{archive_histories.describe(their_history)}, and {sign_of_life}" if sign_of_life else None


def guard_standby(handle: RepositoryHandle, view: ReadView) -> None:
    """Marks a standby's repository read-only if it must not archive right after a promotion. Raises ServerError."""
    read_only = must_await_claim(view, handle.ordinal)
    if read_only is not None and handle.key_digest():  # the digest is empty while this member lacks the credentials
        handle.tool(handle.services.server.instance).set_read_only(read_only)


def must_await_claim(view: ReadView, ordinal: Ordinal) -> bool | None:
    """Returns whether this standby, once promoted, may archive only after `claim`; None to leave the mark as it is.

    In an ordinary cluster it must wait if another cluster has taken the repository over. A standby cluster is sure to become
    the owner only by a planned switchover with its paired cluster (the partner). So it must wait unless it is in contact
    with the partner, and its promotion was not forced.
    """
    if view.server.phase is not Phase.STANDBY or ordinal not in repository.configured_locations(view.settings.postgresql):
        return None
    if view.settings.standby_cluster is None:
        if view.leads:  # this standby is being promoted, and `claim` is about to set or remove its mark
            return None
        return bool(view.cluster.backup.of(ordinal).displaced_by)
    pair = view.settings.pair
    is_forced_promotion = pair is not None and pair.is_primary and pair.term.forced
    if pair is None or is_forced_promotion:
        return True
    heard_at = superseded.partner_contact(view).heard_at
    return heard_at is None or view.since(heard_at) > _PARTNER_UNREACHABLE_AFTER
