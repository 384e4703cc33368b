"""Documents about this member: the status body that peers and health checks read, and `explain`. Pure.

The status body is Patroni's, and the key `pgctl`, by which another member knows how fresh the answer is.
"""

import pgctl
from pgctl.agent.rulebook import RULES
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.tasks import NEVER, TaskState
from pgctl.ha import irreversible
from pgctl.ha.failover import awaited, candidates, failsafe, serving
from pgctl.ha.irreversible import Withheld
from pgctl.ha.replication import own_data
from pgctl.ha.reporting import exhaustion, member_key
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.retries import Retries
from pgctl.ha.sync import first_checkpoint
from pgctl.ha.types.view import Decision, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model import diagnosis, events, holdups, inspection, partner, sync
from pgctl.model.cluster import Cluster
from pgctl.model.documents import cluster as cluster_documents
from pgctl.model.documents import member as member_document
from pgctl.model.member import Role
from pgctl.model.server import Phase, ServerState
from pgctl.model.settings import SyncMode
from pgctl.primitives import quoting
from pgctl.primitives.units import Instant
from pgctl.rest import schema
from pgctl.rest.schema import COMPATIBLE_VERSION

UNKNOWN = "unknown"
_SENDER = ("usename", "application_name", "client_addr", "state", "sync_state", "sync_priority")


def known_cluster(snapshot: AgentSnapshot, now: Instant) -> Cluster | None:
    """The cluster as last read from the DCS; None when that failed or is older than the TTL."""
    cluster, read_at = snapshot.view.cluster, snapshot.cluster_read_at
    if cluster is None or read_at is None or now - read_at > snapshot.view.settings.ttl:
        return None
    return cluster


def fresh(snapshot: AgentSnapshot, now: Instant) -> bool:
    """Whether the server was observed within the last two TTLs.

    The loop observes it more often, even if every reading of the DCS times out. An older observation means that the loop
    is stuck, and proves nothing.
    """
    return now - snapshot.view.now <= 2 * snapshot.view.settings.ttl


def answering(server: ServerState) -> bool:
    """Whether the server answered a query at the last probe."""
    return server.phase in (Phase.PRIMARY, Phase.STANDBY)


def apart(view: View) -> bool:
    """Whether the server here only follows one of another major version, by what the DCS said last."""
    cluster = view.last_read
    return cluster is not None and cluster.upgrade.apart(view.me)


def role(snapshot: AgentSnapshot, now: Instant) -> str:
    """`primary` or `replica` by recovery, `standby_leader` for a standby cluster's leader; else the managed role.

    A server that follows another major version is neither, although it is out of recovery.
    """
    view = snapshot.view
    if view.server.phase is Phase.PRIMARY:
        return Role.DEMOTED if apart(view) else Role.PRIMARY
    if view.server.phase is not Phase.STANDBY:
        return member_key.role(view)
    leads = snapshot.lease.left(now) > 0 or (snapshot.cluster is not None and snapshot.cluster.leader_name == view.me)
    return Role.STANDBY_LEADER if leads and view.settings.standby_cluster is not None else Role.REPLICA


def state(snapshot: AgentSnapshot, now: Instant) -> str:
    """The state text; `unknown` when the server is believed to run and could not be asked, or not lately."""
    if snapshot.view.server.phase is Phase.HUNG or not fresh(snapshot, now):
        return UNKNOWN
    return member_key.state(snapshot.view)


def summary(snapshot: AgentSnapshot, now: Instant) -> dict[str, object]:
    """Returns the beginning of the status body, which is all that a health check depends on."""
    server = snapshot.view.server
    body: dict[str, object] = {"state": state(snapshot, now), "role": role(snapshot, now)}
    if answering(server):
        body |= _server(server)
    return body | _cluster(snapshot, now)


