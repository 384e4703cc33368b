"""Checks of the servers' parameters. Pure."""

import re
from collections.abc import Iterator, Mapping

from pgctl.model.settings import memory_limits
from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

_OF_ONE_HOST = r".*_(file|directory|directories)|listen_addresses|port|cluster_name|primary_.*|recovery_.*"


def exceeding_memory(reading: Reading) -> Iterator[Finding]:
    """Reports cluster-wide sizes that a member's host cannot hold."""
    parameters = json_values.fields(reading.cluster.settings.postgresql.get("parameters")) if reading.cluster else {}
    for answer in reading.answers:
        for each in memory_limits.too_large(parameters, answer.report.memory or 0):
            if f"parameters.{each.name.lower()}" not in (answer.report.overrides or ()):
                remedy = reading.command("edit-config", "-p", f"{each.name}=SIZE")
                yield Finding(
                    f"{answer.name} has too little memory for {each.name} = {each.value}", each.reason, remedy, answer.name
                )


def differing_between_members(reading: Reading) -> Iterator[Finding]:
    """Reports parameters that a member has from its own files or ALTER SYSTEM, and another one has not.

    What an agent's configuration sets differs on purpose.
    """
    servers = reading.host.server_parameters if reading.host else {}
    names = {name for found in servers.values() for name, (_, own) in found.items() if own}
    for name in sorted(name for name in names if not re.fullmatch(_OF_ONE_HOST, name)):
        values = {member: found.get(name, ("", False))[0] for member, found in servers.items()}
        if len(set(values.values())) > 1:
            hidden = any(quoting.of_setting(name, value) != value for value in values.values())
            source = next(member for member, found in servers.items() if found.get(name, ("", False))[1])
            remedy = reading.command("edit-config", "-p", f"{name}={'VALUE' if hidden else values[source]}")
            yield Finding(
                f"the members differ in {name}", _grouped(values, hidden), f"set it for all members with `{remedy}`"
            )


def _grouped(values: Mapping[str, str], hidden: bool) -> str:
    groups: dict[str, list[str]] = {}
    for member, value in values.items():
        groups.setdefault(value, []).append(member)
    return "; ".join(f"{'one value' if hidden else repr(value)} on {', '.join(names)}" for value, names in groups.items())
