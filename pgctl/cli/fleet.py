"""Reads the clusters of the DCS's namespace, for the commands that take `--all` and `--match`."""

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from pgctl.cli.context import EMPTY_DCS, CommandContext, NoSuchCluster
from pgctl.dcs import cluster_store
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Snapshot, Store
from pgctl.model.cluster import Cluster
from pgctl.primitives.spelling import did_you_mean

CURRENT_FOR = 5.0
"""Seconds. If a member's answer were compared with much older keys, a switchover in between would look like a fault."""
TIME_IS_UP = "--timeout has run out"
_LEAST_TIME = 0.5
"""Seconds. With less of --timeout left, even a sound member would seem unreachable."""


class Entry(NamedTuple):
    """This is a cluster with the keys that it was read from."""

    cluster: Cluster
    snapshot: Snapshot

    @property
    def malformed(self) -> tuple[str, ...]:
        return cluster_store.malformed_documents(self.snapshot)

    @property
    def warnings(self) -> list[str]:
        return [f"{self.cluster.scope}: {sentence}" for sentence in self.malformed]


class Unread(NamedTuple):
    """Nothing is known of this cluster but its name."""

    scope: str
    why: str


def read(
    context: CommandContext, patterns: Sequence[str], *, journal: bool = True, to_judge: bool = False
) -> Iterator[Entry | Unread]:
    """Yields the clusters whose names match a pattern, or all without one, sorted by name.

    One request reads all keys. Each cluster is parsed only when it is due, so that thousands need little memory. `to_judge`
    adds the alarms of the DCS, and reads the keys again while the caller takes long. Raises ConfigError, StoreUnreachable,
    and NoSuchCluster for a pattern that matches nothing.
    """
    with context.open_namespace() as store:
        snapshots = _read_snapshots(context, store)
        read_at = context.clock.now()
        scopes = _matching(sorted(snapshots), patterns)
        alarms = ClusterStore(store, "").with_alarms(Cluster(""), budget=context.budget(2.0)).alarms if to_judge else ()
        for scope in scopes:
            if to_judge and context.clock.now() - read_at > CURRENT_FOR and not is_time_up(context, CURRENT_FOR):
                snapshots = _read_snapshots(context, store)
                read_at = context.clock.now()
            if scope not in snapshots:
                continue  # it was removed meanwhile
            if (snapshot := snapshots.pop(scope)) is None:
                yield Unread(scope, "the DCS does not let this login read its keys")
            elif to_judge and scope != scopes[0] and is_time_up(context):
                yield Unread(scope, TIME_IS_UP)
            else:
                cluster = ClusterStore(store, scope).cluster_in(snapshot, journal=journal)
                yield Entry(cluster._replace(alarms=alarms), snapshot)


def is_time_up(context: CommandContext, needed: float = _LEAST_TIME) -> bool:
    """Returns whether --timeout leaves less than so many seconds."""
    return context.budget() < needed


def _read_snapshots(context: CommandContext, store: Store) -> dict[str, Snapshot | None]:
    """Returns the keys of each cluster, or None for one that the DCS hides."""
    snapshot = store.snapshot(budget=context.budget())
    readable = {scope: Snapshot(items, snapshot.revision) for scope, items in cluster_store.split(snapshot.items).items()}
    return {**readable, **dict.fromkeys(snapshot.denied)}


def _matching(scopes: Sequence[str], patterns: Sequence[str]) -> list[str]:
    if not scopes:
        raise NoSuchCluster("there is no cluster in the DCS", hint=EMPTY_DCS)
    for pattern in patterns:  # a mistyped one must not pass for "all is well"
        if not any(fnmatchcase(scope, pattern) for scope in scopes):
            hint = did_you_mean(pattern, scopes) or "A pattern is like 'shop-*'. `pgctl list --all` shows the names."
            raise NoSuchCluster(f'no cluster matches "{pattern}"', hint=hint)
    return [scope for scope in scopes if not patterns or any(fnmatchcase(scope, pattern) for pattern in patterns)]
