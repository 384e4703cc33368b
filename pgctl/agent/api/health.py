"""Decides which health check a URL path asks for, and whether the published state passes it. Pure.

A load balancer must never be sent to a server in another role than it asks for. So, unlike in Patroni, `primary` and
`standby_leader` need both the lease and a server that was *seen* in that role, by a cycle or by the job that promoted it. An
observation does not count if it is older than two TTLs, or if the process has ended since. A standby is no replica if its
data have diverged, its replay hangs, or its answers would differ from the leader's. Nor is a former primary that may
show commits which it has never acknowledged.
A server that fails the *probe*, a test login and a test write, passes no check.
One that has stopped for wraparound is only good for reading. `/leader` needs only the lease.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.agent.api import status as api_status
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.failover import serving
from pgctl.ha.replication import divergence, replay_progress
from pgctl.ha.types.jobs import Rebuild, Rewind
from pgctl.model.members.member import Role, State
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.server_state import Phase
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, parse_bytes, parse_seconds

_LEADER_CHECKS = ("leader", "primary", "standby_leader")
"""These checks ignore the parameters `tag_NAME` of the query."""

_CHECKS_BY_EXACT_PATH = {
    "/sync": "sync", "/synchronous": "sync",
    "/quorum": "quorum",
    "/async": "async", "/asynchronous": "async",
    "/read-only-quorum": "read_only_quorum",
    "/read-only-sync": "read_only_sync", "/read-only-synchronous": "read_only_sync",
}  # fmt: skip


class BadQuery(Exception):
    """An invalid parameter of the query; the message names it."""


class _Roles(NamedTuple):
    """The roles in which a load balancer may use this member."""

    is_leader: bool
    is_primary: bool
    is_standby_leader: bool
    is_replica: bool


def check_name(path: str) -> str:
    """Returns the name of the check that a path asks for, or "". As in Patroni, most names may be any part of the path."""
    if path == "/":
        return "primary"
    if "standby_leader" in path or "standby-leader" in path:
        return "standby_leader"
    if "leader" in path:
        return "leader"
    if any(word in path for word in ("master", "primary", "read-write")):
        return "primary"
    if "replica" in path:
        return "replica"
    if "read-only" in path and "sync" not in path and "quorum" not in path:
        return "read_only"
    return "health" if "health" in path else _CHECKS_BY_EXACT_PATH.get(path, "")


def passes_check(path: str, query: Mapping[str, str], snapshot: AgentSnapshot, report: MemberReport, now: Instant) -> bool:
    """Returns whether this member passes the check that `path` asks for.

    `report` is its `status.summary`. Raises BadQuery.
    """
    name = check_name(path)
    if not _check_results(query, snapshot, report, now).get(name, False):
        return False
    return name in _LEADER_CHECKS or _tags_match(query, snapshot)


def _check_results(
    query: Mapping[str, str], snapshot: AgentSnapshot, report: MemberReport, now: Instant
) -> Mapping[str, bool]:
    """Returns the result of each check, by its name."""
    passes_probe = serving.reported_failure(snapshot.view) is None
    phase = _trusted_phase(snapshot, now) if passes_probe else Phase.HUNG
    is_running = passes_probe and report.state == State.RUNNING
    is_dcs_known = api_status.known_cluster(snapshot, now) is not None
    serves_reads = is_running and _can_serve_reads(query, snapshot, report, now)
    if snapshot.view.settings.pause and not is_dcs_known:
        roles = _roles_without_lease(snapshot, report, phase, serves_reads=serves_reads)
    else:
        roles = _roles_by_lease(snapshot, now, phase, serves_reads=serves_reads)

    serves_as_leader = roles.is_primary or (roles.is_standby_leader and not report.answers_differ)
    is_replica = roles.is_replica
    wraparound = snapshot.view.server.wraparound
    is_sync = bool(report.sync_standby)
    is_quorum = bool(report.quorum_standby)
    return {
        "leader": roles.is_leader,
        "primary": roles.is_primary and not (wraparound and wraparound.stopped),
        "standby_leader": roles.is_standby_leader,
        "replica": is_replica,
        "read_only": serves_as_leader or is_replica,
        "health": is_running,
        # Only the DCS lists the synchronous standbys.
        "sync": is_dcs_known and is_replica and is_sync,
        "quorum": is_dcs_known and is_replica and is_quorum,
        "async": is_dcs_known and is_replica and not is_sync and not is_quorum,
        "read_only_sync": is_dcs_known and (serves_as_leader or (is_replica and is_sync)),
        "read_only_quorum": is_dcs_known and (serves_as_leader or (is_replica and is_quorum)),
    }


def _trusted_phase(snapshot: AgentSnapshot, now: Instant) -> Phase:
    """Returns the phase in which the server was last seen. If that no longer counts, it is HUNG, which fits no role."""
    if not api_status.is_observed_recently(snapshot, now):
        return Phase.HUNG
    if snapshot.promoted:
        return Phase.PRIMARY
    return Phase.HUNG if snapshot.view.server.is_read_only_subscriber else snapshot.view.server.phase


def _roles_by_lease(snapshot: AgentSnapshot, now: Instant, phase: Phase, *, serves_reads: bool) -> _Roles:
    """Returns the member's roles in the usual case, in which only the holder of the lease is the leader."""
    has_lease = snapshot.lease.seconds_left(now) > 0
    is_standby_cluster = snapshot.view.settings.standby_cluster is not None
    leads_standby_cluster = has_lease and is_standby_cluster
    return _Roles(
        is_leader=has_lease,
        is_primary=has_lease and not is_standby_cluster and phase is Phase.PRIMARY,
        is_standby_leader=leads_standby_cluster and phase is Phase.STANDBY,
        is_replica=serves_reads and not leads_standby_cluster,
    )


