"""This module has the table of checks before a major upgrade, and runs them on a `Reading`. It does no I/O.

In a live upgrade one member is upgraded while the others serve, and catches up by logical replication. In an upgrade in
place all servers are down while pg_upgrade runs.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from pgctl.primitives.units import show_duration
from pgctl.upgrade.cli import databases, hosts
from pgctl.upgrade.cli.reading import Reading, StuckArchive
from pgctl.upgrade.objects import OBJECT_KINDS, Method, ObjectKind
from pgctl.verdict.finding import Finding, Severity


class Obstacle(NamedTuple):
    """This is a finding of a check, with the upgrade method that it concerns."""

    finding: Finding
    method: Method

    @property
    def is_error(self) -> bool:
        return self.finding.severity is Severity.ERROR

    def as_mapping(self) -> dict[str, object]:
        """Returns the obstacle as it is printed in JSON and YAML. It omits `cause`, which these checks never set."""
        fields = {name: value for name, value in self.finding.to_mapping().items() if name != "cause"}
        return {**fields, "way": self.method}


class Check(NamedTuple):
    """This is a row of the table: the id and severity of its findings, and the upgrade method that they concern.

    `find` yields the findings. `risk` says what happens if one is ignored. The risk is printed below the finding, so an "it"
    or "them" in the table means whatever the finding names. Rows share an id if they check one thing for different cases.
    """

    id: str
    severity: Severity
    method: Method
    risk: str
    find: Callable[[Reading], Iterable[Finding]]


def _standby_cluster(reading: Reading) -> Iterable[Finding]:
    """Reports a paired standby cluster, because physical replication cannot cross major versions."""
    if reading.partner:
        remedy = (
            "run `pgctl unpair` here and `pgctl leave` on each of its hosts. After the upgrade "
            "`pgctl token new --standby-cluster` prints the command that makes it again"
        )
        yield Finding(f"the standby cluster {reading.partner} must be cloned again", "it replays this version's WAL", remedy)


def _stuck_archive(leader: str, stuck: StuckArchive | str | None) -> Iterable[Finding]:
    """Reports an archive_command that fails or hangs on the leader."""
    if isinstance(stuck, str):
        remedy = "run the command as a superuser, with -U"
        yield Finding(f"it is not known whether {leader} archives its WAL", stuck, remedy, leader)
    elif stuck is not None:
        waiting = f"{stuck.file} has waited for {show_duration(stuck.seconds)}, and the archiver completes no file"
        yield Finding(
            f"{leader} does not archive its WAL",
            f"the archiver has failed on {stuck.file}" if stuck.has_failed else waiting,
            "fix what makes archive_command fail or hang. The server's log has its output",
            leader,
        )


_ARCHIVE_CHECK = Check(
    "archive",
    Severity.WARNING,
    Method.BOTH,
    "What is not archived before the upgrade never will be.",
    lambda reading: _stuck_archive(reading.leader, reading.stuck_archive),
)


_ERROR = Severity.ERROR
_WARNING = Severity.WARNING

CHECKS = (
    Check("host", _ERROR, Method.BOTH, "A member that cannot be upgraded is left behind.", hosts.unreachable),
    Check("standby-cluster", _ERROR, Method.BOTH, "It could not follow the new version.", _standby_cluster),
    Check("programs", _ERROR, Method.BOTH, "A member without them cannot be upgraded.", hosts.missing_binaries),
    Check("pgbackrest", _ERROR, Method.BOTH, "No WAL would be archived, and no backup taken.", hosts.outdated_pgbackrest),
    Check("pg-upgrade", _ERROR, Method.BOTH, "It would refuse, or fail halfway.", hosts.pg_upgrade_errors),
    Check("definition", _ERROR, Method.BOTH, "pg_upgrade fails halfway.", hosts.rejected_ddl),
    Check(
        "pg-upgrade-not-run",
        _WARNING,
        Method.BOTH,
        "Obstacles that only pg_upgrade finds may remain.",
        hosts.incomplete_trial,
    ),
    Check("row-type-mark", _ERROR, Method.IN_PLACE, "pg_upgrade fails halfway.", hosts.unknown_column_marks),
    Check("extension", _ERROR, Method.BOTH, "Objects that use it cannot be upgraded.", hosts.missing_extensions),
    Check("closed-database", _ERROR, Method.BOTH, "pg_upgrade refuses them.", databases.closed_databases),
    Check("dropped-slot", _ERROR, Method.IN_PLACE, "Agents drop it before its consumer is back.", databases.dropped_slots),
    Check(
        "output-plugin",
        _ERROR,
        Method.BOTH,
        "Consumers of logical slots stop.",
        lambda reading: hosts.rejected_plugins(reading.scope, reading.hosts),
    ),
    _ARCHIVE_CHECK,
    Check(
        "physical-slot",
        _WARNING,
        Method.BOTH,
        "The new version does not continue the old WAL.",
        databases.external_physical_slots,
    ),
    Check("agent", _ERROR, Method.BOTH, "It would miss wrong rows and outdated indexes.", hosts.earlier_agents),
    Check("wal-level", _ERROR, Method.LIVE, "The new version could not catch up.", databases.low_wal_level),
    Check(
        "replica-identity",
        _ERROR,
        Method.LIVE,
        "Once they are replicated, UPDATE and DELETE fail on them.",
        databases.missing_replica_identity,
    ),
    Check(
        "generated-key",
        _ERROR,
        Method.LIVE,
        "Generated values are not replicated, and replication stops at an UPDATE.",
        databases.generated_keys,
    ),
    Check("limit", _ERROR, Method.LIVE, "The new version would not get all changes.", databases.low_limits),
    Check("disk", _ERROR, Method.LIVE, "The upgrade fails halfway.", hosts.space_for_live_upgrade),
    Check("disk", _ERROR, Method.IN_PLACE, "pg_upgrade fails halfway.", hosts.space_for_catalogs),
    Check("volume", _ERROR, Method.LIVE, "No standby could get the new version.", hosts.unreplaceable_standby_data),
    Check(
        "volume", _ERROR, Method.IN_PLACE, "The new version could not replace the old one.", hosts.unreplaceable_leader_data
    ),
    Check(
        "disk",
        _WARNING,
        Method.LIVE,
        "It clones the new version only once that serves. Until then it could not take over.",
        hosts.space_for_copies,
    ),
    Check(
        "parameter", _WARNING, Method.BOTH, "The server starts without it, or with another value.", hosts.rejected_parameters
    ),
    Check(
        "locks", _WARNING, Method.BOTH, "Transactions that lock many tables run out of shared memory.", hosts.halved_locks
    ),
    Check(
        "extension-version",
        _WARNING,
        Method.BOTH,
        "It works as the old one until it is updated.",
        hosts.changing_extension_versions,
    ),
    Check(
        "collation",
        _WARNING,
        Method.BOTH,
        "Queries miss rows, and unique indexes let duplicates in.",
        databases.changed_collations,
    ),
    Check(
        "reindex",
        _WARNING,
        Method.IN_PLACE,
        "Until then queries are slower without them, and INSERT ON CONFLICT fails on a unique one.",
        databases.outdated_indexes,
    ),
    Check(
        "stored-values",
        _WARNING,
        Method.BOTH,
        "Searches miss some of their rows, and no REINDEX corrects that.",
        databases.outdated_values,
    ),
    Check(
        "stored-values",
        _WARNING,
        Method.LIVE,
        "If a row written meanwhile gets another value, the upgrade or its rollback is given up. --in-place avoids that.",
        databases.diverging_values,
    ),
    Check(
        "programs-apart",
        _WARNING,
        Method.BOTH,
        "After a failover the server has different bugs and fixes.",
        hosts.differing_minor_versions,
    ),
    Check("database", _WARNING, Method.BOTH, "It may contain obstacles.", databases.unread_databases),
)


def obstacles(reading: Reading) -> tuple[Obstacle, ...]:
    """Runs the table's checks and one for each of `OBJECT_KINDS`. Returns the errors first, each group in that order."""
    object_checks = [_check_of_kind(kind, reading) for kind in OBJECT_KINDS]
    all_obstacles = []
    for check in (*CHECKS, *object_checks):
        for finding in check.find(reading):
            all_obstacles.append(Obstacle(finding.with_check(check.id, check.severity, check.risk), check.method))
    return tuple(sorted(all_obstacles, key=lambda obstacle: not obstacle.is_error))


def rollback_obstacles(leader: str, stuck: StuckArchive | str | None) -> list[Obstacle]:
    """Returns what the check of the archive finds before a rollback, which stops the primary as an upgrade does."""
    check = _ARCHIVE_CHECK
    risk = "What is not archived before the rollback never will be."
    return [
        Obstacle(each.with_check(check.id, check.severity, risk), check.method) for each in _stuck_archive(leader, stuck)
    ]


def _check_of_kind(kind: ObjectKind, reading: Reading) -> Check:
    """Returns the check that looks for objects of this kind."""
    return Check(
        id=kind.check_id or kind.id,
        severity=_ERROR if kind.is_error else _WARNING,
        method=kind.blocked_method(running_major=reading.running // 10000, target_major=reading.to),
        risk=kind.risk,
        find=partial(databases.objects_of_kind, kind),
    )


def blockers(all_obstacles: Iterable[Obstacle], method: Method) -> tuple[Obstacle, ...]:
    """Returns the errors that prevent this kind of upgrade."""
    return tuple(obstacle for obstacle in all_obstacles if obstacle.is_error and obstacle.method in (method, Method.BOTH))
