"""The tasks that look after the WAL archive and the repositories.

They are no jobs: they own nothing, and no cycle, switchover or failover waits for them. They read the view of the last
cycle, and end their programs when it says that the server has changed its role. Each repository has tasks of its own, so
one that hangs does not keep the other from being checked.
"""

import threading
from collections.abc import Iterator
from functools import partial

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.backup import repository
from pgctl.backup.agent import archive_watch, history_record, listing
from pgctl.backup.agent.forwarder import Forwarder
from pgctl.backup.agent.repository_checks import RepositoryChecker
from pgctl.backup.agent.repository_handle import RepositoryHandle
from pgctl.backup.agent.runs import Runner
from pgctl.ha.types.view import View, was_read
from pgctl.model.features.backups import Ordinal

_EVERY = 5.0


def tasks(services: SharedServices) -> Iterator[Task]:
    second = RepositoryHandle(services, Ordinal.SECOND)
    forwarder = Forwarder(second)
    turn = threading.Lock()
    yield archive_watch.task(services)
    yield listing.task(services)
    yield from _of_repository("", RepositoryHandle(services, Ordinal.FIRST), turn, None)
    yield from _of_repository("second ", second, turn, forwarder)
    yield forwarder.task


def _of_repository(
    prefix: str, handle: RepositoryHandle, turn: threading.Lock, forwarder: Forwarder | None
) -> Iterator[Task]:
    runs = Runner(handle, turn, forwarder)
    circumstances = partial(_circumstances, handle)
    yield Task(f"{prefix}backups", runs.tick, _EVERY, lambda view: circumstances(view) or not runs.has_cleaned_up)
    yield Task(f"{prefix}repository", RepositoryChecker(handle, forwarder).tick, _EVERY, circumstances)


def _circumstances(handle: RepositoryHandle, view: View) -> object:
    """Returns what the tasks of a repository react to at once. That is None unless the DCS has its setting or its state."""
    if not was_read(view):
        return None
    if handle.ordinal not in repository.configured_locations(view.settings.postgresql) and not handle.state(view).repository:
        return None
    role = (view.leads, view.server.phase, view.server.history, history_record.must_await_claim(view, handle.ordinal))
    return view.cluster.backup, view.cluster.config, role, view.server.archive_failure