def _roles_without_lease(snapshot: AgentSnapshot, report: MemberReport, phase: Phase, *, serves_reads: bool) -> _Roles:
    """Returns the member's roles in a paused cluster whose DCS is unreachable. A primary then runs without the lease."""
    is_primary = phase is Phase.PRIMARY and not api_status.is_upgrade_subscriber(snapshot.view)
    is_standby_leader = phase is Phase.STANDBY and report.role == Role.STANDBY_LEADER
    return _Roles(
        is_leader=is_primary or is_standby_leader,
        is_primary=is_primary,
        is_standby_leader=is_standby_leader,
        is_replica=serves_reads,
    )


def _can_serve_reads(query: Mapping[str, str], snapshot: AgentSnapshot, report: MemberReport, now: Instant) -> bool:
    """Whether this is a standby that may serve reads, and that meets the query's demands. Raises BadQuery."""
    view = snapshot.view
    is_standby = report.role == Role.REPLICA and not snapshot.promoted
    may_answer_differently = report.answers_differ or snapshot.awaits_comparison or snapshot.awaited_standbys
    if not is_standby or view.host.tags.noloadbalance or may_answer_differently or _has_diverged_data(snapshot):
        return False
    if _exceeds_lag(query, snapshot, now) or _exceeds_lag_time(query, snapshot, now):
        return False
    # The query either names no state, or names the one that this standby has.
    has_wanted_state = query.get("replication_state") in (None, report.replication_state or None)
    return has_wanted_state and not replay_progress.hangs(view)


def _has_diverged_data(snapshot: AgentSnapshot) -> bool:
    """Whether the last decision was made on data that has diverged, or such data is being repaired or replaced now."""
    job = snapshot.view.job
    decided_view = snapshot.decided_view
    is_being_repaired = job is not None and not job.ended and isinstance(job.job, Rewind | Rebuild)
    return is_being_repaired or (decided_view is not None and divergence.has_diverged(decided_view) is True)


