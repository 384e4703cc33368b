"""The checks that this feature adds to `pgctl doctor`. Pure."""

import shlex
from collections.abc import Iterator

from pgctl.model import addresses, health
from pgctl.model.cluster import Cluster
from pgctl.verdict.checks import Check, stored
from pgctl.verdict.reading import Fact, Reading, Severity


def backups(cluster: Cluster, reading: Reading) -> Iterator[Fact]:
    """Reports the archive's problems, as `list --check` does."""
    for problem in health.archive_problems(cluster):
        if "archive_command" in problem:
            remedy = f"fix the command. To show it: {reading.command('query', '-r', 'leader', '-c', 'SHOW archive_command')}"
        else:
            remedy = f"make a base backup: {_base_backup(cluster, reading)}"
        yield Fact(problem, f"{cluster.leader_name} says so", remedy)


def _base_backup(cluster: Cluster, reading: Reading) -> str:
    """Returns the command for a base backup: pg_basebackup if the archive is a directory, else the archive's own tool."""
    postgres, leader = reading.host and reading.host.postgres, cluster.leader_member
    own = postgres.local if postgres else {}
    directory = own.get("backup_directory") or cluster.settings.postgresql.get("backup_directory")
    place = addresses.host_port(leader.conn_url or "") if leader else None
    if not directory or place is None:
        return "`pgbackrest --stanza=NAME backup`, or `barman backup SERVER`"
    role = (postgres.replication.username if postgres else "") or "ROLE"
    words = ["pg_basebackup", "-h", place[0], "-p", str(place[1]), "-U", role, "-c", "fast", "-D", f"{directory}/"]
    return f"{shlex.join(words)}$(date +%F)"


CHECKS = (
    Check(
        "backup", Severity.WARNING, "The rows of a dropped table could not be restored.", stored(backups), after="archive"
    ),
)
