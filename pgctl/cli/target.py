"""Selects the cluster and the members that a command acts on, by name or by role."""

from collections.abc import Callable, Collection, Sequence

from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.model.members.member import Member, Role
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import PgctlError, UsageError
from pgctl.primitives.spelling import did_you_mean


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
    configured = context.configuration().scope
    if not configured or not words or words[0] == configured:
        return context.read_cluster(words[0] if words else None), tuple(words[1:])
    try:
        cluster = context.read_cluster(configured)
    except NoSuchCluster:
        return context.read_cluster(words[0]), tuple(words[1:])
    known = sorted(names_of(cluster))
    if words[0] in known:
        return cluster, tuple(words)
    try:
        return context.read_cluster(words[0]), tuple(words[1:])
    except NoSuchCluster as error:
        raise _unknown_word(words[0], configured, known, error) from None


def cluster_and_member(
    context: CommandContext, first: str | None, second: str | None, option: str | None
) -> tuple[str | None, str | None]:
    """Returns the names of the cluster and the member for a command that takes `[CLUSTER] [MEMBER]`.

    `option` is the value of the option that also names the member, such as --candidate. A single word is a cluster if there
    is one of that name, because scripts rely on that. Otherwise it is a member of the configured cluster. Raises UsageError
    if two different members are named, and the errors of `read_target`.
    """
    cluster = first
    member = second
    if first is not None and second is None and _means_member(context, first):
        cluster = None
        member = first
    if member is not None and option is not None and member != option:
        raise UsageError(f'two members are named, "{member}" and "{option}"', hint="Name only one of them.")
    return cluster, member or option


def _means_member(context: CommandContext, word: str) -> bool:
    """Whether the word names a member of the configured cluster, and no cluster. Raises PgctlError if it names neither."""
    configured = context.configuration().scope
    if not configured or word == configured:
        return False
    try:
        context.read_cluster(word, event_history=False)
    except NoSuchCluster as error:
        try:
            known = sorted(member_names(context.read_cluster(configured)))
        except NoSuchCluster:
            raise error from None
        if word not in known:
            raise _unknown_word(word, configured, known, error) from None
        return True
    return False


def _unknown_word(word: str, configured: str, members: Sequence[str], error: NoSuchCluster) -> PgctlError:
    hint = did_you_mean(word, [configured, *members]) or error.hint
    return PgctlError(
        f'"{word}" is neither a cluster nor a member of {configured}',
        hint=f"{hint} Members of {configured}: {', '.join(members)}.",
    )


def has_role(cluster: Cluster, member: Member, role: str) -> bool:
    """Whether the member has the role. The leader is the member that the leader key names."""
    leads = member.name == cluster.leader_name
    match role:
        case "leader":
            return leads
        case "primary":
            return leads and member.role != Role.STANDBY_LEADER
        case "standby-leader":
            return leads and member.role != Role.PRIMARY
        case "replica" | "standby":
            return not leads and not cluster.upgrade.is_upgrade_subscriber(member.name)
    return True


def select_members(cluster: Cluster, names: Sequence[str] = (), role: str = "any") -> tuple[Member, ...]:
    """Returns the named members, or without names all members of that role, sorted by name.

    Raises PgctlError for an unknown name, and UsageError when a named member has another role.
    """
    members = sorted(membership.with_silent(cluster), key=lambda member: member.name)
    known = [member.name for member in members]
    if unknown := [name for name in dict.fromkeys(names) if name not in known]:
        quoted = ", ".join(f'"{name}"' for name in unknown)
        hints = dict.fromkeys(filter(None, (did_you_mean(name, known) for name in unknown)))
        listed = f"Members of {cluster.scope}: {', '.join(known) or 'none'}."
        raise PgctlError(f"{cluster.scope} has no member {quoted}", hint=" ".join([*hints, listed]))
    selected = [member for member in members if not names or member.name in names]
    other = [member.name for member in selected if not has_role(cluster, member, role)]
    if names and other:
        raise UsageError(f"{', '.join(other)} does not have the role {role}", hint="Leave out the role, or the member.")
    return tuple(member for member in selected if member.name not in other)


def server_addresses(cluster: Cluster, name: str | None, role: str | None) -> tuple[tuple[str, str, int], ...]:
    """Returns (member, host, port) of the member called `name`, else of all with the role, else of the leader.

    Raises PgctlError when there is no such server.
    """
    selected = select_members(cluster, (name,) if name else (), role or ("any" if name else "leader"))
    places = [(member.name, addresses.host_port(member.conn_url or "")) for member in selected]
    found = tuple((member, place[0], place[1]) for member, place in places if place)
    if not found and selected and selected[0].state == membership.SILENT:
        raise PgctlError(
            f"the address of {selected[0].name} is not known, as it is unreachable", hint="Check the agent on its host."
        )
    if not found:
        raise PgctlError(f"{cluster.scope} has no {name or role or 'leader'} with a known address")
    return found
