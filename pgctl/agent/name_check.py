"""Keeps an agent from starting under a name that another member of the cluster already uses."""

from pgctl.model.stored import sync
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PeerError
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.client import MemberClient


def refuse_duplicate(name: str, cluster: Cluster, client: MemberClient, budget: Seconds) -> None:
    """Raises ConfigError if an agent of this name is running, or if PostgreSQL would take the name for another member's.

    A member key of this name proves nothing, because it may be the previous agent's. So its REST API is called.
    """
    refuse_collision(name, cluster)
    namesake = cluster.member(name)
    if namesake is None or not namesake.api_url:
        return
    try:
        client.get(namesake, schema.STATUS, budget=budget)
    except (OutcomeUnknown, PeerError):
        return
    raise ConfigError(
        f'an agent for a member called "{name}" runs already',
        detail=f"it answers at {namesake.api_url}",
        hint="Give this member another name, or stop the other agent.",
    )


def refuse_collision(name: str, cluster: Cluster) -> None:
    """Raises ConfigError if PostgreSQL would take the name for another member's."""
    if other_name := sync.name_collision(name, [member.name for member in cluster.members]):
        raise ConfigError(
            f'PostgreSQL cannot tell the member "{name}" from "{other_name}"',
            detail=f"It keeps {sync.LONGEST_NAME} bytes of a name.",
            hint="Give this member another name.",
        )
