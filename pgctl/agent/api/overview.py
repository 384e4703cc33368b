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
from pgctl.agent.api.members import Heard, answered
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

_OWN = ("name", "sentence", "reason", "since_s", "cycle_age_s", "job", "cut", "failsafe", "leaderless_s")
"""The fields of `/explain` that the overview includes."""


def all_statuses(snapshot: AgentSnapshot, heard: Heard, now: Instant, *, current: bool = False) -> Statuses:
    """The status of each member, this one included. `current`: its own WAL positions have just been read."""
    me, body = str(snapshot.view.me), api_status.status(snapshot, now, detailed=True, current=current)
    return {**heard.statuses, me: replace(schema.read_status(me, json.dumps(body, default=str)), live=True)}


def cluster_document(cluster: Cluster) -> Document:
    """Returns the document of `GET /cluster`, with the members' problems if they have any."""
    problems = _member_problems(pictures.draw(cluster))
    return documents.cluster(cluster) | ({"problems": problems} if problems else {})


def _member_problems(picture: Picture) -> list[Mapping[str, object]]:
    troubled = availability.problems_by_member(picture)
    return [{"member": name, "problem": problem} for name, found in troubled.items() for problem in found]


def last_leader(snapshot: AgentSnapshot) -> str:
    """The leader, or the last one if there is none."""
    return (snapshot.cluster and snapshot.cluster.leader_name) or snapshot.view.memory.of(Vacancy).former_leader or ""


def reading(snapshot: AgentSnapshot, heard: Heard, now: Instant, wall: Wall, *, current: bool = False) -> Reading:
    """What this member knows of the cluster, as input for the verdict."""
    view, cluster = snapshot.view, snapshot.cluster
    if cluster is not None and cluster.leader is None and (former := last_leader(snapshot)):  # Patroni records none
        cluster = cluster._replace(event_history=cluster.event_history._replace(reported=Reported(former)))
    answers = tuple(all_statuses(snapshot, heard, now, current=current).values())
    date = datetime.fromtimestamp(wall, UTC)
    found = Reading(
        snapshot.scope,
        date,
        cluster,
        None,
        answers,
        None,
        snapshot.etcd_members,
        heard.listening,
        dcs_poll_age=now - snapshot.dcs_polled_at,
        dcs=NOT_REPLICATED if snapshot.etcd_members else snapshot.dcs,
    )
    if api_status.known_cluster(snapshot, now) is not None and not view.dcs_problem:
        return found
    others = [each for each in heard.statuses.values() if each.answered]
    late = view.settings.loop_wait
    outage = others and all(each.dcs_unseen_for > late and each.report.cluster_unlocked for each in others)
    error = StoreUnreachable(f"{'the members' if outage else view.me} cannot read the DCS", detail=view.dcs_problem)
    return replace(
        found,
        cluster=None,
        last=cluster,
        store_error=error,
        etcd_members=(),
        dcs=NOT_REPLICATED,
        own_etcd=bool(snapshot.etcd_members),
    )


def _refused_since(snapshot: AgentSnapshot, heard: Heard) -> Instant | None:
    """When a primary was last seen: in the members' answers, else by a cycle. The DCS still lists a lost leader, so the
    moment when it became unreachable counts too.
    """
    leader, last = last_leader(snapshot), snapshot.writable_at
    if leader == snapshot.view.me or heard.refused_since is None:
        return min((at for at in (last, heard.silent_since.get(leader)) if at is not None), default=None)
    return heard.refused_since


