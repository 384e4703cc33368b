"""This module decides whether an agent is the member that a caller means. It does no I/O.

An address in the DCS can outlive its member. The keys of a retired cluster remain while its hosts serve another one, and the
address of a Pod goes to the next Pod.
"""

from typing import NamedTuple


class ClusterId(NamedTuple):
    """The cluster that an agent must belong to. A field that is empty is not compared."""

    scope: str = ""
    identifier: str = ""
    """The system identifier tells two clusters of one name apart, as in two namespaces.

    It is compared only for a member without a key in the DCS. A member that renews its key belongs to the cluster even with
    other data, as during a major upgrade or before `reinit`.
    """


class AgentId(NamedTuple):
    """Who an agent says that it is. A field that it does not report is None."""

    scope: str | None
    name: str | None
    identifier: str | None


def mismatch(name: str, cluster: ClusterId, agent: AgentId) -> str | None:
    """Returns why an answer to `GET /patroni` is not from that member, as the end of a sentence, or None if it is.

    An empty `name` stands for any member. Patroni 3.0.2 does not report the member's name.
    """
    if not cluster.scope:  # the caller expects no particular cluster
        return None
    scope = agent.scope
    if scope is None:
        return "does not say which cluster it belongs to"
    if not _is_same_scope(scope, cluster.scope):
        return f'belongs to the cluster "{scope}", not to "{cluster.scope}"'
    if name and agent.name not in (None, name):
        return f'is the member "{agent.name}", not "{name}"'
    identifier = agent.identifier
    if identifier and cluster.identifier and identifier != cluster.identifier:
        return f'belongs to another cluster called "{scope}", with the system identifier {identifier}'
    return None


def _is_same_scope(one: str, other: str) -> bool:
    """Returns whether one scope ends with the other.

    The scope `team/shop` in the namespace `/service` has the same keys in the DCS as `shop` in `/service/team`.
    """
    shorter, longer = sorted((f"/{scope.strip('/')}" for scope in (one, other)), key=len)
    return longer.endswith(shorter)
