"""These checks report PostgreSQL parameters that exceed a host's memory, or differ between members. They do no I/O."""

import re
from collections.abc import Iterator, Mapping

from pgctl.model.failover import hazards
from pgctl.model.settings import memory_limits, result_parameters
from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

_HOST_SPECIFIC_NAMES = r".*_(file|directory|directories)|listen_addresses|port|cluster_name|primary_.*|recovery_.*"
"""These parameters normally differ between hosts, such as `hba_file` and `primary_conninfo`."""


def exceeding_memory(reading: Reading) -> Iterator[Finding]:
    """Reports cluster-wide memory parameters that are too large for a member's host, unless the member overrides them."""
    parameters = json_values.fields(reading.cluster.settings.postgresql.get("parameters")) if reading.cluster else {}
    for answer in reading.answers:
        for parameter in memory_limits.too_large(parameters, answer.report.memory or 0):
            if f"parameters.{parameter.name.lower()}" not in (answer.report.overrides or ()):
                problem = f"{answer.name} has too little memory for {parameter.name} = {parameter.value}"
                remedy = reading.command("edit-config", "-p", f"{parameter.name}=SIZE")
                yield Finding(problem, parameter.reason, remedy, answer.name)


def changing_results(reading: Reading) -> Iterator[Finding]:
    """Reports standbys that differ from the leader in a parameter that changes the results of queries."""
    for answer in reading.answers:
        # The standby's own comparison has ruled out a change that has reached only one of the two so far.
        if answer.report.answers_differ and (difference := hazards.parameter_difference(answer, reading.leader_answer)):
            leaders = reading.leader_answer.report.result_parameters if reading.leader_answer else None
            differences = result_parameters.differences(answer.report.result_parameters or {}, leaders or {})
            # A locale is published without its encoding, and PostgreSQL would refuse that spelling.
            settings = (f"{name}={'LOCALE' if name.startswith('lc_') else value}" for name, _, value in differences)
            command = reading.command("edit-config", *(word for setting in settings for word in ("-p", setting)))
            remedy = (
                f"give all members the leader's value with `{command}`, and remove each member's own with "
                "ALTER SYSTEM RESET, or from its file"
            )
            problem = f"{answer.name} would give other results than the leader, and gets no readers"
            yield Finding(problem, f"{answer.name} {difference}", remedy, answer.name)


def differing_between_members(reading: Reading) -> Iterator[Finding]:
    """Reports parameters that differ between the servers, because one has them from its own files or from ALTER SYSTEM.

    A difference that comes from the agents' configuration files is intended, and is not reported.
    """
    servers = reading.host.server_parameters if reading.host else {}
    source_by_name: dict[str, str] = {}  # for each parameter, the first member on which it was set by hand
    for member, parameters in servers.items():
        for name, (_, is_set_by_hand) in parameters.items():
            if is_set_by_hand and not re.fullmatch(_HOST_SPECIFIC_NAMES, name):
                source_by_name.setdefault(name, member)
    for name, source in sorted(source_by_name.items()):
        values = {member: parameters[name][0] if name in parameters else "" for member, parameters in servers.items()}
        if len(set(values.values())) > 1:
            is_secret = any(quoting.shown_value(name, value) != value for value in values.values())
            command = reading.command("edit-config", "-p", f"{name}={'VALUE' if is_secret else values[source]}")
            evidence = _describe_values(values, is_secret)
            yield Finding(f"the members differ in {name}", evidence, f"set it for all members with `{command}`")


def _describe_values(value_by_member: Mapping[str, str], is_secret: bool) -> str:
    """Says which members have which value, as in "'4MB' on db1; '8MB' on db2, db3"."""
    members_by_value: dict[str, list[str]] = {}
    for member, value in value_by_member.items():
        members_by_value.setdefault(value, []).append(member)
    return "; ".join(
        f"{'one value' if is_secret else repr(value)} on {', '.join(names)}" for value, names in members_by_value.items()
    )
