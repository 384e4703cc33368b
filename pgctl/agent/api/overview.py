"""Builds the document of `GET /overview`, which the web page shows. Pure.

It says whether writes work, who is the leader, who could take over and why the others could not, and how each member is. It
has two sources: the *verdict*, which judges the cluster's health, and the *picture*, which merges the DCS's keys with the
members' own answers. Both are made from a `Reading`.

The *poll* is the latest round of requests to the other members. A member that did not answer it is *silent*. It is also
*listening* if only its agent is gone, and its server still accepts connections.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.agent.api import status as api_status
from pgctl.agent.api.explain import explain
from pgctl.agent.api.members import MemberPoll, answered, last_known_cluster
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.model.documents import explanation_document, report_document
from pgctl.model.event_history import event_text
from pgctl.model.event_history.events import EventKind, Reported
from pgctl.model.members.member import Member, State
from pgctl.model.overview import agent_advice, expectations, pictures, restarts
from pgctl.model.overview.pictures import MemberPicture, Picture
from pgctl.model.reports.dcs_servers import NOT_REPLICATED
from pgctl.model.reports.etcd_status import describe
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Wall
from pgctl.rest import documents, schema
from pgctl.verdict import availability, judge
from pgctl.verdict.reading import Reading

Document = dict[str, object]
Statuses = Mapping[str, PeerStatus]

_EXPLAIN_FIELDS = ("name", "sentence", "reason", "since_s", "cycle_age_s", "job", "cut", "failsafe", "leaderless_s")
"""The fields of `/explain` that the overview includes."""


def all_statuses(snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, *, has_current_lsn: bool = False) -> Statuses:
    """Returns the status of each member, this one included. `has_current_lsn`: its own WAL positions have just been read."""
    me = str(snapshot.view.me)
    body = api_status.status(snapshot, now, detailed=True, has_current_lsn=has_current_lsn)
    return {**poll.statuses, me: replace(schema.read_status(me, json.dumps(body, default=str)), live=True)}


def cluster_document(cluster: Cluster) -> Document:
    """Returns the document of `GET /cluster`, with the members' problems if they have any."""
    problems = _member_problems(pictures.draw(cluster))
    return documents.write_cluster(cluster) | ({"problems": problems} if problems else {})


def _member_problems(picture: Picture) -> list[Mapping[str, object]]:
    rows: list[Mapping[str, object]] = []
    for name, problems in availability.problems_by_member(picture).items():
        rows += [{"member": name, "problem": problem} for problem in problems]
    return rows


def last_leader(snapshot: AgentSnapshot) -> str:
    """Returns the leader's name, or the last leader's if there is none."""
    cluster = last_known_cluster(snapshot)
    leader = cluster.leader_name if cluster else None
    return leader or snapshot.view.memory.of(Vacancy).former_leader or ""


def reading(
    snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall, *, has_current_lsn: bool = False
) -> Reading:
    """Returns what this member knows of the cluster, as input for the verdict."""
    view = snapshot.view
    cluster = last_known_cluster(snapshot)
    if cluster is not None and cluster.leader is None and (former := last_leader(snapshot)):
        # The former leader comes from this agent's memory, because Patroni does not record one in the event history.
        cluster = cluster._replace(event_history=cluster.event_history._replace(reported=Reported(former)))
    answers = tuple(all_statuses(snapshot, poll, now, has_current_lsn=has_current_lsn).values())
    date = datetime.fromtimestamp(wall, UTC)
    last_reading = Reading(
        scope=snapshot.scope,
        now=date,
        cluster=cluster,
        answers=answers,
        etcd_members=snapshot.etcd_members,
        listening=poll.listening,
        dcs_poll_age=now - snapshot.dcs_polled_at,
        # The DCS's servers are described once: by `etcd_members` if there are any, and else by `dcs`.
        dcs=NOT_REPLICATED if snapshot.etcd_members else snapshot.dcs,
    )
    if api_status.known_cluster(snapshot, now) is not None and not view.dcs_problem:
        return last_reading
    return _without_dcs(last_reading, snapshot, poll)


