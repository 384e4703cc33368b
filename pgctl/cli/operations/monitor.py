"""Follows a change of a cluster through its DCS."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from pgctl.cli.context import CommandContext
from pgctl.model.overview import expectations
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_streaming
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant


def split_standbys(before: Cluster, now: Cluster) -> tuple[list[str], list[str]]:
    """Returns the names of the standbys that stream from the current leader, and of those that should but do not yet.

    A member should stream if it streamed `before`, or was the leader then. Members that are not meant to stream now, such as
    a delayed standby, are in neither list.
    """
    streamed_before = {member.name for member in before.members if is_streaming(member)}
    exempt = {member.name for member in now.members if not expectations.of_member(now, member).is_to_stream}
    in_service_before = {*streamed_before, before.leader_name}
    expected = sorted(name for name in in_service_before - exempt if name and name != now.leader_name)
    timeline = now.leader_member.timeline if now.leader_member else None
    streaming = {member.name for member in now.members if is_streaming(member) and member.timeline == timeline}
    return [name for name in expected if name in streaming], [name for name in expected if name not in streaming]


@dataclass
class ClusterMonitor:
    """Reads a cluster repeatedly, and prints each phase once with the seconds since the request.

    On a terminal it also shows what it is waiting for.
    """

    context: CommandContext
    cluster: Cluster
    started: Instant
    phases: Callable[[Cluster], Iterable[str]]
    """Returns a sentence for each phase that the cluster has reached."""
    missing: Callable[[Cluster], str | None] = lambda _: None
    """Returns what has not happened yet."""
    printed: set[str] = field(default_factory=set)

    def read(self) -> Cluster:
        """Reads the cluster and prints new phases. Returns the last reading while the DCS does not answer."""
        try:
            self.cluster = self.context.read_cluster(self.cluster.scope)
        except StoreUnreachable as error:
            self.print(f"Waiting for the DCS, which does not answer ({error}).")
            return self.cluster
        for phase in self.phases(self.cluster):
            self.print(phase)
        if (missing := self.missing(self.cluster)) is not None:
            self.context.print_status(f"         waiting for {missing}")
        return self.cluster

    def print(self, line: str, key: str = "") -> None:
        """Prints a phase, unless one with the same `key`, or by default the same text, was printed before."""
        if (key or line) not in self.printed:
            self.printed.add(key or line)
            self.context.print_message(f"{self.context.clock.now() - self.started:6.1f}s  {line}")
