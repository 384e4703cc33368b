"""This module has the types of what a check finds."""

from enum import StrEnum
from typing import NamedTuple

PUBLISHED_FIELDS = ("check", "severity", "member", "problem", "evidence", "risk", "remedy", "cause")
"""The fields of a finding in JSON, YAML and TSV, in their order."""
ANY_MEMBER = ""
"""In `Finding.follows`, this stands for a finding of that check about whichever member, or about the whole cluster."""


class Severity(StrEnum):
    ERROR = "error"
    WARNING = "warning"
    ACCEPTED = "accepted"  # by the setting accepted_findings


class Finding(NamedTuple):
    """Something that a check found.

    `problem` says what is wrong, `evidence` how that is known, and `remedy` which command fixes it or where to look.
    `member` is empty for a finding about the whole cluster.
    """

    problem: str
    evidence: str
    remedy: str
    member: str = ""
    severity: Severity | None = None
    """A check sets the severity only if it differs from that of its row in the table `checks.CHECKS`."""
    cause: str = ""
    """PostgreSQL or one of its programs has said this about the problem. It may have several lines."""
    follows: tuple[tuple[str, str], ...] = ()
    """Any of these findings would explain this one, and so hides it. Each is a check's id, and a member or ANY_MEMBER."""
    quoted: str = ""
    """If the finding only reports a failure, this is its message. An earlier finding with that message hides this one."""
    may_be_lost_writes: bool = False
    """The finding may be the only sign of lost writes, so it cannot be accepted."""
    check: str = ""
    """This is the id of the check. `with_check` fills it in."""
    risk: str = ""
    """This says what happens if the finding is ignored. A check sets it only if it differs from that of the check's row."""

    def with_check(self, check: str, severity: Severity, risk: str) -> "Finding":
        """Returns the finding with what the row of its check says. Its own severity and risk take precedence."""
        return self._replace(check=check, severity=self.severity or severity, risk=self.risk or risk)

    def to_mapping(self) -> dict[str, object]:
        return {name: getattr(self, name) for name in PUBLISHED_FIELDS}

    @property
    def cause_lines(self) -> list[str]:
        return self.cause.split("\n") if self.cause else []

    @property
    def one_line(self) -> str:
        """The line that `list --check` shows: the problem and, if PostgreSQL has said why, that and what to do."""
        cause = "; ".join(line.strip() for line in self.cause_lines)
        return f"{self.problem} ({cause}): {self.remedy}" if cause else self.problem

    @property
    def summary(self) -> tuple[str, ...]:
        """The lines that `status` and an alert show: the problem, what PostgreSQL has said, and what to do."""
        return f"{self.severity}: {self.problem}", *(f"  {line}" for line in self.cause_lines), f"  do: {self.remedy}"