def _without_dcs(last_reading: Reading, snapshot: AgentSnapshot, poll: MemberPoll) -> Reading:
    """Returns the reading of a member that cannot read the DCS. If no other member can either, the error says so."""
    view = snapshot.view
    other_statuses = [status for status in poll.statuses.values() if status.answered]
    loop_wait = view.settings.loop_wait
    is_dcs_outage = other_statuses and all(
        not status.has_read_dcs_within(loop_wait) and status.report.cluster_unlocked for status in other_statuses
    )
    error = StoreUnreachable(f"{'the members' if is_dcs_outage else view.me} cannot read the DCS", detail=view.dcs_problem)
    # The last reading is now only an earlier one, and the last poll of the DCS's servers is dropped as well.
    return replace(
        last_reading,
        cluster=None,
        earlier_cluster=last_reading.cluster,
        store_error=error,
        etcd_members=(),
        dcs=NOT_REPLICATED,
        own_etcd=bool(snapshot.etcd_members),
    )


def _writes_refused_since(snapshot: AgentSnapshot, poll: MemberPoll) -> Instant | None:
    """Returns when a primary was last seen, in the members' answers or else by a cycle.

    The poll's time is used if it has one, unless this member is the leader, which the poll does not ask. A cycle's time
    (`writable_at`) may be too late, because the DCS lists a lost leader until its lease expires. So the moment when the
    leader became unreachable counts if it is earlier.
    """
    leader = last_leader(snapshot)
    writable_at = snapshot.writable_at
    if leader == snapshot.view.me or poll.primary_last_seen_at is None:
        return min((at for at in (writable_at, poll.silent_since.get(leader)) if at is not None), default=None)
    return poll.primary_last_seen_at


def overview(
    snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall, permission: str, *, has_current_lsn: bool = False
) -> Document:
    """Returns the document of `/overview`. `permission` is what the requester may do."""
    cluster_reading = reading(snapshot, poll, now, wall, has_current_lsn=has_current_lsn)
    verdict = judge.judge(cluster_reading)
    cluster = last_known_cluster(snapshot)
    writes: Document = {"work": verdict.writes.work, "why": verdict.writes.why}
    has_primary = any(status.primary for status in cluster_reading.answer_by_name.values())
    if not has_primary and not verdict.writes.work:
        writes |= _downtime_fields(snapshot, poll, now, wall)
    explained = explanation_document.write(explain(snapshot, now))
    document: Document = {
        "scope": snapshot.scope,
        "name": snapshot.view.me,
        "unit": snapshot.view.host.unit or agent_advice.AGENT,
        "may": permission,
        "verdict": judge.document(verdict),
        "writes": writes,
        "leader": last_leader(snapshot) or None,
        "leads": cluster_reading.picture.cluster.leader is not None,
        "store_read": cluster_reading.cluster is not None,
        "own": {key: explained[key] for key in _EXPLAIN_FIELDS},
    }
    if snapshot.etcd_members:
        document["votes"] = {
            "text": describe(snapshot.etcd_members),
            "each": [etcd_member._asdict() for etcd_member in snapshot.etcd_members],
        }
    if cluster is None:
        return document
    return document | _cluster_fields(cluster, cluster_reading, snapshot, poll, now, wall)


def _cluster_fields(
    cluster: Cluster, cluster_reading: Reading, snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall
) -> Document:
    """Returns the fields of `/overview` that exist only if this member knows the other members."""
    shown = cluster_reading.with_acting_leader.picture.cluster
    members = tuple(restarts.without_useless_restart(cluster, member) for member in shown.members)
    cluster_endpoint = documents.write_cluster(shown._replace(members=members))
    fields: Document = {key: cluster_endpoint[key] for key in ("pause", "scheduled_switchover") if key in cluster_endpoint}
    if snapshot.cluster_read_at is not None:
        fields["store_read_at"] = _timestamp(snapshot.cluster_read_at, now, wall)
    fields["standby_cluster"] = cluster.settings.standby_cluster is not None
    last_change = judge.last_leader_change(cluster)
    fields["last_change"] = event_text.document(cluster.event_history, last_change) if last_change else None
    fields["takeover"] = _takeover_fields(cluster, poll, cluster_reading, now)
    fields["members"] = _member_rows(cluster_reading, poll, _json_objects(cluster_endpoint["members"]), now)
    fields["problems"] = _problems(cluster_reading, poll)
    return fields


