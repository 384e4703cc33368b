"""Reads the clusters of the DCS's namespace, for the commands that take `--all`, `--match` and `--exclude`.

These clusters together are called the *fleet*.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from pgctl.cli import cluster_patterns
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.dcs import cluster_store, namespace
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Snapshot, Store
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Alarm, Cluster
from pgctl.primitives import threads
from pgctl.primitives.errors import ConfigError

T = TypeVar("T")
R = TypeVar("R")

CLUSTERS_AT_ONCE = 96
"""So many clusters are asked at once. Each request takes a file descriptor, of which a process usually has 1024."""
_MAX_SNAPSHOT_AGE = 5.0
"""The keys are read again after so many seconds.

If a member's answer were compared with much older keys, a switchover in between would look like a failure.
"""
TIME_IS_UP = "--timeout has run out"
_EXCLUDE_SETTING = "ctl.exclude_clusters"
_MIN_TIME_TO_ASK = 0.5
"""With fewer seconds of --timeout left, even a healthy member would seem unreachable."""


class Entry(NamedTuple):
    """This is a cluster with the keys that it was read from."""

    cluster: Cluster
    snapshot: Snapshot

    @property
    def scope(self) -> str:
        return self.cluster.scope

    @property
    def malformed(self) -> tuple[str, ...]:
        """A sentence for each of the cluster's keys whose document is malformed."""
        return cluster_store.malformed_documents(self.snapshot)

    @property
    def warnings(self) -> list[str]:
        return [f"{self.cluster.scope}: {sentence}" for sentence in self.malformed]


class Unread(NamedTuple):
    """This is a cluster that was skipped, for the reason `why`. Nothing is known of it but its name."""

    scope: str
    why: str


def read(
    context: CommandContext, patterns: Sequence[str], *, event_history: bool = True, for_verdict: bool = False
) -> Iterator[Entry | Unread]:
    """Yields the clusters that match a pattern, or all if there is none, sorted by name. Excluded ones are left out.

    One request reads all keys. Each cluster is parsed only when it is yielded, so that thousands need little memory.
    Those whose members must be asked for an acting leader come last, so that they can be asked side by side.
    Raises ConfigError, StoreUnreachable, TimeIsUp, and NoSuchCluster for a pattern that matches nothing.

    `for_verdict` is for a caller that goes on to ask each cluster's members, which takes time. The alarms of the DCS are
    then added, the keys are read again when they get old, and the clusters for which no time is left are `Unread`.
    """
    leaderless: list[Entry] = []
    with context.open_namespace() as store:
        namespace_snapshot = store.snapshot(budget=context.budget())
        read_at = context.clock.now()
        if namespace_snapshot.is_filtered:
            context.warn(namespace.FILTERED)
        snapshots = _split_by_cluster(namespace_snapshot)
        del namespace_snapshot  # each cluster's keys are freed when it is done
        scopes = _select_scopes(context, sorted(snapshots), patterns)
        alarms = _read_alarms(context, store) if for_verdict else ()
        for scope in scopes:
            are_keys_outdated = for_verdict and context.clock.now() - read_at > _MAX_SNAPSHOT_AGE
            # Shortly before --timeout runs out, the keys are not read again, and the older ones have to do.
            if are_keys_outdated and not is_time_up(context, _MAX_SNAPSHOT_AGE):
                snapshots = _split_by_cluster(store.snapshot(budget=context.budget()))
                read_at = context.clock.now()
            if scope not in snapshots:
                continue  # it was removed meanwhile
            snapshot = snapshots.pop(scope)
            is_first_cluster = scope == scopes[0]  # it is tried even if the time is up
            if snapshot is None:
                yield Unread(scope, "the DCS does not let this login read its keys")
            elif namespace.is_citus_group(scope):
                yield Unread(scope, "its name is that of a Citus group, and those are not supported")
            elif for_verdict and not is_first_cluster and is_time_up(context):
                yield Unread(scope, TIME_IS_UP)
            else:
                cluster = ClusterStore(store, scope).parse_snapshot(snapshot, event_history=event_history)
                entry = Entry(cluster._replace(alarms=alarms), snapshot)
                # Nobody is asked in a cluster that was retired, which has no members.
                if cluster.members and not for_verdict and membership.possible_failsafe_leaders(cluster):
                    leaderless.append(entry)
                else:
                    yield entry
    yield from sorted(ask_at_once(context, partial(_with_acting_leader, context), leaderless), key=lambda each: each.scope)


