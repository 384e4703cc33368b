"""How a person looks after a member's agent, which may be Patroni: with systemd on a host, with kubectl for a Pod. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING

from pgctl.model.stored.cluster import Cluster

if TYPE_CHECKING:  # `pgctl list` in a pipe has no answers, and is quicker without their types
    from pgctl.model.reports.peer_status import PeerStatus

AGENT = "pgctl-agent"
PATRONI = "patroni"
_SHARED_VERSION = "4.1.0"
"""The agent publishes this version of Patroni as its own, so a key with it may be from either program."""


def programs(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> tuple[str, ...]:
    """Returns the program that a member runs. If the member does not show that, it returns those of its cluster."""
    members = cluster.members if cluster is not None else ()
    by_member = {str(each.name): PATRONI for each in members if each.version not in (None, _SHARED_VERSION)}
    by_member |= {each.name: PATRONI if each.patroni else AGENT for each in answers if each.answered}
    if name in by_member:
        return (by_member[name],)
    seen = set(by_member.values())
    if cluster is not None and "events" in cluster.revisions:  # every leader that runs pgctl writes this key
        seen.add(AGENT)
    elif cluster is not None and "initialize" in cluster.revisions:
        seen.add(PATRONI)
    return tuple(sorted(seen)) or (AGENT,)


def describe_programs(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns `programs` as the object of a sentence."""
    return " or ".join(programs(cluster, name, answers))


def units(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> tuple[str, ...]:
    """Returns the systemd units of `programs`. After the move, both programs have the same one."""
    return tuple(dict.fromkeys(unit(cluster, name, each) for each in programs(cluster, name, answers)))


def describe_units(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns `units` as the object of a sentence."""
    return " or ".join(units(cluster, name, answers))


def unit(cluster: Cluster | None, name: str = "", of: str = AGENT) -> str:
    """Returns the unit that runs this program on a member's host. Without the member's key, it goes by the other hosts."""
    if cluster is None:
        return of
    member = cluster.member(name)
    if member is not None and (member.unit or of == AGENT) and member.version == _SHARED_VERSION:
        published: tuple[str, ...] = (member.unit,)
    else:
        published = (*(each.unit for each in cluster.members), cluster.event_history.reported.unit)
    # Debian names a cluster of Patroni VERSION-CLUSTER, and runs it by that instance of a template.
    is_debian_cluster = of == PATRONI and re.fullmatch(r"\d\d-\w+", cluster.scope)
    plain_names = (each for each in published if re.fullmatch(r"\w[\w:.@-]*", each))  # people paste them into a shell
    return next(plain_names, f"{PATRONI}@{cluster.scope}" if is_debian_cluster else of)


def for_unreachable_agent(cluster: Cluster | None, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns advice for an unreachable agent. It advises no restart: the agent may run, and fail to start again."""
    if kubectl := _kubectl(cluster):
        return f"look for the cause with `{kubectl} describe pod {name}` and `{kubectl} logs {name}`"
    services = units(cluster, name, answers)
    first_step = how_to_start(cluster, name, answers)
    if len(services) == 1:
        first_step = f"run `systemctl start {services[0]}` on the host of {name} if it is stopped"
    has_pgctl = programs(cluster, name, answers) == (AGENT,)
    doctor = "`pgctl doctor` and " if has_pgctl else ""
    return f"{first_step}. If that does not help, check the network, and run {doctor}`{_journalctl(services)}` there"


def describe_log(cluster: Cluster, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns the agent's log and how to read it, as the object of a sentence."""
    kubectl = _kubectl(cluster)
    services = units(cluster, name, answers)
    command = f"`{kubectl} logs {name}`" if kubectl else f"`{_journalctl(services)}` on the host of {name}"
    is_patroni = programs(cluster, name, answers) == (PATRONI,)
    return f"Patroni's log ({command})" if is_patroni else f"the agent's log ({command})"


def patroni_log(cluster: Cluster | None, name: str, answers: Collection[PeerStatus] = ()) -> str | None:
    """Returns the command that takes the place of `pgctl explain` for a member of Patroni, or without a name for all."""
    if programs(cluster, name, answers) != (PATRONI,):
        return None
    if kubectl := _kubectl(cluster):
        return f"{kubectl} logs {name or 'POD'}"
    return f"{_journalctl(units(cluster, name, answers))} # on {name or 'each member'}"


def how_to_start(cluster: Cluster | None, names: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns advice on how to start these members, or without names on how to add a member."""
    if kubectl := _kubectl(cluster):
        return f"get the Pod {names} running (`{kubectl} get pods`)" if names else f"add a Pod by `{kubectl} scale`"
    to_start = describe_units(cluster, names, answers)
    if not names:
        return f"start {to_start} on another host"
    which = ", whichever is enabled," if len(units(cluster, names, answers)) > 1 else ""
    return f"start {to_start}{which} on the host of {names} if it is stopped"


def _journalctl(services: Collection[str]) -> str:
    return " -u ".join(("journalctl", *services))


def _kubectl(cluster: Cluster | None) -> str | None:
    return f"kubectl -n {cluster.pod_namespace}" if cluster is not None and cluster.pod_namespace else None
