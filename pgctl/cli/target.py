"""Selects the cluster and the members that a command acts on, by name or by role.

The *words* are a command's arguments, as in `pgctl restart prod db1`. The cluster may be left out if the configuration
names one, so the first word may be a cluster or a member. A cluster's *scope* is its name in the DCS.
"""

from collections.abc import Callable, Collection, Sequence

from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.model.members.member import Member, Role, State, state_phrase
from pgctl.model.overview import acting_leader
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import PgctlError, StoreUnreachable, UsageError
from pgctl.primitives.spelling import did_you_mean

_Server = tuple[str, str, int]
"""A member's name, and the host and port of its PostgreSQL server."""


def member_names(cluster: Cluster) -> frozenset[str]:
    """Returns the names of all members, including unreachable ones."""
    return frozenset(member.name for member in membership.with_silent(cluster))


def read_target(
    context: CommandContext, words: Sequence[str], names_of: Callable[[Cluster], Collection[str]] = member_names
) -> tuple[Cluster, tuple[str, ...]]:
    """Returns the cluster and the member names that the words after a command mean.

    The first word is a cluster, unless the configured cluster has a member of that name. `names_of` returns the names that
    count as members. Raises NoSuchCluster, StoreUnreachable, ConfigError.
    """
    configured_scope = context.configuration().scope
    if not words:
        return context.read_cluster(None), ()
    if not configured_scope or words[0] == configured_scope:
        return context.read_cluster(words[0]), tuple(words[1:])
    try:
        cluster = context.read_cluster(configured_scope)
    except NoSuchCluster:  # the configured cluster does not exist, so the first word cannot be one of its members
        return context.read_cluster(words[0]), tuple(words[1:])
    known_members = sorted(names_of(cluster))
    if words[0] in known_members:
        return cluster, tuple(words)
    try:
        return context.read_cluster(words[0]), tuple(words[1:])
    except NoSuchCluster as error:
        raise _unknown_word_error(words[0], configured_scope, known_members, error) from None


def cluster_and_member(
    context: CommandContext, first_word: str | None, second_word: str | None, member_option: str | None
) -> tuple[str | None, str | None]:
    """Returns the names of the cluster and the member for a command that takes `[CLUSTER] [MEMBER]`.

    `member_option` is the value of the option that also names the member, such as --candidate. Unlike in `read_target`, a
    single word is a cluster if there is one of that name, because scripts rely on that. Otherwise it is a member of the
    configured cluster. Raises UsageError if two different members are named, and the errors of `read_target`.
    """
    cluster = first_word
    member = second_word
    if first_word is not None and second_word is None and _is_member_name(context, first_word):
        cluster = None
        member = first_word
    if member is not None and member_option is not None and member != member_option:
        raise UsageError(f'two members are named, "{member}" and "{member_option}"', hint="Name only one of them.")
    return cluster, member or member_option


def _is_member_name(context: CommandContext, word: str) -> bool:
    """Whether the word names a member of the configured cluster, and no cluster. Raises PgctlError if it names neither."""
    configured_scope = context.configuration().scope
    if not configured_scope or word == configured_scope:
        return False
    try:
        context.read_cluster(word, event_history=False)
    except NoSuchCluster as error:
        try:
            known_members = sorted(member_names(context.read_cluster(configured_scope)))
        except NoSuchCluster:  # the configured cluster does not exist either: report the word that the user typed
            raise error from None
        if word not in known_members:
            raise _unknown_word_error(word, configured_scope, known_members, error) from None
        return True
    except StoreUnreachable as error:  # a login that is confined to its own cluster cannot mean another one
        if error.is_denial and word in member_names(context.read_cluster(configured_scope)):
            return True
        raise
    return False


