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
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import Decision, JobState, View
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Backoff, Seconds

_REPORTING_KEYS = frozenset({keys.STATUS, keys.OPTIME, keys.HISTORY, keys.EVENTS, keys.PROMOTION})
"""Keys that only report; their changes need no cycle."""

_WATCH_DURATION = Seconds(300.0)
_WATCH_DURATION_AFTER_FAILURE = Seconds(0.2)
"""The first watch after a failure is short. If it ends without an error, the DCS is back."""


@dataclass(frozen=True, slots=True)
class AwaitedChanges:
    """Describes which changes in the DCS should wake the loop, as of the last cycle."""

    since: Revision = Revision(0)
    """The cycle has seen all changes up to this revision."""
    known_members: frozenset[str] = frozenset()
    """The cycle has seen these members. The key of any other member wakes the loop."""
    wakes_on_members: bool = False
    """A change of any member's key wakes the loop, except for the key of `own_name`."""
    ignores_all_keys: bool = False
    """A job runs that no key can affect, so no change wakes the loop. The end of the job does."""
    own_name: str = ""
    is_switchover_near: bool = False
    """A switchover is near, so `/status` wakes the loop too: it may bring the end of the former leader's WAL."""


def awaited_changes(
    view: View, decision: Decision, since: Revision, job: JobState | None, *, waiting_for_members: bool = False
) -> AwaitedChanges:
    """Returns the changes to wait for after a cycle.

    `job` is the job that runs now. `waiting_for_members` says that a command waits for member keys.
    """
    members = view.cluster.members if view.cluster else view.recall(Vacancy).known_members
    member_names = frozenset(member.name for member in members)
    # No key affects a job that owns the server or its data, unless the job makes the server writable.
    ignores_all_keys = job is not None and job.owns is not Owns.NOTHING and not job.job.makes_writable
    wakes_on_members = (decision.wake_on_members or waiting_for_members) and not ignores_all_keys
    return AwaitedChanges(
        since=since,
        known_members=member_names,
        wakes_on_members=wakes_on_members,
        ignores_all_keys=ignores_all_keys,
        own_name=view.host.name,
        is_switchover_near=failover_requests.is_handover_near(view),
    )


def needs_cycle(changed_keys: frozenset[str], awaited: AwaitedChanges) -> bool:
    """Returns whether a change of these keys should wake the loop. An empty set means that any key may have changed."""
    if awaited.ignores_all_keys:
        return False
    if not changed_keys:
        return True
    return any(_is_key_awaited(key, awaited) for key in changed_keys)


def _is_key_awaited(key: str, awaited: AwaitedChanges) -> bool:
    member_name = keys.member_name(key)
    if member_name is None:  # it is a key of the cluster, such as the leader key
        may_bring_wal_end = key == keys.STATUS and awaited.is_switchover_near
        return key not in _REPORTING_KEYS or may_bring_wal_end
    if member_name == awaited.own_name:
        return False
    return awaited.wakes_on_members or member_name not in awaited.known_members


class StoreWatcher:
    """Provides the task that watches the DCS. The loop sets `awaited`. A watch ends early when the DCS is closed."""

    def __init__(self, store: ClusterStore, wakeup: Wakeup) -> None:
        self.task = Task("DCS watch", self._watch, every=0.0, backoff=Backoff(0.1, 1.0), covered_by=("store", "vote"))
        self.awaited = AwaitedChanges(wakes_on_members=True)
        self._store = store
        self._wakeup = wakeup
        self._has_failed = False

    def _watch(self) -> None:
        duration = _WATCH_DURATION_AFTER_FAILURE if self._has_failed else _WATCH_DURATION
        try:
            self._store.watch(self.awaited.since, self._on_change, budget=duration)
        except StoreUnreachable:
            self._has_failed = True
            raise
        if self._has_failed:  # the DCS is back, so a cycle should read it at once
            self._has_failed = False
            self._wakeup.set()

    def _on_change(self, changed_keys: frozenset[str]) -> None:
        if needs_cycle(changed_keys, self.awaited):
            self._wakeup.set()
