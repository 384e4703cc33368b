"""`GET /overview`: whether writes work, who is the leader, who could take over and why the others could not, and how each
member is.

It is the verdict and the picture of the cluster, as JSON. Pure.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.agent.api import status as api_status
from pgctl.agent.api.explain import explain
from pgctl.agent.api.members import MemberPoll, answered
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.vacancy import Vacancy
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

_OWN_FIELDS = ("name", "sentence", "reason", "since_s", "cycle_age_s", "job", "cut", "failsafe", "leaderless_s")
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
    troubled = availability.problems_by_member(picture)
    return [{"member": name, "problem": problem} for name, found in troubled.items() for problem in found]


def last_leader(snapshot: AgentSnapshot) -> str:
    """Returns the leader's name, or the last leader's if there is none."""
    return (snapshot.cluster and snapshot.cluster.leader_name) or snapshot.view.memory.of(Vacancy).former_leader or ""


def reading(
    snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall, *, has_current_lsn: bool = False
) -> Reading:
    """Returns what this member knows of the cluster, as input for the verdict."""
    view = snapshot.view
    cluster = snapshot.cluster
    if cluster is not None and cluster.leader is None and (former := last_leader(snapshot)):  # Patroni records none
        cluster = cluster._replace(event_history=cluster.event_history._replace(reported=Reported(former)))
    answers = tuple(all_statuses(snapshot, poll, now, has_current_lsn=has_current_lsn).values())
    date = datetime.fromtimestamp(wall, UTC)
    with_dcs = Reading(
        snapshot.scope,
        date,
        cluster,
        None,
        answers,
        None,
        snapshot.etcd_members,
        poll.listening,
        dcs_poll_age=now - snapshot.dcs_polled_at,
        dcs=NOT_REPLICATED if snapshot.etcd_members else snapshot.dcs,
    )
    if api_status.known_cluster(snapshot, now) is not None and not view.dcs_problem:
        return with_dcs
    others = [each for each in poll.statuses.values() if each.answered]
    loop_wait = view.settings.loop_wait
    is_dcs_outage = others and all(each.dcs_unseen_for > loop_wait and each.report.cluster_unlocked for each in others)
    error = StoreUnreachable(f"{'the members' if is_dcs_outage else view.me} cannot read the DCS", detail=view.dcs_problem)
    return replace(
        with_dcs,
        cluster=None,
        earlier_cluster=cluster,
        store_error=error,
        etcd_members=(),
        dcs=NOT_REPLICATED,
        own_etcd=bool(snapshot.etcd_members),
    )


def _writes_refused_since(snapshot: AgentSnapshot, poll: MemberPoll) -> Instant | None:
    """Returns when a primary was last seen, in the members' answers or else by a cycle.

    The DCS still lists a lost leader, so the moment when it became unreachable counts too.
    """
    leader = last_leader(snapshot)
    last = snapshot.writable_at
    if leader == snapshot.view.me or poll.primary_last_seen_at is None:
        return min((at for at in (last, poll.silent_since.get(leader)) if at is not None), default=None)
    return poll.primary_last_seen_at


def overview(
    snapshot: AgentSnapshot, poll: MemberPoll, now: Instant, wall: Wall, permission: str, *, has_current_lsn: bool = False
) -> Document:
    """Returns the document of `/overview`. `permission` is what the requester may do."""
    known = reading(snapshot, poll, now, wall, has_current_lsn=has_current_lsn)
    verdict = judge.judge(known)
    statuses = known.answer_by_name
    cluster = snapshot.cluster
    has_no_primary = not any(status.primary for status in statuses.values())
    refused_since = _writes_refused_since(snapshot, poll) if has_no_primary and not verdict.writes.work else None

    def date(at: Instant) -> str:
        return datetime.fromtimestamp(wall - (now - at), UTC).isoformat(timespec="seconds")

    writes: Document = {"work": verdict.writes.work, "why": verdict.writes.why}
    if refused_since is not None:
        leader = last_leader(snapshot)
        was_watched = poll.primary_last_seen_at is not None or leader == snapshot.view.me or leader in poll.seen_lost
        writes |= {"since": date(refused_since), **({} if was_watched else {"at_least": True})}
    explained = explanation_document.write(explain(snapshot, now))
    document: Document = {
        "scope": snapshot.scope,
        "name": snapshot.view.me,
        "unit": snapshot.view.host.unit or agent_advice.AGENT,
        "may": permission,
        "verdict": judge.document(verdict),
        "writes": writes,
        "leader": last_leader(snapshot) or None,
        "leads": cluster is not None and cluster.leader is not None,
        "store_read": known.cluster is not None,
        "own": {key: explained[key] for key in _OWN_FIELDS},
    }
    if snapshot.etcd_members:
        document["votes"] = {
            "text": describe(snapshot.etcd_members),
            "each": [etcd_member._asdict() for etcd_member in snapshot.etcd_members],
        }
    if cluster is None:
        return document
    picture = known.picture
    members = tuple(restarts.without_useless_restart(cluster, member) for member in picture.cluster.members)
    cluster_fields = documents.write_cluster(picture.cluster._replace(members=members))
    document |= {key: cluster_fields[key] for key in ("pause", "scheduled_switchover") if key in cluster_fields}
    if snapshot.cluster_read_at is not None:
        document["store_read_at"] = date(snapshot.cluster_read_at)
    document["standby_cluster"] = cluster.settings.standby_cluster is not None
    document["last_change"] = (
        event_text.document(cluster.event_history, change) if (change := judge.last_leader_change(cluster)) else None
    )
    document["takeover"] = _takeover(cluster, poll, known, now)
    listed = {str(each["name"]): each for each in _mappings(cluster_fields["members"])}
    document["members"] = [
        _member(listed.get(name, {"name": name}), shown, statuses.get(name)) | _silence(known, poll, name, now)
        for name, shown in sorted(picture.members.items())
    ]
    document["problems"] = _problems(picture.cluster, poll, statuses, _member_problems(picture))
    return document


def _mappings(value: object) -> list[Mapping[str, object]]:
    return [each for each in value if isinstance(each, Mapping)] if isinstance(value, list) else []


def _takeover(cluster: Cluster, poll: MemberPoll, known: Reading, now: Instant) -> Document:
    """Says why each member could not take over (empty if it could), and in `within_s` when a lost leader's lease expires."""
    blockers = sorted(known.outcome.blockers.items())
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


