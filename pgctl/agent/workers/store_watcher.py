"""The thread that watches the DCS and wakes the loop for keys that matter to this member.

This thread decides nothing: a needless wakeup costs one cycle, and the next cycle sees every key anyway. Members write their
keys all the time, so those matter only while a cycle or a client waits for them, or if the member is new. A watch starts at
the revision of the last cycle's read, so no change is missed. This member's own key never matters: a leader that waits for
the others would otherwise wake itself in every cycle.
"""

import logging
import threading
from dataclasses import dataclass

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.dcs import keys
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.failover import request as failover_requests
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import Decision, JobState, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

QUIET = frozenset({keys.STATUS, keys.OPTIME, keys.HISTORY, keys.FAILSAFE, keys.EVENTS, keys.PROMOTION})
"""Keys that only report; their changes need no cycle."""

_WATCH = Seconds(300.0)
_TRIAL = Seconds(0.2)
"""The first watch after a failure is short. If it ends without an error, the DCS is back."""
_PAUSES = (0.1, 0.2, 0.5, 1.0)


@dataclass(frozen=True, slots=True)
class AwaitedChanges:
    """The changes that the last cycle waits for. It has seen all changes up to `since`, and the `known_members`.

    `member_keys`: a change of any member's key matters, except that of `own_name`. `busy`: a job runs that no key can
    affect, and its end wakes the loop. `switchover_due`: `/status` may bring the end of the former leader's WAL.
    """

    since: Revision = Revision(0)
    known_members: frozenset[str] = frozenset()
    member_keys: bool = False
    busy: bool = False
    own_name: str = ""
    switchover_due: bool = False


def awaited_changes(
    view: View, decision: Decision, since: Revision, job: JobState | None, *, waiting_for_members: bool = False
) -> AwaitedChanges:
    """The changes to wait for after a cycle. `job` runs now; `waiting_for_members`: a command waits for member keys."""
    members = view.cluster.members if view.cluster else view.recall(Vacancy).known_members
    known = frozenset(member.name for member in members)
    busy = job is not None and job.owns is not Owns.NOTHING and not job.job.makes_writable
    member_keys = (decision.wake_on_members or waiting_for_members) and not busy
    return AwaitedChanges(since, known, member_keys, busy, view.host.name, failover_requests.handover_near(view))


def matters(changed: frozenset[str], awaited: AwaitedChanges) -> bool:
    """Whether these keys call for a cycle; an empty set says that anything may have changed."""
    if awaited.busy:
        return False
    if not changed:
        return True
    for key in changed:
        name = keys.member_name(key)
        if name is None and (key not in QUIET or (key == keys.STATUS and awaited.switchover_due)):
            return True
        if name is not None and name != awaited.own_name and (awaited.member_keys or name not in awaited.known_members):
            return True
    return False


class StoreWatcher(threading.Thread):
    """Watches the DCS in its own thread. The loop sets `awaited`."""

    def __init__(self, store: ClusterStore, wakeup: Wakeup) -> None:
        super().__init__(name="watcher", daemon=True)
        self._store = store
        self._wakeup = wakeup
        self.awaited = AwaitedChanges(member_keys=True)
        self._stopped = threading.Event()

    def stop(self, longest: Seconds) -> None:
        """Call it after the DCS is closed, which ends the watch."""
        self._stopped.set()
        self.join(longest)

    def run(self) -> None:
        failures = 0
        while not self._stopped.is_set():
            try:
                self._store.watch(self.awaited.since, self._changed, budget=_TRIAL if failures else _WATCH)
                if failures:
                    log.info("the DCS can be watched again")
                    self._wakeup.set()
                failures = 0
            except StoreUnreachable as error:
                if self._stopped.is_set():
                    return
                log.log(logging.DEBUG if failures else logging.WARNING, "the DCS cannot be watched: %s", error)
                self._stopped.wait(_PAUSES[min(failures, len(_PAUSES) - 1)])
                failures += 1
            except Exception:
                log.exception("an unexpected error ended the watch of the DCS; it starts again")
                self._stopped.wait(_PAUSES[-1])

    def _changed(self, changed: frozenset[str]) -> None:
        if matters(changed, self.awaited):
            self._wakeup.set()
