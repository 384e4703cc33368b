"""The checks of the backups, for the verdict on a cluster and so for `pgctl doctor`. Pure."""

import shlex
from collections.abc import Iterator

from pgctl.backup import repository
from pgctl.model import addresses, health
from pgctl.model.cluster import Cluster
from pgctl.primitives.units import show_seconds
from pgctl.verdict.checks import Check, Impact, stored
from pgctl.verdict.reading import Fact, Reading, Severity

_UNCHECKED_FOR = 3600.0
_TAKE_ONE = "take a backup: pgctl backup now {scope}"
_REMEDIES = {
    "repository": "fix the repository; new keys are given by `pgctl backup enable`. To check it: pgctl backup list {scope}",
    "archiving": "fix the repository, and archiving resumes; the server's log says why it fails: pgctl backup list {scope}",
    "backup": "fix that, then: pgctl backup now {scope}",
    "restore_test": "take a new backup, and test it: pgctl backup now {scope} --full && pgctl backup verify {scope}",
}


def backups(cluster: Cluster, reading: Reading) -> Iterator[Fact]:
    """Reports the archive's problems, as `list --check` does."""
    kinds = {problem.text: problem.kind for problem in cluster.backup.problems}
    for problem in health.archive_problems(cluster):
        if repository.in_use(cluster.settings):
            remedy = _REMEDIES.get(kinds.get(problem, "archiving" if "archive_command" in problem else ""), _TAKE_ONE)
            remedy = remedy.format(scope=shlex.quote(cluster.scope))
        elif "archive_command" in problem:
            remedy = f"fix the command. To show it: {reading.command('query', '-r', 'leader', '-c', 'SHOW archive_command')}"
        else:
            remedy = f"make a base backup: {_base_backup(cluster, reading)}"
        yield Fact(problem, f"{cluster.leader_name} says so", remedy)


def weak_spots(cluster: Cluster, reading: Reading) -> Iterator[Fact]:
    """Reports what does not keep the cluster from being restored as it is now."""
    state, listing = cluster.backup, f"pgctl backup list {shlex.quote(cluster.scope)}"
    for gap in state.gaps:
        evidence = "that was before the last backup, so only some earlier recovery targets are out of reach"
        yield Fact(gap, evidence, f"it ends with backup_retention. What can be restored: {listing}")
    for name, _, why in (each.partition(": ") for each in state.member_errors):
        yield Fact(
            f"{name} cannot use the repository", why, "fix that on its host, or it archives no WAL as the leader", name
        )
    if repository.in_use(cluster.settings) and 0 < state.checked_at < reading.now.timestamp() - _UNCHECKED_FOR:
        evidence = f"not for {show_seconds(reading.now.timestamp() - state.checked_at)}"
        yield Fact("the leader does not check the repository", evidence, "update its agent: only pgctl's takes backups")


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
    Check("backup", Severity.WARNING, "The rows of a dropped table could not be restored.", stored(backups),
          Impact.PROBLEM, after="archive"),
    Check("backup-risk", Severity.WARNING, "Some restores would fail, now or after a failover.", stored(weak_spots),
          after="archive"),
)  # fmt: skip
