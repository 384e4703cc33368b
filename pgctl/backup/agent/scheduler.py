"""Starts the threads that look after the repositories, beside the agent's loop.

They are no jobs: they own nothing, and no cycle, switchover or failover waits for them. They read the view of the last
cycle, and end their programs when it says that the server has changed its role. Each repository has threads of its own, so
one that hangs does not keep the other from being checked.
"""

import threading
from collections.abc import Callable

from pgctl.agent.workers.long_commands import LongCommands
from pgctl.backup import repository
from pgctl.backup.agent.forwarder import Forwarder
from pgctl.backup.agent.repository_checks import Checks
from pgctl.backup.agent.repository_handle import RepositoryHandle
from pgctl.backup.agent.runs import Runs
from pgctl.ha.types.view import View, was_read
from pgctl.model.backup import Ordinal

_TICK = 1.0


def start(runner: LongCommands, _is_leader: Callable[[], bool]) -> None:
    """The threads of the second repository start when there is one, as most clusters have none."""
    first, second = (RepositoryHandle(runner, ordinal) for ordinal in Ordinal)
    turn = threading.Lock()
    checks = Checks(first, None)
    second_started = False

    def tick() -> None:
        nonlocal second_started
        view = second.view()
        has_second = Ordinal.SECOND in repository.configured(view.settings.postgresql)
        if not second_started and (has_second or (was_read(view) and second.state(view).repository)):
            second_started = True
            forwarder = Forwarder(second)
            for work in (forwarder, Checks(second, forwarder), Runs(second, turn, forwarder)):
                runner.repeat(_TICK, work.tick)
        checks.tick()

    runner.repeat(_TICK, Runs(first, turn, None).tick, needed=_has_repository)
    runner.repeat(_TICK, tick, needed=_has_repository)


def _has_repository(view: View) -> bool:
    """Returns whether backups are on, or the DCS still has the state of a repository that was turned off."""
    has_state = was_read(view) and any(view.cluster.backup.of(ordinal).repository for ordinal in Ordinal)
    return has_state or bool(repository.configured(view.settings.postgresql))