def _member(listed: Mapping[str, object], picture: MemberPicture, status: PeerStatus | None) -> Document:
    """Returns the member's row of `/cluster`, with what the picture and its own answer add."""
    lags = {"lag": picture.lag.receive, "receive_lag": picture.lag.receive, "replay_lag": picture.lag.replay}
    row = dict(listed) | {key: "unknown" for key in lags if key in listed}
    row |= {key: lag for key, lag in lags.items() if lag is not None}
    if status is None or not answered(status):
        why = {"problem": status.problem} if status is not None and status.problem else {}
        return row | {"state": membership.SILENT, "answers": False, **why}
    if not status.answered:
        return row | {"answers": True, "problem": status.problem}
    row |= report_document.write_fields(status.report, "disk", "wal_kept", "last_backup")
    row["lag_record"] = report_document.write_fields(status.report, "lag").get("lag", [])
    row |= {"answers": True, "state": picture.member.replication_state or picture.member.state, "primary": status.primary}
    if listed.get("role") == "leader" and picture.member.state == State.RUNNING and not status.primary:
        row["state"] = "read-only"
    if status.timeline:
        row["timeline"] = status.timeline
    if status.primary:
        return {key: value for key, value in row.items() if not key.endswith(("lag", "lsn"))}
    return row


def _silence(known: Reading, poll: MemberPoll, name: str, now: Instant) -> Document:
    """Says for how long a member has been unreachable. That may be a lower bound: it is polled only for a client."""
    if name not in poll.silent_since:
        return {}
    seconds = now - poll.silent_since[name]
    if name in poll.seen_lost:
        return {"silent_s": round(seconds)}
    cluster = known.picture.cluster
    of_member = (event for event in reversed(cluster.event_history.events) if event.member == name)
    last = next((event for event in of_member if event.what in (EventKind.JOINED, EventKind.GONE)), None)
    is_gone = last is not None and last.what == EventKind.GONE and cluster.member(name) is None
    if last is not None and is_gone and (gone_at := json_values.timestamp(last.at)[0]):
        seconds = max(seconds, (known.now - gone_at).total_seconds())
    return {"silent_s": round(seconds), "silent_at_least": True}


def _problems(
    cluster: Cluster, poll: MemberPoll, statuses: Statuses, reported: list[Mapping[str, object]]
) -> list[Mapping[str, object]]:
    """Lists the unreachable members, then the others' problems. Without a primary, "does not stream" is left out."""
    unreachable = [name for name in poll.silent_since if name in statuses or cluster.member(name) is None]
    has_no_primary = not any(status.primary for status in statuses.values())
    awaiting_primary = [
        member.name for member in cluster.members if has_no_primary and _only_lacks_upstream(cluster, member)
    ]
    others = [each for each in reported if each["member"] not in (*unreachable, *awaiting_primary)]
    subjects = {name: f"the agent of {name}" if name in poll.listening else name for name in unreachable}
    return [{"member": name, "problem": f"{subject} is unreachable"} for name, subject in subjects.items()] + others


def _only_lacks_upstream(cluster: Cluster, member: Member) -> bool:
    """Returns whether the only problem of a standby is that it does not stream."""
    is_sound = member.name != cluster.leader_name and member.state == State.RUNNING and not member.problems
    return is_sound and expectations.of_member(cluster, member).is_to_stream and not membership.is_streaming(member)
