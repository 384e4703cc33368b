"""Defines the premises that travel with a request, so that the agent can check them before it acts. Pure."""

from typing import NamedTuple

from pgctl.model.stored.cluster import Cluster


class Premises(NamedTuple):
    """What the sender of a request has read and announced. The names of the fields are sent."""

    leader: str
    """The holder of the leader lock, or "" if there is none."""

    @classmethod
    def of(cls, cluster: Cluster) -> "Premises":
        return cls(cluster.leader_name or "")