def status(snapshot: AgentSnapshot, now: Instant, *, detailed: bool = False, current: bool = False) -> dict[str, object]:
    """The body of `/patroni` and of every health check.

    `detailed`: for people who look at the cluster. `current`: the WAL positions were read for this answer.
    """
    view, server = snapshot.view, snapshot.view.server
    body = summary(snapshot, now)
    own = candidates.own_status(view)
    tags = dict(view.host.tags.published) | ({"nofailover": True} if own.withdrawn else {})
    if tags:
        body["tags"] = tags
    if view.host.site:
        body["site"] = view.host.site
    if server.system_identifier:
        body["database_system_identifier"] = server.system_identifier
    if server.pending_restart:
        body["pending_restart"] = True
        body["pending_restart_reason"] = {
            change.name: {"old_value": change.old, "new_value": change.new} for change in server.pending_restart
        }
    body["patroni"] = {"version": COMPATIBLE_VERSION, "scope": snapshot.scope, "name": view.me}
    restart = member_document.write_restart(view.host.scheduled_restart)
    if restart is not None:
        body["scheduled_restart"] = {key: value for key, value in restart.items() if key != "postmaster_start_time"}
    ineligible_for = snapshot.promise.unknown_for(view.settings, now) if snapshot.promise is not None else 0.0
    body["pgctl"] = {
        "version": pgctl.__version__,
        "looked_age_s": round(max(0.0, now - snapshot.view.now), 3),
        "rule": snapshot.decision.rule if snapshot.decision else None,
        **_for_doctor(view),
        **inspection.to_mapping(snapshot.inspection),
        **schema.write_wal_end(awaited.own_end(view)),
        **(schema.write_senders(own.senders) if own.primary else {}),
        **({"holdups": list(clients)} if (clients := holdups.of_server(server)) else {}),
        **({"final_lsn": True} if own.final else {}),
        **({"detached": own.detached} if server.phase is Phase.STANDBY else {}),
        **({"next_record_end": own.next_record_end} if own.next_record_end else {}),
        **cluster_documents.write_promotion(server.last_promotion),
        **({"unbound": True} if failsafe.unbound(view, snapshot.promise, now) else {}),
        **({"replay_delayed": True} if server.apply_delay else {}),
        **({"checkpointer_busy": True} if first_checkpoint.restartpoint_is_in_the_way(view) else {}),
        **({"replay_hangs": True} if own.replay_hangs else {}),
        **({"withdrawn": own.withdrawn} if own.withdrawn else {}),
        **({"unready_slots": list(own.unready_slots)} if own.unready_slots else {}),
        **({"restored_to": moment} if (moment := _restored_to(view)) else {}),
        **({"may_lead_in_s": round(ineligible_for, 3)} if ineligible_for else {}),
        **(_detail(snapshot, now) if detailed else {}),
        **({"current_lsn": True} if detailed and current else {}),
    }
    return body


def _detail(snapshot: AgentSnapshot, now: Instant) -> dict[str, object]:
    """How a standby lagged lately (seconds ago, bytes, seconds), the WAL that slots hold, and the last base backup."""
    server = snapshot.view.server
    found: dict[str, object] = {
        "lag": [
            [round(each.age), each.size, None if each.seconds is None else round(each.seconds)] for each in snapshot.lag(now)
        ]
    }
    diagnosed = snapshot.inspection.diagnosis
    found |= diagnosis.to_mapping(diagnosed._replace(quotes=(*snapshot.failures(), *diagnosed.quotes)))
    if snapshot.view.running is not None:
        found["job"] = _job(snapshot, now)
    if server.phase is Phase.PRIMARY and not server.problem and _senders_know_names(server):
        may_wait = server.commits_wait or server.synchronous_commit not in ("off", "local")
        found["standbys_needed"] = sync.standbys_needed(server.sync_names) if may_wait else 0
    if (link := partner.link_of(snapshot.contact, now)) is not None:
        found["pair"] = partner.write_link(link)
    if snapshot.alerts is not None:
        found["alerts"] = snapshot.alerts
    if snapshot.view.host.memory:
        found |= {"memory": snapshot.view.host.memory, "overrides": list(server.overrides)}
    held = [(slot.restart_lsn, slot.name) for slot in server.slots if slot.restart_lsn and not slot.temporary]
    if held and server.lsn:
        oldest, name = min(held)
        found["wal_kept"] = {"size": max(0, server.lsn - oldest), "slot": name}
    if server.last_backup is not None and not server.last_backup.fault:
        found["last_backup"] = server.last_backup.ended
    return found


