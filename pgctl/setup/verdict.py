"""Adds to the verdict on a cluster the commands whose work is half done on a host. Pure.

`unfinished` reads that from the host's files, which do not show whether the command still runs. So the cluster is degraded
only once the work has lasted much longer than the command takes.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.primitives.units import show_list
from pgctl.verdict.checks import Check, Extension, Impact
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

# The agents publish these names.
JOIN = "join"
RESTORE = "setup --from-backup"
RESET_VOTES = "reset-votes"
ROTATE_PASSWORDS = "rotate passwords"
ROTATE_CA = "rotate ca"

_OVERDUE_AFTER_S = 300.0
_LAYOUT = Layout()


class _Description(NamedTuple):
    work: str
    evidence: str
    risk: str
    remedy: str


_DESCRIPTIONS: Mapping[str, _Description] = {
    JOIN: _Description(
        "`pgctl join`, `setup` or `leave`",
        f"{_LAYOUT.directory} has its files, but pgctl-agent (on a witness: pgctl-etcd) is neither enabled nor running",
        "The cluster has one host fewer than intended.",
        "run that command again, or take this host out with `pgctl leave`",
    ),
    RESTORE: _Description(
        "`pgctl setup --from-backup`",
        f"the data are restored, and {_LAYOUT.configuration} still has bootstrap.method",
        "The cluster may lack its former settings, and take no backups.",
        "run that command again, which restores the former settings. "
        "To keep the present ones, remove bootstrap.method instead, and run `pgctl reload`",
    ),
    RESET_VOTES: _Description(
        "`pgctl reset-votes`",
        f"{_LAYOUT.etcd} has force-new-cluster",
        "At its next start this etcd drops all other members, which can cause a split brain.",
        f"remove force-new-cluster from {_LAYOUT.etcd}. If etcd has no quorum, run `pgctl reset-votes` again",
    ),
    ROTATE_PASSWORDS: _Description(
        "the rotation of the passwords",
        f"{_LAYOUT.configuration} has a previous_password",
        "The old passwords may still let people in.",
        "run `pgctl rotate passwords` on a member. After a change by hand, remove previous_password, and run `pgctl reload`",
    ),
    ROTATE_CA: _Description(
        "the rotation of the CA",
        f"{_LAYOUT.ca_certificate} or the running etcd still has the previous CA",
        "Certificates of the old CA are still accepted.",
        "run `pgctl rotate ca` on a member",
    ),
}


def describe(command: str, where: str = "this host") -> Finding:
    """Returns the finding that this command is unfinished. An agent of a later release may name one that is unknown here."""
    unknown = _Description(f"`pgctl {command}`", "its agent reports this", "", "run that command again")
    work, evidence, risk, remedy = _DESCRIPTIONS.get(command, unknown)
    return Finding(f"{work} is unfinished on {where}", evidence, f"unless the command is still running, {remedy}", risk=risk)


def _on_members(reading: Reading, *, overdue: bool) -> Iterator[Finding]:
    """Reports each unfinished command once, with all members that it concerns: the `overdue` ones, or else the others."""
    ages_by_command: dict[str, dict[str, float]] = {}
    for answer in reading.answers:
        for command, age in (answer.report.unfinished_commands or {}).items():
            ages_by_command.setdefault(command, {})[answer.name] = age
    for command, ages in ages_by_command.items():
        if (max(ages.values()) >= _OVERDUE_AFTER_S) == overdue:
            yield describe(command, show_list(sorted(ages)))


def _on_this_host(reading: Reading) -> Iterator[Finding]:
    """Reports what `pgctl doctor` has read on this host, unless its agent runs and so speaks for it."""
    answer = reading.answer_by_name.get(reading.host.name) if reading.host else None
    if answer is None or not answer.answered:
        yield from map(describe, reading.unfinished_here)


def _status_lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields a line for the commands that are not overdue, because `pgctl status` does not print advice."""
    if findings := list(_on_members(reading, overdue=False)):
        yield "Unfinished", "; ".join(f"{finding.problem}: {finding.remedy}" for finding in findings)


_HALF_DONE = "What the command was to change is only half done."
EXTENSION = Extension(
    (
        Check("unfinished", Severity.WARNING, _HALF_DONE, _on_this_host, Impact.RISK, after="drain"),
        Check("unfinished", Severity.WARNING, _HALF_DONE, partial(_on_members, overdue=True), Impact.RISK, after="drain"),
        Check("unfinished", Severity.WARNING, _HALF_DONE, partial(_on_members, overdue=False), after="drain"),
    ),
    _status_lines,
)