def _timestamp(at: Instant, now: Instant, wall: Wall) -> str:
    """Formats an instant of the monotonic clock in UTC. `now` and `wall` are the present time on the two clocks."""
    return datetime.fromtimestamp(wall - (now - at), UTC).isoformat(timespec="seconds")


def _downtime_fields(snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall) -> Document:
    """Returns the field `since`, the start of the write downtime, if that is known.

    It adds `at_least` if this member has not observed the loss of the primary, so that the downtime may have begun earlier.
    """
    refused_since = _writes_refused_since(snapshot, poll)
    if refused_since is None:
        return {}
    fields: Document = {"since": _timestamp(refused_since, now, wall)}
    leader = last_leader(snapshot)
    was_loss_observed = poll.primary_last_seen_at is not None or leader == snapshot.view.me or leader in poll.seen_lost
    if not was_loss_observed:
        fields["at_least"] = True
    return fields


def _member_rows(
    cluster_reading: Reading, poll: MemberPoll, cluster_rows: list[Mapping[str, object]], now: Instant
) -> list[Document]:
    """Returns a row for each member of the picture, sorted by name. `cluster_rows` are the members of `/cluster`."""
    cluster_row_by_name = {str(row["name"]): row for row in cluster_rows}
    rows = []
    for name, picture in sorted(cluster_reading.picture.members.items()):
        cluster_row = cluster_row_by_name.get(name, {"name": name})
        row = _member_row(cluster_row, picture, cluster_reading.answer_by_name.get(name))
        rows.append(row | _silence_fields(cluster_reading, poll, name, now))
    return rows


def _json_objects(value: object) -> list[Mapping[str, object]]:
    """Returns the objects in a JSON list, with a type that mypy can check."""
    return [item for item in value if isinstance(item, Mapping)] if isinstance(value, list) else []


def _takeover_fields(cluster: Cluster, poll: MemberPoll, cluster_reading: Reading, now: Instant) -> Document:
    """Returns why each standby could not take over, which is an empty text if it could.

    If the leader's agent and server are both unreachable, `within_s` has the seconds until its lease expires.
    """
    blockers = sorted(cluster_reading.outcome.blockers.items())
    takeover: Document = {
        "members": [
            {"name": name, "why": blocker.text if blocker else ""}
            for name, blocker in blockers
            if name != cluster.leader_name
        ]
    }
    leader = cluster.leader_name or ""
    if leader in poll.silent_since and leader not in poll.listening:
        takeover["within_s"] = round(max(0.0, poll.silent_since[leader] + cluster.settings.ttl - now))
    return takeover


def _member_row(cluster_row: Mapping[str, object], picture: MemberPicture, status: PeerStatus | None) -> Document:
    """Returns the member's row of `/cluster`, with what the picture and its own answer add."""
    lags = {"lag": picture.lag.receive, "receive_lag": picture.lag.receive, "replay_lag": picture.lag.replay}
    # The picture's lags replace those from the DCS, which become "unknown" where the picture has none.
    row = dict(cluster_row) | {key: "unknown" for key in lags if key in cluster_row}
    row |= {key: lag for key, lag in lags.items() if lag is not None}
    # `answered(status)` includes a refusal, whereas `status.answered` means that the agent has sent its report.
    if status is None or not answered(status):
        problem_field = {"problem": status.problem} if status is not None and status.problem else {}
        return row | {"state": membership.SILENT, "answers": False, **problem_field}
    if not status.answered:  # its agent is reachable, but has refused the request
        return row | {"answers": True, "problem": status.problem}
    row |= report_document.write_fields(status.report, "disk", "wal_kept", "last_backup")
    row["lag_record"] = report_document.write_fields(status.report, "lag").get("lag", [])
    row |= {"answers": True, "state": picture.member.replication_state or picture.member.state, "primary": status.primary}
    # The leader's server runs, but is not a primary.
    if cluster_row.get("role") == "leader" and picture.member.state == State.RUNNING and not status.primary:
        row["state"] = "read-only"
    if status.timeline:
        row["timeline"] = status.timeline
    if status.primary:  # a primary has no lag
        return {key: value for key, value in row.items() if not key.endswith(("lag", "lsn"))}
    return row