def _senders_know_names(server: ServerState) -> bool:
    """Returns False if a walsender has another synchronous_standby_names than the agent's session, as during a reload."""
    names = sync.parse_sync_names(server.sync_names).names
    return all(each.sync_priority for each in server.senders if each.application_name in names and each.flush_lsn)


def _restored_to(view: View) -> str:
    """The recovery target to which this member's data was restored, or is being restored."""
    return (view.running.job.recovery_target if view.running else None) or view.server.restored_to


def _for_doctor(view: View) -> dict[str, object]:
    """What `pgctl doctor` judges, as far as it is known."""
    server = view.server
    found: dict[str, object] = {"can_rewind": server.can_rewind} if answering(server) else {}
    if server.archive_failure:
        found["archive_failure"] = server.archive_failure
    if room := server.disk:
        data, wal = {"free": room.free, "total": room.total}, {"free": room.wal_free, "total": room.wal_total}
        for sizes in (data, wal):
            if (left := exhaustion.full_in(view, wal=sizes is wal)) is not None:
                sizes["full_in_s"] = round(left)
        found["disk"] = {"data": data} if data["total"] == wal["total"] else {"data": data, "pg_wal": wal}
    if copies := irreversible.left_to_operator(view):
        found["kept_data"] = [{"paths": list(kept.paths), "size": kept.size} for kept in copies]
    if server.wraparound is not None:
        found["wraparound"] = {name: value for name, value in server.wraparound._asdict().items() if value != ""}
    if failure := serving.reported(view):
        found["probe"] = {"failure": failure.cause, "why": str(failure), "for_s": round(view.since(failure.since), 3)}
    elif server.probe.busy:
        found["probe"] = {"busy": server.probe.busy}
    return found


def _server(server: ServerState) -> dict[str, object]:
    """The fields that need a query to the server. A standby that has received nothing shows its replayed position."""
    started = server.postmaster.start_time if server.postmaster else None
    body: dict[str, object] = {} if started is None else {"postmaster_start_time": started}
    body["server_version"] = server.version
    if server.phase is Phase.PRIMARY:
        body["xlog"] = {"location": server.lsn or 0}
    else:
        body["xlog"] = {
            "received_location": server.receive_lsn or server.replay_lsn,
            "replayed_location": server.replay_lsn,
            "replayed_timestamp": server.replay_timestamp,
            "paused": server.replay_paused,
        }
    body["timeline"] = server.timeline
    if server.phase is Phase.STANDBY and server.replication_state:
        body["replication_state"] = server.replication_state
    if server.senders:
        body["replication"] = [{name: getattr(sender, name) for name in _SENDER} for sender in server.senders]
    return body


def _cluster(snapshot: AgentSnapshot, now: Instant) -> dict[str, object]:
    """The fields that come from the DCS. `dcs_last_seen` is calendar time: 0 before the first reading."""
    view, cluster = snapshot.view, known_cluster(snapshot, now)
    body: dict[str, object] = {}
    listed = cluster is not None and cluster.sync.active and cluster.sync.is_standby(view.me)
    if listed and view.server.phase is Phase.STANDBY and view.settings.synchronous:
        quorum = view.settings.synchronous_mode is SyncMode.QUORUM
        body["quorum_standby" if quorum else "sync_standby"] = True
    if view.settings.pause:
        body["pause"] = True
    if cluster is None or cluster.leader is None:
        body["cluster_unlocked"] = True
    if view.host.watchdog_error:
        body["watchdog_failed"] = True
    if failsafe_active(snapshot, now):
        body["failsafe_mode_is_active"] = True
    body["dcs_last_seen"] = int(snapshot.cluster_read_wall or 0)
    return body


