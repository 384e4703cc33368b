"""The check that this feature adds to `pgctl doctor` alone: it also reads this host's configuration. Pure."""

from collections.abc import Iterator

from pgctl.backup import repository
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.verdict.checks import Check, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def no_backups(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a cluster with neither a repository nor a sign of an archive of its own."""
    postgres = reading.host and reading.host.postgres
    sections = (cluster.settings.postgresql, postgres.local if postgres else {})
    parameters = [json_values.fields(each.get(key)) for each in sections for key in ("parameters", "parameters_primary")]
    archives = any(
        each.get("archive_library") or repository.archives_elsewhere(str(each.get("archive_command") or ""))
        for each in parameters
    )
    known = any(answer.report.last_backup is not None or answer.report.archive_failure for answer in reading.answers)
    if not (archives or known or repository.location_in_use(cluster.settings) or cluster.settings.standby_cluster):
        remedy = "run `pgctl backup enable` with s3://BUCKET/PATH, or with a directory that all members mount"
        if any(answer.patroni for answer in reading.answers):
            remedy = "make sure that another program takes them. `pgctl backup enable` needs pgctl-agent on every member"
        leader = reading.answer_by_name.get(reading.last_leader)
        has_looked = leader is not None and leader.report.is_from_pgctl  # its own files may set up an archive
        problem = f"{cluster.scope} has no backups" if has_looked else f"no backups of {cluster.scope} are known"
        yield Finding(problem, "its settings do not archive WAL", remedy)


CHECKS = (
    Check(
        "no-backups",
        Severity.WARNING,
        "Replication does not bring back a dropped table.",
        needing_dcs(no_backups),
        after="archive",
    ),
)
