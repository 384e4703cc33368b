"""Reads the cluster's ZooKeeper nodes at one instant, and writes a node with comparisons.

Each node needs its own request, but the requests are sent together. A node without a value that has or may have children is
a directory, not a key.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import methodcaller
from typing import Any, NamedTuple

from kazoo.exceptions import NoAuthError

from pgctl.dcs import keys
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant

_DIRECTORIES = frozenset({"", "members", "optime"})
"""The nodes with these names are directories even while they have no children. The empty name is the base node's."""
_LEGACY_DIRECTORY = ".leases"
"""A directory that earlier releases used. Its nodes are not keys."""
_ANY_VERSION = -1
"""As the version that a write expects, this makes ZooKeeper compare nothing."""
_COUNT_CHECK_NODE = ".count-"
"""A sequential node with this prefix exists only within a transaction (`_add_count_check`)."""


class Znode(NamedTuple):
    """A key as read. `revision` is the transaction that last changed it, `version` what ZooKeeper compares."""

    value: str
    revision: Revision
    version: int
    owner: int
    """The id of the session that owns an ephemeral node; 0 for any other node."""
    children: int
    created_children: int
    """How many children have ever been created. It is the number that the next sequential child gets."""


Watch = Callable[[Any], None]


def parse_node(data: bytes | None, stat: Any) -> Znode:
    """Converts kazoo's answer to a Znode. `data` is None for a node that was created without any, as zkCli does."""
    value = (data or b"").decode("utf-8", "replace")
    # `cversion` is creations plus deletions, and wraps around at 32 bits. `numChildren` is creations minus deletions.
    created_children = (stat.cversion + stat.numChildren) % 2**32 // 2
    return Znode(value, Revision(stat.mzxid), stat.version, stat.ephemeralOwner, stat.numChildren, created_children)


def read_tree(session: ZookeeperSession, base: str, end: Instant) -> tuple[Mapping[str, Znode], Revision]:
    """Returns all keys below `base` at one instant, and the last transaction before they were read.

    All keys except members' are checked once more, and everything is read again if one has changed. Raises StoreUnreachable,
    also if others keep writing until `end`.
    """
    while not session.time_is_up(end):
        session.catch_up(end)
        revision = Revision(session.last_transaction)
        nodes = read_nodes(session, base, end)
        cluster_keys = [key for key in nodes if keys.member_name(key) is None]
        stats = session.read_all([methodcaller("exists_async", f"{base}/{key}") for key in cluster_keys], end)
        keys_and_stats = zip(cluster_keys, stats, strict=True)
        is_unchanged = all(stat is not None and stat.mzxid == nodes[key].revision for key, stat in keys_and_stats)
        if is_unchanged:
            return nodes, revision
    raise StoreUnreachable("ZooKeeper is too busy", detail="the cluster's keys changed while they were read")


def read_namespace(
    session: ZookeeperSession, base: str, end: Instant
) -> tuple[Mapping[str, Znode], Revision, frozenset[str]]:
    """Returns the keys of all clusters, the last transaction before they were read, and the clusters that an ACL hides.

    The keys are not of one instant, because among many clusters some key changes all the time. Raises StoreUnreachable.
    """
    session.catch_up(end)
    revision = Revision(session.last_transaction)
    denied: set[str] = set()
    nodes = read_nodes(session, base, end, on_denial=denied.add)
    return nodes, revision, frozenset(key.partition("/")[0] for key in denied)


def read_nodes(
    session: ZookeeperSession,
    base: str,
    end: Instant,
    watch: Watch | None = None,
    on_denial: Callable[[str], None] | None = None,
) -> Mapping[str, Znode]:
    """Reads all keys from the connected server. `watch` is called at the next change of any of them.

    Repeated readings do not pile up watches: kazoo keeps the same function only once for each node. A key that an ACL hides
    is passed to `on_denial`. Raises StoreUnreachable, also for a hidden key if there is no `on_denial`.
    """
    nodes: dict[str, Znode] = {}
    if watch is not None:
        session.read(methodcaller("exists_async", base, watch=watch), end)  # only this watch reports a node's creation
    level = [base]  # the paths at one depth of the tree, which are read together
    while level:
        requests = [methodcaller("get_async", path, watch=watch) for path in level]
        is_below_base = level != [base]  # a denial of the base node itself is always an error
        answers = session.read_all(requests, end, may_be_denied=on_denial is not None and is_below_base)
        parents = []
        for path, answer in zip(level, answers, strict=True):
            key = path[len(base) + 1 :]
            if on_denial is not None and isinstance(answer, NoAuthError):
                on_denial(key)
            if isinstance(answer, Exception):  # the node is hidden, or does not exist
                continue
            data, stat = answer
            _, _, node_name = key.rpartition("/")
            is_directory = stat.numChildren or node_name in _DIRECTORIES
            if is_directory:
                parents.append(path)
            if data or not is_directory:
                nodes[key] = parse_node(data, stat)
        level = _list_children(session, parents, end, watch)
    return nodes