def failsafe_active(snapshot: AgentSnapshot, now: Instant) -> bool:
    """Whether this member is the leader without the DCS, or has promised such a leader not to take over."""
    promise = snapshot.promise
    promised = promise is not None and promise.ping is not None and now < promise.until
    return promised or (snapshot.lease.failsafe and snapshot.lease.left(now) > 0)


def explain(snapshot: AgentSnapshot, now: Instant) -> dict[str, object]:
    """Why this member does what it does: the last rule, what made it hold, and what was passed over before it."""
    view, decision = snapshot.view, snapshot.decision
    waited, data = view.recall(Vacancy).since, own_data.assessment(snapshot.decided_view or view)
    return {
        "name": view.me,
        "scope": snapshot.scope,
        "role": role(snapshot, now),
        "state": state(snapshot, now),
        "rule": decision.rule if decision else None,
        "sentence": decision.sentence if decision else "no cycle has ended yet",
        "reason": decision.reason if decision else "",
        "facts": list(decision.facts) if decision else [],
        "passed_over": _passed_over(snapshot.decided_view or view, decision) if decision else [],
        "since_s": round(max(0.0, now - snapshot.rule_since), 3),
        "cycle_age_s": round(max(0.0, now - snapshot.cycle_done_at), 3),
        "looked_age_s": round(max(0.0, now - snapshot.view.now), 3),
        "next_look_s": round(max(0.0, decision.wake_at - now), 3) if decision else None,
        "job": _job(snapshot, now),
        "lease_left_s": round(snapshot.lease.left(now), 3),
        "failsafe": failsafe_active(snapshot, now),
        "leader": snapshot.cluster.leader_name if snapshot.cluster else None,
        "former_leader": view.recall(Vacancy).former_leader,
        "leaderless_s": None if waited is None else round(max(0.0, now - waited), 3),
        "cut": view.dcs_problem,
        "server": str(view.server.phase),
        "data": {"verdict": str(data.state), "evidence": data.evidence},
        "problem": member_key.problem(view),
        "last_failure": decision.memory.of(Retries).last_failure if decision else "",
        "withheld": decision.memory.of(Withheld).objection if decision else "",
        "timeline": view.server.timeline,
        "pause": view.settings.pause,
        "overrides": list(view.server.overrides),
        "problems": list(member_key.problems(view)),
        "deeds": [events.to_mapping(event) for event in view.recall(OwnEvents).recent_events],
        "tasks": [_task(state, now) for state in snapshot.tasks()],
    }


def _task(state: TaskState, now: Instant) -> dict[str, object]:
    """Describes a task and its last run. A field is None if there is no such run."""
    last = state.last
    running_since = state.running_since
    due_in = max(0.0, state.due_at - now)
    return {
        "name": state.task.name,
        "running_s": None if running_since is None else round(now - running_since, 3),
        "next_s": None if due_in == NEVER else round(due_in, 3),
        "ended_ago_s": last and round(now - last.ended_at, 3),
        "took_s": last and round(last.ended_at - last.began_at, 3),
        "failures": last.failures if last else 0,
        "error": str(last.error) if last and last.error else None,
        "postponed": last and last.postponed,
    }


def _passed_over(view: View, decision: Decision) -> list[dict[str, str]]:
    """The rules that were tried before, and why each did not hold. The view may be a later one than the decision's."""
    return [
        {"rule": rule, "sentence": RULES.by_id[rule].sentence, "failed": fact, "because": RULES.facts[fact].why_not(view)}
        for rule, fact in decision.passed_over
        if RULES.by_id[rule].applies(view)
    ]


def _job(snapshot: AgentSnapshot, now: Instant) -> dict[str, object] | None:
    job = snapshot.view.job
    if job is None:
        return None
    return {
        "name": job.job.name,
        "rule": job.job.rule,
        "for_s": round(max(0.0, now - job.started), 3),
        "progress": job.message if job.ended else quoting.clean(job.message),
        "idle_s": round(max(0.0, snapshot.view.now - (job.progressed_at or job.started)), 3),
        "ended": job.ended,
        "ok": job.ok,
    }
