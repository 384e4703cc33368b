"""The task that watches the DCS and wakes the loop for keys that matter to this member.

This task decides nothing: a needless wakeup costs one cycle, and the next cycle sees every key anyway. Members write their
keys all the time, so those matter only while a cycle or a client waits for them, or if the member is new. A watch starts at
the revision of the last cycle's read, so no change is missed. This member's own key never matters: a leader that waits for
the others would otherwise wake itself in every cycle.

A synchronous leader always waits for the members' keys, and under load each standby writes its WAL positions there in every
`loop_wait`. A serving primary has those positions from its walsenders, so a write that changes nothing else does not wake
it. Otherwise it would run one cycle for each member.
"""

from dataclasses import dataclass

from pgctl.agent.shared.tasks import Task
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.dcs import keys
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import ChangedKeys
from pgctl.ha.failover import failover_requests
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import Decision, JobState, View
from pgctl.model.documents import cluster_documents
from pgctl.model.members.member import Member
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Revision
from pgctl.model.wal.lsns import Lsn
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
    awaited_members: frozenset[str] = frozenset()
    """The keys of these members wake the loop in any case."""
    ignores_all_keys: bool = False
    """A job runs that no key can affect, so no change wakes the loop. The end of the job does."""
    own_name: str = ""
    is_switchover_near: bool = False
    """A switchover is near, so `/status` wakes the loop too: it may bring the end of the former leader's WAL."""
    ignores_positions: bool = False
    """A member's key does not wake the loop if only its WAL positions have changed."""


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
    is_serving = view.leads and view.server.phase is Phase.PRIMARY and not view.server.problem and job is None
    has_request = waiting_for_members or view.cluster is None or view.cluster.failover_request is not None
    return AwaitedChanges(
        since=since,
        known_members=member_names,
        wakes_on_members=wakes_on_members,
        awaited_members=decision.wake_on_keys_of,
        ignores_all_keys=ignores_all_keys,
        own_name=view.host.name,
        is_switchover_near=failover_requests.is_handover_near(view),
        ignores_positions=wakes_on_members and is_serving and not has_request,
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
    return awaited.wakes_on_members or member_name in awaited.awaited_members or member_name not in awaited.known_members


def _without_positions(name: str, text: str) -> Member:
    """Returns the member that this text describes. Of each WAL position it keeps only whether there is one."""
    member = cluster_documents.read_member(name, text)
    return member._replace(
        xlog_location=member.xlog_location and Lsn(1),
        receive_lsn=member.receive_lsn and Lsn(1),
        replay_lsn=member.replay_lsn and Lsn(1),
    )


class StoreWatcher:
    """Provides the task that watches the DCS. The loop sets `awaited`. A watch ends early when the DCS is closed."""

    def __init__(self, store: ClusterStore, wakeup: Wakeup) -> None:
        self.task = Task("DCS watch", self._watch, every=0.0, backoff=Backoff(0.1, 1.0), covered_by=("store", "vote"))
        self.awaited = AwaitedChanges(wakes_on_members=True)
        self._store = store
        self._wakeup = wakeup
        self._has_failed = False
        self._texts: dict[str, str] = {}
        """The last value that the present watch has brought for each member's key."""

    def _watch(self) -> None:
        self._texts.clear()  # the new watch skips the changes that a cycle has seen
        duration = _WATCH_DURATION_AFTER_FAILURE if self._has_failed else _WATCH_DURATION
        try:
            self._store.watch(self.awaited.since, self.on_change, budget=duration)
        except StoreUnreachable:
            self._has_failed = True
            raise
        if self._has_failed:  # the DCS is back, so a cycle should read it at once
            self._has_failed = False
            self._wakeup.set()

    def on_change(self, changed_keys: ChangedKeys) -> None:
        """Wakes the loop if one of these changes matters to it."""
        awaited = self.awaited
        if not changed_keys:
            self._texts.clear()
        news = frozenset(key for key in changed_keys if not self._has_only_moved(key, changed_keys.texts.get(key), awaited))
        if (news or not changed_keys) and needs_cycle(news, awaited):
            self._wakeup.set()

    def _has_only_moved(self, key: str, text: str | None, awaited: AwaitedChanges) -> bool:
        """Notes the key's new value, and returns whether it is a member's that differs only in positions that are ignored.

        It is compared with the watch's previous value and not with the last cycle's, because a cycle that is under way may
        have read that one.
        """
        name = keys.member_name(key)
        previous = self._texts.pop(key, None)
        if name is None or text is None:
            return False
        self._texts[key] = text
        if previous is None or not awaited.ignores_positions or name not in awaited.known_members:
            return False
        return _without_positions(name, previous) == _without_positions(name, text)