def _silence_fields(cluster_reading: Reading, poll: MemberPoll, name: str, now: Instant) -> Document:
    """Returns the fields that say for how long a member has been unreachable, or none if it answers.

    Members are polled only while a client asks, so the loss may not have been observed. The time is then a lower bound,
    unless the event history shows that the member's key vanished earlier: that raises the bound.
    """
    if name not in poll.silent_since:
        return {}
    seconds = now - poll.silent_since[name]
    if name in poll.seen_lost:
        return {"silent_s": round(seconds)}
    if gone_at := _key_vanished_at(cluster_reading.picture.cluster, name):
        seconds = max(seconds, (cluster_reading.now - gone_at).total_seconds())
    return {"silent_s": round(seconds), "silent_at_least": True}


def _key_vanished_at(cluster: Cluster, name: str) -> datetime | None:
    """Returns when the member's key vanished from the DCS, by the event history. None if it exists, or that is unknown."""
    member_events = (event for event in reversed(cluster.event_history.events) if event.member == name)
    last_event = next((event for event in member_events if event.what in (EventKind.JOINED, EventKind.GONE)), None)
    if last_event is None or last_event.what != EventKind.GONE or cluster.member(name) is not None:
        return None
    vanished_at, _parse_error = json_values.timestamp(last_event.at)
    return vanished_at


def _problems(cluster_reading: Reading, poll: MemberPoll) -> list[Mapping[str, object]]:
    """Lists the unreachable members, and then the problems of the others.

    While there is no primary, a standby whose only problem is that it does not stream is left out: it has no upstream.
    """
    cluster = cluster_reading.picture.cluster
    statuses = cluster_reading.answer_by_name
    reported = _member_problems(cluster_reading.picture)
    unreachable = [name for name in poll.silent_since if name in statuses or cluster.member(name) is None]
    has_no_primary = not any(status.primary for status in statuses.values())
    awaiting_primary = [
        member.name for member in cluster.members if has_no_primary and _only_lacks_upstream(cluster, member)
    ]
    other_problems = [problem for problem in reported if problem["member"] not in (*unreachable, *awaiting_primary)]
    return [
        *({"member": name, "problem": _describe_silence(cluster_reading, name)} for name in unreachable),
        *other_problems,
    ]


def _describe_silence(cluster_reading: Reading, name: str) -> str:
    # A member without a key has no address to be asked at, and only the DCS would show its return.
    if cluster_reading.cluster is None and name not in cluster_reading.answer_by_name:
        return f"{name} was missing when the DCS was last read"
    picture = cluster_reading.picture.members[name]
    is_server_unknown = cluster_reading.cluster is None and not picture.member.conn_url  # it could not be probed
    may_server_run = name in cluster_reading.listening or picture.streams or is_server_unknown
    return f"the agent of {name} is unreachable" if may_server_run else f"{name} is unreachable"


def _only_lacks_upstream(cluster: Cluster, member: Member) -> bool:
    """Returns whether the only problem of a standby is that it does not stream."""
    is_healthy_standby = member.name != cluster.leader_name and member.state == State.RUNNING and not member.problems
    return (
        is_healthy_standby and expectations.of_member(cluster, member).is_to_stream and not membership.is_streaming(member)
    )
