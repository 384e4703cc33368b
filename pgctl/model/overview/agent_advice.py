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
_AMBIGUOUS_VERSION = "4.1.0"
"""The agent publishes this version of Patroni as its own, so a key with it may be from either program."""
_DEBIAN_CLUSTER_NAME = r"\d\d-\w+"
"""Debian names a cluster of Patroni like `16-main`, and runs it by the unit `patroni@16-main`."""
_SHELL_SAFE_UNIT = r"\w[\w:.@-]*"
"""People paste the name of a unit into a shell, so no other name is shown."""


def programs(cluster: Cluster | None, name: str = "", answers: Collection[PeerStatus] = ()) -> tuple[str, ...]:
    """Returns the program that a member runs, by its answer or else by the version in its key.

    If neither shows it, the result has the programs that the other members and the cluster's DCS keys point to.
    """
    program_by_member = _known_programs(cluster, answers)
    if name in program_by_member:
        return (program_by_member[name],)
    cluster_programs = set(program_by_member.values())
    if cluster is not None and "events" in cluster.revisions:  # every leader that runs pgctl writes this key
        cluster_programs.add(AGENT)
    elif cluster is not None and "initialize" in cluster.revisions:  # the cluster exists, and pgctl has never led it
        cluster_programs.add(PATRONI)
    return tuple(sorted(cluster_programs)) or (AGENT,)


def _known_programs(cluster: Cluster | None, answers: Collection[PeerStatus]) -> dict[str, str]:
    """Returns the program of each member whose key or answer shows it. The answer takes precedence."""
    members = cluster.members if cluster is not None else ()
    from_keys = {str(member.name): PATRONI for member in members if member.version not in (None, _AMBIGUOUS_VERSION)}
    from_answers = {answer.name: PATRONI if answer.patroni else AGENT for answer in answers if answer.answered}
    return from_keys | from_answers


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
    for unit_name in _published_units(cluster, name, program):
        if re.fullmatch(_SHELL_SAFE_UNIT, unit_name):
            return unit_name
    is_debian_cluster = program == PATRONI and re.fullmatch(_DEBIAN_CLUSTER_NAME, cluster.scope)
    return f"{PATRONI}@{cluster.scope}" if is_debian_cluster else program


def _published_units(cluster: Cluster, name: str, program: str) -> tuple[str, ...]:
    """Returns the unit in that member's key, or all units that the DCS names if that key does not tell."""
    member = cluster.member(name)
    if member is not None and member.version == _AMBIGUOUS_VERSION:
        # An agent publishes its `unit` only if that is not pgctl-agent. So an empty `unit` shows that the agent has the
        # default unit, but says nothing about the unit of Patroni on that host.
        key_shows_unit = bool(member.unit) or program == AGENT
        if key_shows_unit:
            return (member.unit,)
    return (*(other.unit for other in cluster.members), cluster.event_history.reported.unit)


def for_unreachable_agent(cluster: Cluster | None, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns advice for an unreachable agent. It advises no restart: the agent may run, and fail to start again."""
    if kubectl := _kubectl(cluster):
        return f"look for the cause with `{kubectl} describe pod {name}` and `{kubectl} logs {name}`"
    unit_names = units(cluster, name, answers)
    if len(unit_names) == 1:
        first_step = f"run `systemctl start {unit_names[0]}` on the host of {name} if it is stopped"
    else:
        first_step = how_to_start(cluster, name, answers)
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


def log_command(cluster: Cluster | None, name: str, answers: Collection[PeerStatus] = ()) -> str:
    """Returns the command that shows the agent's log on that member, or on all members if `name` is empty."""
    if kubectl := _kubectl(cluster):
        return f"{kubectl} logs {name or 'POD'}"
    return f"{_journalctl(units(cluster, name, answers))} # on {name or 'each member'}"


def how_to_start(cluster: Cluster | None, names: str = "", answers: Collection[PeerStatus] = ()) -> str:
    """Returns advice on how to start these members, or without names on how to add a member."""
    if kubectl := _kubectl(cluster):
        return f"get the Pod {names} running (`{kubectl} get pods`)" if names else f"add a Pod by `{kubectl} scale`"
    units_text = describe_units(cluster, names, answers)
    if not names:
        return f"start {units_text} on another host"
    choice_note = ", whichever is enabled," if len(units(cluster, names, answers)) > 1 else ""
    return f"start {units_text}{choice_note} on the host of {names} if it is stopped"


def _journalctl(unit_names: Collection[str]) -> str:
    return " -u ".join(("journalctl", *unit_names))


def _kubectl(cluster: Cluster | None) -> str | None:
    """Returns the kubectl command with the cluster's namespace, or None if the members are not Pods."""
    return f"kubectl -n {cluster.pod_namespace}" if cluster is not None and cluster.pod_namespace else None