def overview(
    snapshot: AgentSnapshot, heard: Heard, now: Instant, wall: Wall, may: str, *, current: bool = False
) -> Document:
    """The document of `/overview`. `may`: what the requester may do."""
    known = reading(snapshot, heard, now, wall, current=current)
    verdict, statuses = judge.judge(known), known.by_name
    cluster, found = snapshot.cluster, verdict.writes
    idle = not any(status.primary for status in statuses.values())
    since = _refused_since(snapshot, heard) if idle and not found.work else None

    def date(at: Instant) -> str:
        return datetime.fromtimestamp(wall - (now - at), UTC).isoformat(timespec="seconds")

    writes: Document = {"work": found.work, "why": found.why}
    if since is not None:
        leader = last_leader(snapshot)
        was_watched = heard.refused_since is not None or leader == snapshot.view.me or leader in heard.seen_lost
        writes |= {"since": date(since), **({} if was_watched else {"at_least": True})}
    explained = explanation_document.write(explain(snapshot, now))
    document: Document = {
        "scope": snapshot.scope,
        "name": snapshot.view.me,
        "unit": snapshot.view.host.unit or agent_advice.AGENT,
        "may": may,
        "verdict": judge.document(verdict),
        "writes": writes,
        "leader": last_leader(snapshot) or None,
        "leads": cluster is not None and cluster.leader is not None,
        "store_read": known.cluster is not None,
        "own": {key: explained[key] for key in _OWN},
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
    stored = documents.cluster(picture.cluster._replace(members=members))
    document |= {key: stored[key] for key in ("pause", "scheduled_switchover") if key in stored}
    if snapshot.cluster_read_at is not None:
        document["store_read_at"] = date(snapshot.cluster_read_at)
    document["standby_cluster"] = cluster.settings.standby_cluster is not None
    document["last_change"] = (
        event_text.document(cluster.event_history, change) if (change := judge.last_change(cluster)) else None
    )
    document["takeover"] = _takeover(cluster, heard, known, now)
    listed = {str(each["name"]): each for each in _mappings(stored["members"])}
    document["members"] = [
        _member(listed.get(name, {"name": name}), shown, statuses.get(name)) | _silence(known, heard, name, now)
        for name, shown in sorted(picture.members.items())
    ]
    document["problems"] = _problems(picture.cluster, heard, statuses, _member_problems(picture))
    return document


def _mappings(value: object) -> list[Mapping[str, object]]:
    return [each for each in value if isinstance(each, Mapping)] if isinstance(value, list) else []


def _takeover(cluster: Cluster, heard: Heard, known: Reading, now: Instant) -> Document:
    """Why each member could not take over (empty if it could), and `within_s`: when a lost leader's lease expires."""
    blockers = sorted(known.outcome.blockers.items())
    found: Document = {
        "members": [
            {"name": name, "why": blocker.text if blocker else ""}
            for name, blocker in blockers
            if name != cluster.leader_name
        ]
    }
    leader = cluster.leader_name or ""
    if leader in heard.silent_since and leader not in heard.listening:
        found["within_s"] = round(max(0.0, heard.silent_since[leader] + cluster.settings.ttl - now))
    return found


def _member(listed: Mapping[str, object], shown: MemberPicture, status: PeerStatus | None) -> Document:
    """The member's row of `/cluster`, with what the picture and its own answer add."""
    lags = {"lag": shown.lag.receive, "receive_lag": shown.lag.receive, "replay_lag": shown.lag.replay}
    found = dict(listed) | {key: "unknown" for key in lags if key in listed}
    found |= {key: lag for key, lag in lags.items() if lag is not None}
    if status is None or not answered(status):
        why = {"problem": status.problem} if status is not None and status.problem else {}
        return found | {"state": membership.SILENT, "answers": False, **why}
    if not status.answered:
        return found | {"answers": True, "problem": status.problem}
    found |= report_document.write_fields(status.report, "disk", "wal_kept", "last_backup")
    found["lag_record"] = report_document.write_fields(status.report, "lag").get("lag", [])
    found |= {"answers": True, "state": shown.member.replication_state or shown.member.state, "primary": status.primary}
    if listed.get("role") == "leader" and shown.member.state == State.RUNNING and not status.primary:
        found["state"] = "read-only"
    if status.timeline:
        found["timeline"] = status.timeline
    if status.primary:
        return {key: value for key, value in found.items() if not key.endswith(("lag", "lsn"))}
    return found


def _silence(known: Reading, heard: Heard, name: str, now: Instant) -> Document:
    """Says for how long a member has been unreachable. That may be a lower bound: it is polled only for a client."""
    if name not in heard.silent_since:
        return {}
    seconds = now - heard.silent_since[name]
    if name in heard.seen_lost:
        return {"silent_s": round(seconds)}
    cluster = known.picture.cluster
    of_member = (event for event in reversed(cluster.event_history.events) if event.member == name)
    last = next((event for event in of_member if event.what in (EventKind.JOINED, EventKind.GONE)), None)
    is_gone = last is not None and last.what == EventKind.GONE and cluster.member(name) is None
    if last is not None and is_gone and (gone_at := json_values.timestamp(last.at)[0]):
        seconds = max(seconds, (known.now - gone_at).total_seconds())
    return {"silent_s": round(seconds), "silent_at_least": True}


def _problems(
    cluster: Cluster, heard: Heard, statuses: Statuses, reported: list[Mapping[str, object]]
) -> list[Mapping[str, object]]:
    """Unreachable members, then the problems of the others. "Does not stream" is left out while there is no primary."""
    lost = [name for name in heard.silent_since if name in statuses or cluster.member(name) is None]
    gone = not any(status.primary for status in statuses.values())
    waiting = [member.name for member in cluster.members if gone and _only_lacks_upstream(cluster, member)]
    others = [each for each in reported if each["member"] not in (*lost, *waiting)]
    subjects = {name: f"the agent of {name}" if name in heard.listening else name for name in lost}
    return [{"member": name, "problem": f"{subject} is unreachable"} for name, subject in subjects.items()] + others


def _only_lacks_upstream(cluster: Cluster, member: Member) -> bool:
    """Returns whether the only problem of a standby is that it does not stream."""
    is_sound = member.name != cluster.leader_name and member.state == State.RUNNING and not member.problems
    return is_sound and expectations.of_member(cluster, member).is_to_stream and not membership.is_streaming(member)
