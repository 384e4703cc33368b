"""The table of checks before a major upgrade. Pure.

In a live upgrade one member is upgraded while the others serve, and catches up by logical replication. In an upgrade in
place all servers are down while pg_upgrade runs.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from pgctl.upgrade.cli import databases, hosts
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.objects import KINDS, Way
from pgctl.verdict.finding import Finding, Severity


class Obstacle(NamedTuple):
    """A finding, and the method that it is about."""

    finding: Finding
    way: Way

    @property
    def stops(self) -> bool:
        return self.finding.severity is Severity.ERROR

    def as_mapping(self) -> dict[str, object]:
        """The object in JSON and YAML."""
        fields = {name: value for name, value in self.finding.to_mapping().items() if name != "cause"}  # no server is quoted
        return {**fields, "way": self.way}


class Check(NamedTuple):
    id: str
    severity: Severity
    way: Way
    risk: str
    find: Callable[[Reading], Iterable[Finding]]


def _standby_cluster(reading: Reading) -> Iterable[Finding]:
    if reading.partner:
        remedy = (
            "run `pgctl unpair` here and `pgctl leave` on each of its hosts. After the upgrade "
            "`pgctl token new --standby-cluster` prints the command that makes it again"
        )
        yield Finding(f"the standby cluster {reading.partner} must be cloned again", "it replays this version's WAL", remedy)


_ERROR = Severity.ERROR
_WARNING = Severity.WARNING

CHECKS = (
    Check("host", _ERROR, Way.BOTH, "A member that cannot be upgraded is left behind.", hosts.unreachable),
    Check("standby-cluster", _ERROR, Way.BOTH, "It could not follow the new version.", _standby_cluster),
    Check("programs", _ERROR, Way.BOTH, "A member without them cannot be upgraded.", hosts.binaries),
    Check("pgbackrest", _ERROR, Way.BOTH, "No WAL would be archived, and no backup taken.", hosts.pgbackrest),
    Check("pg-upgrade", _ERROR, Way.BOTH, "It would refuse, or fail halfway.", hosts.pg_upgrade_errors),
    Check("definition", _ERROR, Way.BOTH, "pg_upgrade fails halfway.", hosts.refused),
    Check("pg-upgrade-not-run", _WARNING, Way.BOTH, "Obstacles that only pg_upgrade finds may remain.", hosts.not_tried),
    Check("row-type-mark", _ERROR, Way.IN_PLACE, "pg_upgrade fails halfway.", hosts.marks),
    Check("extension", _ERROR, Way.BOTH, "Objects that use it cannot be upgraded.", hosts.extensions),
    Check("closed-database", _ERROR, Way.BOTH, "pg_upgrade refuses them.", databases.closed),
    Check("dropped-slot", _ERROR, Way.IN_PLACE, "Agents drop it before its consumer is back.", databases.dropped_slots),
    Check(
        "output-plugin", _ERROR, Way.BOTH, "Consumers of logical slots stop.",
        lambda reading: hosts.plugins(reading.scope, reading.hosts),
    ),
    Check("physical-slot", _WARNING, Way.BOTH, "The new version does not continue the old WAL.", databases.physical_slots),
    Check("agent", _ERROR, Way.LIVE, "It would take this release's publication for a schema change.", hosts.earlier_agents),
    Check("wal-level", _ERROR, Way.LIVE, "The new version could not catch up.", databases.wal_level),
    Check(
        "replica-identity", _ERROR, Way.LIVE, "Once they are replicated, UPDATE and DELETE fail on them.",
        databases.identity,
    ),
    Check(
        "generated-key", _ERROR, Way.LIVE, "Generated values are not replicated, and replication stops at an UPDATE.",
        databases.generated_keys,
    ),
    Check("limit", _ERROR, Way.LIVE, "The new version would not get all changes.", databases.limits),
    Check("disk", _ERROR, Way.LIVE, "The upgrade fails halfway.", hosts.space_live),
    Check("disk", _ERROR, Way.IN_PLACE, "pg_upgrade fails halfway.", hosts.space_for_catalogs),
    Check("volume", _ERROR, Way.LIVE, "No standby could get the new version.", hosts.fixed_standbys),
    Check("volume", _ERROR, Way.IN_PLACE, "The new version could not replace the old one.", hosts.fixed_leader),
    Check(
        "disk", _WARNING, Way.LIVE, "It clones the new version only once that serves. Until then it could not take over.",
        hosts.space_for_copies,
    ),
    Check("parameter", _WARNING, Way.BOTH, "The server starts without it, or with another value.", hosts.parameters),
    Check("locks", _WARNING, Way.BOTH, "Transactions that lock many tables run out of shared memory.", hosts.halved_locks),
    Check("extension-version", _WARNING, Way.BOTH, "It works as the old one until it is updated.", hosts.extension_versions),
    Check("collation", _WARNING, Way.BOTH, "Queries miss rows, and unique indexes let duplicates in.", databases.collations),
    Check(
        "programs-apart",
        _WARNING,
        Way.BOTH,
        "After a failover the server has different bugs and fixes.",
        hosts.differing_minor_versions,
    ),
    Check("database", _WARNING, Way.BOTH, "It may contain obstacles.", databases.not_read),
)  # fmt: skip


def obstacles(reading: Reading) -> tuple[Obstacle, ...]:
    """Runs all checks. Errors come first, and otherwise the order is that of the table."""
    running = reading.running // 10000
    kinds = (
        Check(
            kind.check or kind.id, _ERROR if kind.stops else _WARNING, kind.prevents(running, reading.to), kind.risk,
            partial(databases.objects, kind),
        )
        for kind in KINDS
    )  # fmt: skip
    found = [
        Obstacle(finding.with_check(check.id, check.severity, check.risk), check.way)
        for check in (*CHECKS, *kinds)
        for finding in check.find(reading)
    ]
    return tuple(sorted(found, key=lambda each: not each.stops))


def blockers(found: Iterable[Obstacle], way: Way) -> tuple[Obstacle, ...]:
    """Returns the errors that prevent this kind of upgrade."""
    return tuple(each for each in found if each.stops and each.way in (way, Way.BOTH))