def _list_children(session: ZookeeperSession, parents: Sequence[str], end: Instant, watch: Watch | None) -> list[str]:
    """Returns the paths of the children of all `parents`. A parent that has vanished is skipped."""
    answers = session.read_all([methodcaller("get_children_async", path, watch=watch) for path in parents], end)
    paths = []
    for parent, children in zip(parents, answers, strict=True):
        if not isinstance(children, Exception):
            paths += [f"{parent}/{child}" for child in children if child != _LEGACY_DIRECTORY]
    return paths


# --- writing ---


def read_some(session: ZookeeperSession, paths: Sequence[str], end: Instant) -> dict[str, Znode | None]:
    """Reads these nodes, in this order, for the comparisons of the next write. Raises StoreUnreachable."""
    session.sync(end)
    answers = session.read_all([methodcaller("get_async", path) for path in paths], end)
    return {
        path: None if isinstance(answer, Exception) else parse_node(*answer)
        for path, answer in zip(paths, answers, strict=True)
    }


def overwrite_node(session: ZookeeperSession, path: str, value: str, end: Instant) -> Revision | None:
    """Overwrites a node in one request. Returns its new revision, or None if it does not exist.

    Raises StoreUnreachable, OutcomeUnknown.
    """

    def commit(client: Any) -> Any:
        transaction = client.transaction()
        transaction.set_data(path, value.encode(), _ANY_VERSION)
        return transaction.commit_async()

    (answer,) = session.write(commit, end)
    return None if isinstance(answer, Exception) else Revision(answer.mzxid)


def write_node(
    session: ZookeeperSession,
    path: str,
    value: str | None,
    compared_nodes: Mapping[str, Znode | None],
    directories: Mapping[str, Znode],
    end: Instant,
    *,
    ephemeral: bool,
) -> Revision | None:
    """Writes a node, or deletes it if `value` is None, in one transaction that checks the versions of all `compared_nodes`.

    `compared_nodes` maps paths, including `path`, to the nodes as they were read, or to None for a node that was absent.
    In `directories`, no node may have been created since they were read.

    Returns its new revision, or None if one of them has changed. An `ephemeral` node is created again unless this session
    owns it. A node with children is never deleted: it stays as their directory.

    Raises StoreUnreachable, OutcomeUnknown.
    """
    node = compared_nodes[path]
    data = (value or "").encode()
    if node is None:  # a transaction does not create parents
        parent_path, _, _ = path.rpartition("/")
        session.read(methodcaller("ensure_path_async", parent_path), end)

    def commit(client: Any) -> Any:
        transaction = client.transaction()
        for directory_path, directory in directories.items():
            _add_count_check(transaction, directory_path, directory)
        for other_path, other_node in compared_nodes.items():
            if other_path != path:
                _add_comparison(transaction, other_path, other_node)
        if node is not None and value is None and not node.children:
            transaction.delete(path, node.version)
        elif node is not None and (not ephemeral or node.owner == session.id):
            transaction.set_data(path, data, node.version)
        else:  # the node is new, or has to change its owner, which only creating it again can do
            _add_creation(transaction, path, data, replaced_node=node, ephemeral=ephemeral)
        return transaction.commit_async()

    answers = session.write(commit, end)
    if any(isinstance(answer, Exception) for answer in answers):
        return None
    return Revision(getattr(answers[-1], "mzxid", session.last_transaction))  # the answer to a deletion has no `mzxid`


def try_creation(session: ZookeeperSession, path: str, end: Instant) -> None:
    """Raises StoreUnreachable or OutcomeUnknown if that node could not be created. The transaction is rolled back."""

    def commit(client: Any) -> Any:
        transaction = client.transaction()
        transaction.create(path, b"")
        transaction.check(path, 1)  # a new node has version 0
        return transaction.commit_async()

    session.write(commit, end)


def _add_count_check(transaction: Any, path: str, directory: Znode) -> None:
    """Makes the transaction fail if any client has created a node in `directory` since it was read.

    ZooKeeper appends the directory's count of creations to the name of a sequential node. So the deletion finds the new node
    only if the count is still the same. Source: ZooKeeper Programmer's Guide, Sequence Nodes.
    """
    transaction.create(f"{path}/{_COUNT_CHECK_NODE}", b"", sequence=True)
    transaction.delete(f"{path}/{_COUNT_CHECK_NODE}{directory.created_children:010}")


def _add_comparison(transaction: Any, path: str, node: Znode | None) -> None:
    """Makes the transaction fail unless `path` is still as it was read: at the version of `node`, or absent for None."""
    if node is not None:
        transaction.check(path, node.version)
    else:  # ZooKeeper has no check for absence, but only an absent node can be created
        transaction.create(path, b"")
        transaction.delete(path)


def _add_creation(transaction: Any, path: str, data: bytes, *, replaced_node: Znode | None, ephemeral: bool) -> None:
    """Makes the transaction create a node with `data`, after deleting `replaced_node` if there is one."""
    if replaced_node is not None:
        transaction.delete(path, replaced_node.version)
    transaction.create(path, b"", ephemeral=ephemeral)
    transaction.set_data(path, data, 0)  # a new node has version 0; only this step returns its revision
