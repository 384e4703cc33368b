"""Has the check for a cluster without backups. Only `pgctl doctor` runs it, as it needs this host's configuration. Pure."""

from collections.abc import Iterator, Mapping

from pgctl.backup import repository
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.verdict.checks import Check, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def _archives_wal(section: Mapping[str, object]) -> bool:
    """Returns whether a `postgresql` section sets up WAL archiving that is not pgctl's."""
    for key in ("parameters", "parameters_primary"):
        parameters = json_values.fields(section.get(key))
        if parameters.get("archive_library") or repository.archives_elsewhere(str(parameters.get("archive_command") or "")):
            return True
    return False


def no_backups(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a cluster with neither a repository nor a sign of an archive of its own."""
    postgres = reading.host.postgres if reading.host else None
    sections = (cluster.settings.postgresql, postgres.local if postgres else {})
    has_archive_setting = any(map(_archives_wal, sections))
    # `reading.answers` are the reports of the members' agents. A backup or a failure to archive shows that there is an
    # archive.
    reports_archive = any(
        answer.report.last_backup is not None or answer.report.archive_failure for answer in reading.answers
    )
    has_backups = has_archive_setting or reports_archive or repository.location_in_use(cluster.settings)
    if not has_backups and not cluster.settings.standby_cluster:
        remedy = "run `pgctl backup enable` with s3://BUCKET/PATH, or with a directory that all members mount"
        if any(answer.patroni for answer in reading.answers):
            remedy = "make sure that another program takes them. `pgctl backup enable` needs pgctl-agent on every member"
        leader = reading.answer_by_name.get(reading.last_leader)
        # The leader's own configuration files may set up an archive. Only pgctl's agent would have reported that, so under
        # Patroni the finding is worded with less certainty.
        has_checked_local_files = leader is not None and leader.report.is_from_pgctl
        problem = (
            f"{cluster.scope} has no backups" if has_checked_local_files else f"no backups of {cluster.scope} are known"
        )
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
