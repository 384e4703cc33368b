"""The task that watches the DCS and wakes the loop for keys that matter to this member.

This task decides nothing: a needless wakeup costs one cycle, and the next cycle sees every key anyway. Members write their
keys all the time, so those matter only while a cycle or a client waits for them, or if the member is new. A watch starts at
the revision of the last cycle's read, so no change is missed. This member's own key never matters: a leader that waits for
the others would otherwise wake itself in every cycle.
"""

from dataclasses import dataclass

from pgctl.agent.shared.tasks import Task
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.dcs import keys
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.failover import failover_requests
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import Decision, JobState, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Backoff, Seconds

QUIET = frozenset({keys.STATUS, keys.OPTIME, keys.HISTORY, keys.FAILSAFE, keys.EVENTS, keys.PROMOTION})
"""Keys that only report; their changes need no cycle."""

_WATCH = Seconds(300.0)
_TRIAL = Seconds(0.2)
"""The first watch after a failure is short. If it ends without an error, the DCS is back."""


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
    return AwaitedChanges(since, known, member_keys, busy, view.host.name, failover_requests.is_handover_near(view))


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


class StoreWatcher:
    """The loop sets `awaited`. A watch ends early when the DCS is closed."""

    def __init__(self, store: ClusterStore, wakeup: Wakeup) -> None:
        self.task = Task("DCS watch", self._watch, every=0.0, backoff=Backoff(0.1, 1.0), covered_by=("store", "vote"))
        self.awaited = AwaitedChanges(member_keys=True)
        self._store = store
        self._wakeup = wakeup
        self._has_failed = False

    def _watch(self) -> None:
        try:
            self._store.watch(self.awaited.since, self._changed, budget=_TRIAL if self._has_failed else _WATCH)
        except StoreUnreachable:
            self._has_failed = True
            raise
        if self._has_failed:
            self._has_failed = False
            self._wakeup.set()

    def _changed(self, changed: frozenset[str]) -> None:
        if matters(changed, self.awaited):
            self._wakeup.set()
