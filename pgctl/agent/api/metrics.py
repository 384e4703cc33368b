"""Renders the published state as Prometheus text (format 0.0.4). Pure.

Patroni's `patroni_*` samples come first, in Patroni's order, and then pgctl's own `pgctl_*`.

See prometheus.io, "Exposition formats".
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from pgctl.agent.api import overview
from pgctl.agent.api import status as api_status
from pgctl.agent.api.members import NO_ANSWERS
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.failover import serving
from pgctl.ha.remembered.retries import Retries
from pgctl.model.features.backups import BackupState, Ordinal
from pgctl.model.members.member import Role, State
from pgctl.model.reports.etcd_status import largest_database_size
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.primitives.units import Instant, Wall
from pgctl.rest.schema import COMPATIBLE_VERSION
from pgctl.verdict import judge

TYPE = "text/plain; version=0.0.4; charset=utf-8"


@dataclass(frozen=True, slots=True)
class Sample:
    """One metric with its only value; a text is printed as it stands. `labels` are added to scope and name."""

    name: str
    help: str
    value: float | str
    type: str = "gauge"
    labels: Mapping[str, str] = field(default_factory=dict)
    note: str = ""
    """This is printed as a comment below the HELP line."""


def render(snapshot: AgentSnapshot, now: Instant) -> str:
    """All samples, each with its HELP and TYPE."""
    common_labels = {"scope": snapshot.scope, "name": str(snapshot.view.me)}
    samples = (*_patroni_samples(snapshot, now), *_pgctl_samples(snapshot, now), *_verdict_samples(snapshot, now))
    return "".join(_format_sample(sample, common_labels) for sample in samples)


def _format_sample(sample: Sample, common_labels: Mapping[str, str]) -> str:
    labels = ",".join(f'{name}="{_escaped(value)}"' for name, value in {**common_labels, **sample.labels}.items())
    value = sample.value if isinstance(sample.value, str) else repr(sample.value + 0)  # `+ 0` makes a bool 0 or 1
    note = f"# {sample.note}\n" if sample.note else ""
    return (
        f"# HELP {sample.name} {sample.help}\n{note}# TYPE {sample.name} {sample.type}\n{sample.name}{{{labels}}} {value}\n"
    )


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _epoch_seconds(text: str | None) -> float:
    """Seconds since 1970 of `2026-01-31 12:00:00.123456+00:00`; 0 when there is none."""
    try:
        return datetime.fromisoformat(text).timestamp() if text else 0.0
    except (ValueError, OverflowError):
        return 0.0


def _padded_patroni_version() -> str:
    """Returns the compatible version of Patroni with two digits for each part: 4.1.0 becomes 040100."""
    return "".join(f"{int(part):02d}" for part in COMPATIBLE_VERSION.split("."))


def _patroni_samples(snapshot: AgentSnapshot, now: Instant) -> list[Sample]:
    server = snapshot.view.server
    role = api_status.role(snapshot, now)
    state = api_status.state(snapshot, now)
    report = api_status.summary(snapshot, now)
    start_time = server.postmaster.start_time if server.postmaster else None
    replication = server.replication_state if server.phase is Phase.STANDBY else None
    states = [str(known_state) for known_state in State]
    replication_samples = [
        Sample("patroni_postgres_streaming", "1 if streaming", replication == "streaming"),
        Sample("patroni_postgres_in_archive_recovery", "1 if in archive recovery", replication == "in archive recovery"),
    ]
    return [
        Sample("patroni_version", "Patroni version this member is compatible with", _padded_patroni_version()),
        Sample("patroni_postgres_running", "1 if PostgreSQL is running", state == State.RUNNING),
        Sample("patroni_postmaster_start_time", "Start of the postmaster, epoch seconds", _epoch_seconds(start_time)),
        Sample("patroni_primary", "1 if the server is a primary", role == Role.PRIMARY),
        *_position_samples(server, role, report),
        *(replication_samples if server.version else []),
        Sample("patroni_postgres_server_version", "Version of PostgreSQL, 0 if unknown", server.version),
        Sample("patroni_cluster_unlocked", "1 if the cluster has no leader", bool(report.cluster_unlocked)),
        Sample("patroni_failsafe_mode_is_active", "1 if failsafe mode is active", bool(report.failsafe_mode_is_active)),
        Sample("patroni_failsafe_mode_enabled", "1 if failsafe mode is enabled", snapshot.view.settings.failsafe_mode),
        Sample("patroni_failsafe_member", "1 if listed in the failsafe topology", _is_failsafe_member(snapshot)),
        Sample("patroni_postgres_timeline", "Timeline, 0 if unknown", server.timeline or 0),
        Sample("patroni_dcs_last_seen", "When the DCS was last read, epoch seconds", int(snapshot.cluster_read_wall or 0)),
        Sample("patroni_pending_restart", "1 if a restart is pending", bool(server.pending_restart)),
        Sample("patroni_is_paused", "1 if the cluster is paused", snapshot.view.settings.pause),
        Sample("patroni_postgres_state", "State of PostgreSQL", states.index(state) if state in states else -1,
               note="Values: " + ", ".join(f"{number}={text}" for number, text in enumerate(states))),
        Sample("patroni_failover_priority", "Failover priority, 0 is nofailover",
               snapshot.view.host.tags.failover_priority),
    ]  # fmt: skip


def _position_samples(server: ServerState, role: str, report: MemberReport) -> list[Sample]:
    """Positions in bytes, 0 where they do not apply or are not known."""
    is_primary = server.phase is Phase.PRIMARY
    is_standby = server.phase is Phase.STANDBY
    received = server.receive_lsn or server.replay_lsn or 0
    replayed = server.replay_lsn or 0
    position = server.lsn or 0
    return [
        Sample("patroni_xlog_location", "Position of a primary in bytes", position if is_primary else 0,
               type="counter"),
        Sample("patroni_standby_leader", "1 if leader of a standby cluster", role == Role.STANDBY_LEADER),
        Sample("patroni_replica", "1 if the server is a replica", role == Role.REPLICA),
        Sample("patroni_sync_standby", "1 if a synchronous standby", bool(report.sync_standby)),
        Sample("patroni_quorum_standby", "1 if a quorum standby", bool(report.quorum_standby)),
        Sample("patroni_xlog_received_location", "Received position of a standby in bytes", received if is_standby else 0,
               type="counter"),
        Sample("patroni_xlog_replayed_location", "Replayed position of a standby in bytes", replayed if is_standby else 0,
               type="counter"),
        Sample("patroni_xlog_replayed_timestamp", "Last replayed commit, epoch seconds",
               _epoch_seconds(server.replay_timestamp) if is_standby else 0.0),
        Sample("patroni_xlog_paused", "1 if replay is paused", is_standby and server.replay_paused),
    ]  # fmt: skip


def _is_failsafe_member(snapshot: AgentSnapshot) -> bool:
    failsafe_members = snapshot.cluster.failsafe if snapshot.cluster else None
    return failsafe_members is not None and snapshot.view.me in failsafe_members


def _archive_samples(server: ServerState) -> list[Sample]:
    last_backup = server.last_backup
    return [
        Sample("pgctl_archive_failing", "1 if the last segment could not be archived", bool(server.archive_failure)),
        Sample("pgctl_last_archived_timestamp_seconds", "When the last segment was archived, epoch seconds, 0 if unknown",
               float(server.archived_at or 0)),
        Sample("pgctl_last_backup_timestamp_seconds", "End of the last base backup, epoch seconds, 0 if unknown",
               float(last_backup.ended or 0) if last_backup else 0.0),
    ]  # fmt: skip


def _backup_samples(snapshot: AgentSnapshot) -> list[Sample]:
    """Samples about the backups that the cluster takes itself; 0 if it takes none."""
    state = snapshot.cluster.backup if snapshot.cluster is not None else BackupState()
    first_repository = state.first
    last_test = first_repository.last_test
    passed_test = last_test if last_test is not None and not last_test.error else None
    _, latest_recovery_target = first_repository.restorable
    kinds = (problem.kind if problem.ordinal is Ordinal.FIRST else f"second_{problem.kind}" for problem in state.problems)
    return [
        Sample("pgctl_backup_problems", "Problems that endanger a restore", len(state.problems),
               labels={"kinds": ",".join(kinds)}),
        Sample("pgctl_restorable_to_timestamp_seconds", "The latest recovery target at the last check, epoch seconds",
               float(latest_recovery_target)),
        Sample("pgctl_restore_test_timestamp_seconds", "End of the last restore test if it passed, epoch seconds",
               float(passed_test.ended if passed_test else 0)),
        Sample("pgctl_restore_test_duration_seconds", "How long that test took",
               float(passed_test.duration if passed_test else 0)),
    ]  # fmt: skip


def _exhaustion_samples(snapshot: AgentSnapshot) -> list[Sample]:
    """Returns samples of what can stop a running server: a full disk, wraparound, and a failing probe."""
    server = snapshot.view.server
    disk = server.disk
    wraparound = server.wraparound
    free_ratios = (disk.free / (disk.total or 1), disk.wal_free / (disk.wal_total or 1)) if disk else (1.0,)
    return [
        Sample(
            "pgctl_disk_free_ratio", "Free part of the fuller file system of data and pg_wal, 1 if unknown", min(free_ratios)
        ),
        Sample(
            "pgctl_wraparound_age",
            "Age of the oldest transaction or multixact ID, 0 if unknown",
            wraparound.age if wraparound else 0,
        ),
        Sample(
            "pgctl_probe_failing", "1 if the server runs and does not serve", bool(serving.reported_failure(snapshot.view))
        ),
    ]


def _drain_sample(snapshot: AgentSnapshot) -> Sample:
    drain = snapshot.cluster.drains.get(snapshot.view.me) if snapshot.cluster else None
    help_text = "Until when this drained member may be absent, epoch seconds, 0 if not drained"
    return Sample("pgctl_drained_until_timestamp_seconds", help_text, float(drain.until if drain else 0))


def _etcd_samples(snapshot: AgentSnapshot) -> list[Sample]:
    """Samples about etcd, if it runs on the cluster's own hosts."""
    etcd_members = snapshot.etcd_members
    if not etcd_members:
        return []
    unreachable_count = sum(bool(member.problem) for member in etcd_members)
    return [
        Sample("pgctl_etcd_votes", "Hosts with a vote in etcd", len(etcd_members)),
        Sample("pgctl_etcd_votes_silent", "Those of them that do not answer", unreachable_count),
        Sample("pgctl_etcd_size_bytes", "Size of etcd's database", largest_database_size(etcd_members)),
        Sample("pgctl_etcd_info", "1; the label has the versions of etcd", 1,
               labels={"version": ",".join(sorted({member.version for member in etcd_members if member.version}))}),
    ]  # fmt: skip


