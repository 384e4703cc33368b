"""Lists the agent's tasks that look after the WAL archive and the repositories.

They are tasks rather than jobs, so no cycle, switchover or failover waits for them. They read the view of the last cycle,
and end their programs when the server has changed its role. Each repository has tasks of its own, so one that hangs does not
keep the other from being checked.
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
    run_lock = threading.Lock()
    yield archive_watch.task(services)
    yield listing.task(services)
    yield from _repository_tasks("", RepositoryHandle(services, Ordinal.FIRST), run_lock, None)
    yield from _repository_tasks("second ", second, run_lock, forwarder)
    yield forwarder.task


def _repository_tasks(
    prefix: str, handle: RepositoryHandle, run_lock: threading.Lock, forwarder: Forwarder | None
) -> Iterator[Task]:
    runner = Runner(handle, run_lock, forwarder)
    trigger = partial(_trigger, handle)
    yield Task(f"{prefix}backups", runner.tick, _EVERY, lambda view: trigger(view) or not runner.has_cleaned_up)
    yield Task(f"{prefix}repository", RepositoryChecker(handle, forwarder).tick, _EVERY, trigger)


def _trigger(handle: RepositoryHandle, view: View) -> object:
    """Returns the values whose change makes a repository's tasks run at once.

    It returns None, which pauses them, if the DCS was not read or has neither a setting nor a state for this repository.
    """
    if not was_read(view):
        return None
    is_configured = handle.ordinal in repository.configured_locations(view.settings.postgresql)
    if not is_configured and not handle.state(view).repository:
        return None
    role = (view.leads, view.server.phase, view.server.history, history_record.must_await_claim(view, handle.ordinal))
    return view.cluster.backup, view.cluster.config, role, view.server.archive_failure