def _unknown_word_error(word: str, configured_scope: str, members: Sequence[str], error: NoSuchCluster) -> PgctlError:
    hint = did_you_mean(word, [configured_scope, *members]) or error.hint
    return PgctlError(
        f'"{word}" is neither a cluster nor a member of {configured_scope}',
        hint=f"{hint} Members of {configured_scope}: {', '.join(members)}.",
    )


def has_role(cluster: Cluster, member: Member, role: str) -> bool:
    """Whether the member has the role."""
    is_leader = member.name == cluster.leader_name
    match role:
        case "leader":
            return is_leader
        case "primary":
            return is_leader and member.role != Role.STANDBY_LEADER
        case "standby-leader":
            return is_leader and member.role != Role.PRIMARY
        case "replica" | "standby":
            if not cluster.leader_name and member.role == Role.PRIMARY and member.state == State.RUNNING:
                return False  # it may have lost only its lock
            # During a major upgrade a member may follow by logical replication. Its server is not a standby.
            return not is_leader and not cluster.upgrade.is_upgrade_subscriber(member.name)
    return True  # the role "any"


def select_members(cluster: Cluster, names: Sequence[str] = (), role: str = "any") -> tuple[Member, ...]:
    """Returns the named members, or without names all members of that role, sorted by name.

    Raises PgctlError for an unknown name, and UsageError when a named member has another role.
    """
    members = sorted(membership.with_silent(cluster), key=lambda member: member.name)
    known_names = [member.name for member in members]
    if unknown := [name for name in dict.fromkeys(names) if name not in known_names]:
        quoted = ", ".join(f'"{name}"' for name in unknown)
        hints = dict.fromkeys(filter(None, (did_you_mean(name, known_names) for name in unknown)))
        member_list = f"Members of {cluster.scope}: {', '.join(known_names) or 'none'}."
        raise PgctlError(f"{cluster.scope} has no member {quoted}", hint=" ".join([*hints, member_list]))
    selected = [member for member in members if not names or member.name in names]
    with_other_role = [member.name for member in selected if not has_role(cluster, member, role)]
    if names and with_other_role:
        raise UsageError(
            f"{', '.join(with_other_role)} does not have the role {role}", hint="Leave out the role, or the member."
        )
    return tuple(member for member in selected if member.name not in with_other_role)


def server_addresses(cluster: Cluster, name: str | None, role: str | None) -> tuple[_Server, ...]:
    """Returns the server of the member called `name`, else of all with the role, else of the leader.

    Those that serve come first. Raises PgctlError when there is no such server.
    """
    default_role = "any" if name else "leader"
    names = (name,) if name else ()
    selected = select_members(cluster, names, role or default_role)
    if not name and role in ("replica", "standby") and selected and all(map(membership.is_down, selected)):
        states = "; ".join(f"{member.name} {state_phrase(member.state)}" for member in selected)
        raise PgctlError(
            f"{cluster.scope} has no standby whose server runs", detail=states, hint="`pgctl status` says more."
        )
    servers: list[_Server] = []
    for member in sorted(selected, key=lambda each: (membership.is_down(each), each.state != State.RUNNING, each.drained)):
        if endpoint := addresses.host_port(member.conn_url or ""):
            host, port = endpoint
            servers.append((member.name, host, port))
    if not servers and selected and selected[0].state == membership.SILENT:
        raise PgctlError(
            f"the address of {selected[0].name} is not known, as it is unreachable", hint="Check the agent on its host."
        )
    if not servers and selected and selected[0].name == acting_leader.without_dcs(cluster):
        raise PgctlError(f"the leader {selected[0].name} cannot reach the DCS, and does not report its server's address")
    if not servers:
        raise PgctlError(f"{cluster.scope} has no {name or role or 'leader'} with a known address")
    return tuple(servers)


def leader_first(cluster: Cluster, servers: Sequence[_Server]) -> list[_Server]:
    """Returns the result of `server_addresses` with the leader's server moved to the front."""
    return sorted(servers, key=lambda server: server[0] != cluster.leader_name)