def is_alive(snapshot: AgentSnapshot, now: Instant) -> bool:
    """Answers `/liveness`: whether the next cycle is overdue by less than one TTL on a primary, or two on other members."""
    view = snapshot.view
    if view.settings.pause:
        return True
    next_cycle_at = snapshot.cycle_done_at + view.settings.loop_wait
    if snapshot.decision is not None:
        next_cycle_at = min(next_cycle_at, snapshot.decision.wake_at)
    is_primary = api_status.role(snapshot, now) == Role.PRIMARY and view.server.running
    tolerated_delay = view.settings.ttl * (1 if is_primary else 2)
    return max(next_cycle_at, snapshot.cycle_done_at) + tolerated_delay > now


def is_ready(query: Mapping[str, str], snapshot: AgentSnapshot, now: Instant) -> bool:
    """Answers `/readiness`: whether this member is the leader, or replicates with a lag within the limit.

    Replication by streaming and from the archive both count. The limit is the query's `lag`, or else
    `maximum_lag_on_failover`. It applies to the replayed WAL, or with `mode=write` to the received WAL.
    """
    if snapshot.lease.seconds_left(now) > 0:
        return True
    view = snapshot.view
    if api_status.state(snapshot, now) != State.RUNNING or view.server.phase is not Phase.STANDBY:
        return False
    leader_lsn = leader_position(snapshot, now)
    if not view.server.replication_state or leader_lsn is None or replay_progress.hangs(view):
        return False
    try:
        limit = int(parse_bytes(query["lag"]))
    except (KeyError, ValueError):
        limit = view.settings.maximum_lag_on_failover
    replayed = view.server.replay_lsn
    position = (view.server.receive_lsn or replayed) if query.get("mode") == "write" else replayed
    return position is not None and leader_lsn <= position + limit


def leader_position(snapshot: AgentSnapshot, now: Instant) -> int | None:
    """Returns the leader's LSN by the DCS or by this server's WAL receiver, whichever is further. None if neither knows."""
    cluster = api_status.known_cluster(snapshot, now)
    upstream_lsn = snapshot.view.server.upstream_lsn
    lsn_in_dcs = cluster.status.optime if cluster else None
    return max((lsn for lsn in (lsn_in_dcs, upstream_lsn) if lsn is not None), default=None)


def _exceeds_lag(query: Mapping[str, str], snapshot: AgentSnapshot, now: Instant) -> bool:
    """Whether this replica is more than `lag` behind. One that has replayed nothing lags behind any known leader."""
    if "lag" not in query:
        return False
    try:
        limit = parse_bytes(query["lag"])
    except ValueError as error:
        raise BadQuery(f"lag: {error}") from error
    leader_lsn = leader_position(snapshot, now) or 0
    replayed = snapshot.view.server.replay_lsn
    if replayed is None:
        return leader_lsn > 0
    return leader_lsn > replayed + limit


def _exceeds_lag_time(query: Mapping[str, str], snapshot: AgentSnapshot, now: Instant) -> bool:
    """Whether this replica holds WAL back on purpose, or has not replayed what the leader had `lag_time` ago."""
    if "lag_time" not in query:
        return False
    try:
        limit = parse_seconds(query["lag_time"])
    except ValueError as error:
        raise BadQuery(f"lag_time: {error}") from error
    server = snapshot.view.server
    if server.apply_delay or server.replay_paused:
        return True
    earlier_leader_lsn = snapshot.leader_position_at(Instant(snapshot.view.now - limit))
    # A failover may have given up WAL that the former leader had, and no standby will ever replay that.
    required_lsn = min(earlier_leader_lsn, leader_position(snapshot, now) or earlier_leader_lsn)
    return required_lsn > (server.replay_lsn or 0)


def _tags_match(query: Mapping[str, str], snapshot: AgentSnapshot) -> bool:
    """Returns whether this member has each `tag_NAME=VALUE` of the query.

    A tag's value that is no text is compared as JSON in lower case.
    """
    own_tags = snapshot.view.host.tags.published
    return all(
        _tag_text(own_tags.get(name.removeprefix("tag_"))) == value
        for name, value in query.items()
        if name.startswith("tag_")
    )


def _tag_text(value: object) -> str | None:
    if value is None or isinstance(value, str):
        return value
    return json_values.dump(value).lower()
