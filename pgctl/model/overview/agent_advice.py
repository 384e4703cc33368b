"""Words the advice on how to start a member's agent, or to read its log. Pure.

The agent's *program* is pgctl-agent or Patroni. On a host a systemd *unit* runs it, and for a Pod the advice uses kubectl.
`name` is the member that the advice is about, and `answers` are the members' statuses, if they were asked.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING

from pgctl.model.stored.cluster import Cluster

if TYPE_CHECKING:  # `pgctl list` in a pipe asks no member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus

AGENT = "pgctl-agent"
PATRONI = "patroni"
_SHARED_VERSION = "4.1.0"
"""The agent publishes this version of Patroni as its own, so a key with it may be from either program."""
_DEBIAN_CLUSTER_NAME = r"\d\d-\w+"
"""Debian names a cluster of Patroni like `16-main`, and runs it by the unit `patroni@16-main`."""
_SHELL_SAFE_UNIT = r"\w[\w:.@-]*"
"""People paste the name of a unit into a shell, so no other name is shown."""


def programs(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> tuple[str, ...]:
    """Returns the program that a member runs, by its answer or else by the version in its key.

    If neither shows it, the result has the programs that the other members and the cluster's DCS keys point to.
    """
    members = cluster.members if cluster is not None else ()
    by_member = {str(member.name): PATRONI for member in members if member.version not in (None, _SHARED_VERSION)}
    by_member |= {answer.name: PATRONI if answer.patroni else AGENT for answer in answers if answer.answered}
    if name in by_member:
        return (by_member[name],)
    cluster_programs = set(by_member.values())
    if cluster is not None and "events" in cluster.revisions:  # every leader that runs pgctl writes this key
        cluster_programs.add(AGENT)
    elif cluster is not None and "initialize" in cluster.revisions:  # the cluster exists, and pgctl has never led it
        cluster_programs.add(PATRONI)
    return tuple(sorted(cluster_programs)) or (AGENT,)


def describe_programs(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns `programs` as the object of a sentence."""
    return " or ".join(programs(cluster, name, answers))


def units(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> tuple[str, ...]:
    """Returns the systemd units of `programs`. After a migration from Patroni, both may have the same unit."""
    return tuple(dict.fromkeys(unit(cluster, name, program) for program in programs(cluster, name, answers)))


def describe_units(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns `units` as the object of a sentence."""
    return " or ".join(units(cluster, name, answers))


def unit(cluster: Cluster | None, name: str = "", program: str = AGENT) -> str:
    """Returns the unit that runs this program on a member's host.

    If the member's key does not show it, the host is assumed to have the same unit as the others.
    """
    if cluster is None:
        return program
    member = cluster.member(name)
    # An agent publishes its `unit` only if that is not pgctl-agent. So an empty `unit` shows that the agent has the default
    # unit, but says nothing about the unit of Patroni on that host.
    if member is not None and member.version == _SHARED_VERSION and (member.unit or program == AGENT):
        published_units: tuple[str, ...] = (member.unit,)
    else:
        published_units = (*(other.unit for other in cluster.members), cluster.event_history.reported.unit)
    is_debian_cluster = program == PATRONI and re.fullmatch(_DEBIAN_CLUSTER_NAME, cluster.scope)
    default_unit = f"{PATRONI}@{cluster.scope}" if is_debian_cluster else program
    return next((unit for unit in published_units if re.fullmatch(_SHELL_SAFE_UNIT, unit)), default_unit)


def for_unreachable_agent(cluster: Cluster | None, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns advice for an unreachable agent. It advises no restart: the agent may run, and fail to start again."""
    if kubectl := _kubectl(cluster):
        return f"look for the cause with `{kubectl} describe pod {name}` and `{kubectl} logs {name}`"
    unit_names = units(cluster, name, answers)
    first_step = how_to_start(cluster, name, answers)
    if len(unit_names) == 1:
        first_step = f"run `systemctl start {unit_names[0]}` on the host of {name} if it is stopped"
    has_pgctl = programs(cluster, name, answers) == (AGENT,)
    doctor = "`pgctl doctor` and " if has_pgctl else ""
    return f"{first_step}. If that does not help, check the network, and run {doctor}`{_journalctl(unit_names)}` there"


def describe_log(cluster: Cluster, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns the agent's log and how to read it, as the object of a sentence."""
    kubectl = _kubectl(cluster)
    unit_names = units(cluster, name, answers)
    command = f"`{kubectl} logs {name}`" if kubectl else f"`{_journalctl(unit_names)}` on the host of {name}"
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


def _journalctl(unit_names: Collection[str]) -> str:
    return " -u ".join(("journalctl", *unit_names))


def _kubectl(cluster: Cluster | None) -> str | None:
    return f"kubectl -n {cluster.pod_namespace}" if cluster is not None and cluster.pod_namespace else None
