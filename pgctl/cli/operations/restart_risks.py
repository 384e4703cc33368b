"""What a person should know before servers restart: which other members are down, and what follows from that."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext
from pgctl.model import membership, restarts, states, sync_eligibility
from pgctl.model import picture as pictures
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member, State
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, show_list

_RECONNECT_WITHIN = 10.0
"""Seconds for a standby to stream again after a restart. It reports that within another `loop_wait`."""


def down_members(context: CommandContext, cluster: Cluster, *, patient: bool) -> dict[str, str]:
    """Returns a sentence for each member that is down, by name. A server that is being restarted does not count.

    With `patient`, a standby first gets time to stream again. A cron job on another host may just have restarted it, and
    that is no reason for a mail.
    """
    if patient and _not_streaming(cluster):
        deadline = Instant(context.clock.now() + _RECONNECT_WITHIN + cluster.settings.loop_wait)
        with suppress(StoreUnreachable):
            cluster = context.read_until(cluster.scope, deadline, lambda now: not _not_streaming(now))
    down = {name: f"{name} is unreachable" for name in (*membership.silent(cluster), *_lost_hosts(context, cluster))}
    for member in cluster.members:
        if member.state != State.RUNNING and member.state not in restarts.IN_TRANSITION:
            down[member.name] = f"{member.name} {states.predicate(member.state)}"
    return down | {name: f"{name} does not stream" for name in _not_streaming(cluster)}


def _not_streaming(cluster: Cluster) -> list[str]:
    """Returns the running standbys that should stream and do not. While the leader's server is down, none can."""
    if not membership.is_leading(cluster.leader_member):
        return []
    return [each.name for each in pictures.draw(cluster).standbys if each.lacks_stream]


def _lost_hosts(context: CommandContext, cluster: Cluster) -> list[str]:
    """Returns the hosts of `pgctl setup` whose etcd does not answer and whose member has no key.

    The DCS forgets a lost member after `member_slots_ttl`, long before a weekly cron job runs, but etcd still lists it.
    """
    hosts, _ = own_hosts.read_etcd_members(context)
    return [host.name for host in hosts if host.problem and cluster.member(host.name) is None]


def warnings(cluster: Cluster, restarted: Sequence[Member], down: Mapping[str, str]) -> tuple[str, ...]:
    """Returns the warning about restarting these members while those in `down` are down. It is empty if none is."""
    names = {member.name for member in restarted} - down.keys()
    if not down or not names:
        return ()
    leader = cluster.leader_name
    standbys = [each.name for each in cluster.members if each.name not in down and each.name != leader]
    sentences = [f"{show_list([down[name] for name in sorted(down)])}."]
    if len(standbys) == 1 and standbys[0] in names:
        sentences.append(f"{standbys[0]} is the only standby left, so no failover is possible while it restarts.")
    if not standbys and leader in names:
        sentences.append(f"No standby can take over if the server on {leader} does not start again.")
    elif leader in names:
        sentences.append(f"The primary on {leader} is restarted all the same.")
    return (" ".join(sentences),)


def blocks_commits(cluster: Cluster, restarted: Sequence[Member], down: Mapping[str, str]) -> str | None:
    """Returns the standby whose restart makes commits wait, because strict synchronous mode has no other one."""
    if not (cluster.settings.synchronous and cluster.settings.synchronous_mode_strict):
        return None
    standbys = [each for each in cluster.members if each.name not in down and each.name != cluster.leader_name]
    able = [each.name for each in standbys if sync_eligibility.may_be_synchronous(each)]
    return able[0] if len(able) == 1 and able[0] in {member.name for member in restarted} else None
