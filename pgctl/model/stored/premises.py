"""Defines the premises that travel with a request, so that the agent can check them before it acts. Pure."""

from typing import NamedTuple

from pgctl.model.stored.cluster import Cluster


class Premises(NamedTuple):
    """What the sender of a request has read and announced. The names of the fields are sent."""

    leader: str
    """The holder of the leader lock, or "" if there is none."""
    is_down: bool = False
    """The recipient's server does not run, so a restart is only to start it."""

    @classmethod
    def of(cls, cluster: Cluster) -> "Premises":
        return cls(cluster.leader_name or "")