def _with_acting_leader(context: CommandContext, entry: Entry) -> Entry:
    return entry._replace(cluster=context.with_acting_leader(entry.cluster))


def ask_at_once(context: CommandContext, ask: Callable[[T], R], clusters: Sequence[T]) -> Iterator[R]:
    """Calls `ask` for many clusters side by side, and yields the quickest result first."""
    if clusters:
        with suppress(ConfigError):  # `ask` decides what follows if this user cannot call the members
            _ = context.client  # made here, so that all threads share it
        yield from threads.as_completed(ask, clusters, "cluster", max_parallel=CLUSTERS_AT_ONCE)


def is_time_up(context: CommandContext, needed: float = _MIN_TIME_TO_ASK) -> bool:
    """Returns whether --timeout leaves less than so many seconds."""
    return context.budget() < needed


def _read_alarms(context: CommandContext, store: Store) -> tuple[Alarm, ...]:
    """Reads the alarms of the DCS, which are the same for all its clusters."""
    # Only a `ClusterStore` reads alarms, so it is given an empty cluster without a name to add them to.
    return ClusterStore(store, "").with_alarms(Cluster(""), budget=context.budget(2.0)).alarms


def _split_by_cluster(snapshot: Snapshot) -> dict[str, Snapshot | None]:
    """Returns the keys of each cluster, or None for one that the DCS hides."""
    readable = {scope: Snapshot(items, snapshot.revision) for scope, items in namespace.split(snapshot.items).items()}
    return {**readable, **dict.fromkeys(snapshot.denied)}


def _select_scopes(context: CommandContext, scopes: Sequence[str], patterns: Sequence[str]) -> list[str]:
    """Returns the names of the clusters that match and are not excluded. On a terminal it prints the excluded ones."""
    if not scopes:
        raise NoSuchCluster("no cluster was found", hint=namespace.explain_empty(context.configuration().store))
    cluster_patterns.require_matches(patterns, scopes)
    matching = cluster_patterns.matching_any(patterns, scopes) if patterns else set(scopes)
    excluded = matching & _excluded_scopes(context, scopes)
    if excluded == matching:
        detail = f"--exclude or {_EXCLUDE_SETTING} leaves out {', '.join(sorted(excluded))}"
        raise NoSuchCluster("every chosen cluster is excluded", detail=detail, hint="Name a cluster after the command.")
    if excluded and sys.stdout.isatty():
        context.print_message(f"Excluded: {', '.join(sorted(excluded))}.")
    return sorted(matching - excluded)


def _excluded_scopes(context: CommandContext, scopes: Sequence[str]) -> set[str]:
    """Returns the names of the clusters that --exclude or `ctl.exclude_clusters` leaves out.

    A plain name that belongs to no cluster may be mistyped, and would then protect nothing. In --exclude that is an error,
    and in the setting a warning. A pattern with a wildcard need not match, because clusters come and go.
    """
    configured_patterns = context.configuration().ctl.exclude_clusters
    cluster_patterns.require_matches(cluster_patterns.plain_names(context.excluded_patterns), scopes)
    for name in cluster_patterns.plain_names(configured_patterns):
        if name not in scopes:
            context.warn(f'{_EXCLUDE_SETTING} has "{name}", which is no cluster')
    return cluster_patterns.matching_any((*context.excluded_patterns, *configured_patterns), scopes)