def _verdict_samples(snapshot: AgentSnapshot, now: Instant) -> list[Sample]:
    """Returns samples of this member's verdict on the cluster.

    A scrape asks no other member, and relies on their keys in the DCS. So monitoring should take the worst verdict of all
    members.
    """
    wall = Wall(snapshot.view.wall + now - snapshot.view.now)
    reading = overview.reading(snapshot, NO_ANSWERS, now, wall)
    verdict = judge.judge(reading)
    checks = ",".join(sorted({finding.check for finding in verdict.needs_person}))
    samples = [
        Sample("pgctl_verdict", "0 healthy, 1 degraded, 2 down, 3 unknown, as this member sees it", verdict.level.number),
        Sample("pgctl_verdict_info", "1; the label has the ids of the checks that need a person", 1,
               labels={"checks": checks}),
        Sample("pgctl_failover_ready", "1 if a standby would replace a lost leader", bool(verdict.failover.candidates)),
    ]  # fmt: skip
    for feature in judge.extensions():
        samples += [Sample(*gauge) for gauge in feature.gauges(reading)]
    return samples


def _pgctl_samples(snapshot: AgentSnapshot, now: Instant) -> list[Sample]:
    view = snapshot.view
    decision = snapshot.decision
    running_job_name = view.job.job.name if view.job is not None and not view.job.ended else ""
    return [
        Sample("pgctl_lease_seconds_left", "Seconds left of this member's lease on the leader key, 0 if it has none",
               float(snapshot.lease.seconds_left(now))),
        Sample("pgctl_cycle_age_seconds", "Seconds since the last cycle ended", float(now - snapshot.cycle_done_at)),
        Sample("pgctl_look_age_seconds", "Seconds since the server was looked at", float(now - view.now)),
        Sample("pgctl_rule_info", "1; the label names the rule of the last cycle", 1,
               labels={"rule": decision.rule if decision else ""}),
        Sample("pgctl_rule_seconds", "Seconds since when that rule has held", float(now - snapshot.rule_since)),
        Sample("pgctl_job_info", "1 while a long job runs, which the label names", bool(running_job_name),
               labels={"job": running_job_name}),
        *_archive_samples(view.server),
        *_backup_samples(snapshot),
        *_exhaustion_samples(snapshot),
        Sample("pgctl_start_failures", "Jobs that failed in a row",
               decision.memory.of(Retries).start_failures if decision else 0),
        Sample("pgctl_store_readable", "1 if the DCS could be read lately",
               api_status.known_cluster(snapshot, now) is not None),
        _drain_sample(snapshot),
        *_etcd_samples(snapshot),
    ]  # fmt: skip
