"""Draws the picture of a cluster: the state and lag of each member, which every view and check then reads. Pure.

There are two sources. A member's *answer* to a status request is as old as its last cycle, and its WAL positions are
current. Its *key* in the DCS outlives the member by a `ttl`. So an answer takes precedence over a key, and a key is not
trusted if its member was asked and gives no sign of life. What no source shows is None.

Keys are written at different moments, and the difference between their positions is mostly the WAL of the time between. So a
lag is known only from two positions of the same moment: those of two answers, those in one key, or those in the DCS key
`/status`, where the leader writes its own position (`optime`) together with that of each replication slot.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from pgctl.model.failover import data_assessment
from pgctl.model.members.member import Member, MemberName, Role, State, slot_name
from pgctl.model.overview import expectations
from pgctl.model.overview.expectations import Expected
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.wal import lsns

if TYPE_CHECKING:  # `pgctl list` in a pipe asks no member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus

    Answers = Mapping[str, PeerStatus]

UNKNOWN = "unknown"


class Source(StrEnum):
    """This says where a member's state comes from. The values are published."""

    ANSWER = "answer"
    DCS = "dcs"
    NONE = "none"


class WalLag(NamedTuple):
    """A standby has yet to receive, and to replay, so many bytes of the leader's WAL."""

    receive: int | None = None
    replay: int | None = None
    at_least: int = 0
    """A lower bound of what it has not flushed, however much time lay between the answers. Alerts may use only this."""


class MemberPicture(NamedTuple):
    """This is what is known of one member. `member` is its key, with what the answers have added."""

    member: Member
    source: Source
    age: float | None = None
    """The state is at most so many seconds old."""
    streams: bool | None = None
    lag: WalLag = WalLag()
    expected: Expected = Expected.STREAMS
    upstream: str | None = None
    """The member from which it is to stream."""

    @property
    def name(self) -> str:
        return self.member.name

    @property
    def lacks_stream(self) -> bool:
        """Whether its server is known to run without the stream that is expected of it."""
        return self.member.state == State.RUNNING and self.expected.is_to_stream and self.streams is False

    @property
    def is_unreachable(self) -> bool:
        """Whether it gives no sign of life. One that cannot be asked, for lack of an address, may be listed as streaming."""
        return self.source is Source.NONE and not (self.streams and not self.member.api_url)


class Picture(NamedTuple):
    """What is known of a cluster. `cluster` has the members that have a key, and `members` also those without one."""

    cluster: Cluster
    members: Mapping[str, MemberPicture]
    last_leader: str
    """This member is the leader, or was the last one. It is empty if that is unknown."""
    is_led: bool
    """`last_leader` is known to be the leader still."""

    @property
    def standbys(self) -> list[MemberPicture]:
        """All members but the leader, also those without a key."""
        return [member for member in self.members.values() if member.name != self.cluster.leader_name]

    @property
    def lacking_stream(self) -> list[str]:
        """The running standbys that should stream and do not. While the leader's server is down, none can."""
        has_upstream = membership.is_leading(self.cluster.leader_member)
        return [standby.name for standby in self.standbys if has_upstream and standby.lacks_stream]

    @property
    def answering_followers(self) -> list[str]:
        """The standbys that have answered, and stream from the last leader itself. A key may outlast the stream by a ttl."""
        answering = (standby for standby in self.standbys if standby.source is Source.ANSWER and standby.streams)
        stopped_relays = [standby.name for standby in self.standbys if membership.is_down(standby.member)]
        return [standby.name for standby in answering if standby.upstream in (self.last_leader, *stopped_relays)]

    @property
    def streaming_without_primary(self) -> list[str]:
        """The standbys that stream from a primary, although no member is one."""
        cluster = self.cluster
        has_primary = cluster.leader_member is not None or any(member.role == Role.PRIMARY for member in cluster.members)
        if has_primary or cluster.settings.standby_cluster is not None:
            return []
        # Of a member without a key it is unknown from which member it streams.
        direct = (member for member in cluster.members if cluster.member(member.tags.replicatefrom or "") is None)
        return [member.name for member in direct if self.members[member.name].streams]

    def dependents(self, name: str) -> list[str]:
        """Returns the standbys that stream from this member, directly or through others."""
        chain = [name]
        for upstream in chain:  # the loop also visits the followers that it appends
            followers = (standby.name for standby in self.standbys if standby.upstream == upstream)
            chain += [follower for follower in followers if follower not in chain]
        return sorted(chain[1:])

    def without_wal(self, among: Collection[str]) -> set[str]:
        """Returns those of these standbys that get no WAL, not even from an archive, and all that stream from them."""
        idle = [name for name in self.lacking_stream if name in among and not self.members[name].member.replication_state]
        return {*idle, *(dependent for name in idle for dependent in self.dependents(name))}

    def may_be_delayed(self, answer: PeerStatus) -> bool:
        """Returns whether a standby of Patroni looks like a delayed one: it is never promoted, and has WAL to replay."""
        standby = self.members[answer.name]
        # `Expected.UNKNOWN` is a standby of Patroni that does not stream, perhaps because it is delayed.
        has_unreplayed_wal = standby.expected is Expected.UNKNOWN or (answer.received or 0) > (answer.replayed or 0)
        return answer.patroni and standby.member.tags.nofailover and has_unreplayed_wal

    def state(self, name: str) -> str:
        """Returns a member's state as the tables show it."""
        picture = self.members[name]
        return membership.SILENT if picture.source is Source.NONE else shown_state(self.cluster, picture.member)


def draw(
    cluster: Cluster, asked: Iterable[PeerStatus] = (), listening: Collection[str] = (), *, dcs_answers: bool = True
) -> Picture:
    """Returns the picture from a reading of the DCS, and from the members that were `asked` after it.

    The servers in `listening` accept connections, although their agents gave no answer. If `dcs_answers` is false,
    `cluster` is an earlier reading of unknown age, which only says who the members are and who was the leader.
    """
    statuses = {status.name: status for status in asked}
    answers = {name: status for name, status in statuses.items() if status.answered}
    if not dcs_answers:
        cluster = _with_configuration_from_answers(cluster, answers)
    member_keys = {str(member.name): member for member in cluster.members}
    last_leader = _last_to_lead(cluster)
    known_members = membership.with_silent(cluster)
    if not dcs_answers:
        cluster = _with_leader_from_answers(cluster, answers)

    def is_key_trusted(name: str) -> bool:
        """Returns whether the key of a member that gave no answer may still describe it."""
        was_asked = name in statuses and not statuses[name].is_cut_short
        caller_may_be_partitioned = not answers  # that no agent answers says little about the members
        rejects_credentials = was_asked and statuses[name].refused  # so its agent runs
        may_be_alive = not was_asked or rejects_credentials or name in listening or caller_may_be_partitioned
        return dcs_answers and name in member_keys and may_be_alive

    members: dict[str, MemberPicture] = {}
    for member in known_members:
        if member.name in answers:
            picture = _picture_from_answer(cluster, member, answers)
        elif is_key_trusted(member.name):
            picture = _picture_from_key(cluster, member, answers)
        else:
            # A lost host stays in pg_stat_replication for a while. So that counts only if no better sign was missed.
            status = statuses.get(member.name)
            seems_lost = member.conn_url or (dcs_answers and member.api_url and not (status and status.unserved))
            is_listed = not seems_lost and _is_listed_as_streaming(cluster, member.name, answers)
            picture = MemberPicture(member, Source.NONE, streams=is_listed or None)
        members[member.name] = _with_expectations(cluster, picture, member, answers.get(member.name))
    updated_cluster = cluster._replace(members=tuple(members[name].member for name in member_keys))
    # Without the DCS only the leader's own answer shows that it still leads.
    is_led = cluster.leader is not None and (dcs_answers or cluster.leader_name in answers)
    return Picture(updated_cluster, members, last_leader=cluster.leader_name or last_leader, is_led=is_led)


def _last_to_lead(cluster: Cluster) -> str:
    """Returns the last leader that the DCS records, or a member that was evidently promoted since and could not record it.

    A recovery claims a timeline too, so without `/sync` a claim is no proof, and the rules do not go by it.
    """
    name = membership.last_leader(cluster)
    claim = cluster.timeline_claim
    if cluster.leader is not None or cluster.sync.leader or claim.timeline <= cluster.history.timeline:
        return name
    recorded = cluster.member(name)
    claimant = cluster.member(claim.member)
    has_given_way = recorded is not None and recorded.role == Role.REPLICA
    may_have_led = claimant is None or (claimant.state != State.RESTORED and (claimant.timeline or 0) >= claim.timeline)
    return claim.member if has_given_way and may_have_led else name


def _with_expectations(
    cluster: Cluster, picture: MemberPicture, member_key: Member, answer: PeerStatus | None
) -> MemberPicture:
    """Returns the member's picture with whether it is expected to stream, and from which member."""
    # Only the positions in the key show whether a standby of Patroni has asked its upstream for WAL yet.
    with_stored_positions = picture.member._replace(receive_lsn=member_key.receive_lsn, replay_lsn=member_key.replay_lsn)
    expected = expectations.of_member(cluster, with_stored_positions, answer)
    return picture._replace(expected=expected, upstream=expectations.upstream(cluster, member_key))


def role(cluster: Cluster, name: str) -> str:
    """Derives `leader`, `standby_leader`, `sync_standby`, `quorum_standby` or `replica`, ignoring the member's own role."""
    if name == cluster.leader_name:
        return "standby_leader" if cluster.settings.standby_cluster is not None else "leader"
    if cluster.settings.synchronous and cluster.sync.is_standby(name):
        return "quorum_standby" if cluster.settings.synchronous_mode is SyncMode.QUORUM else "sync_standby"
    return "replica"


def shown_state(cluster: Cluster, member: Member) -> str:
    """Returns the state for display. `streaming` says more than `running`, also of a standby leader."""
    return member.replication_state if member.replication_state and role(cluster, member.name) != "leader" else member.state


def is_overdue(cluster: Cluster, answer: PeerStatus) -> bool:
    """Returns whether an answer is older than a cycle may take, as when the agent's loop hangs."""
    probe_age_s = answer.report.looked_age_s or 0.0
    # If the DCS hangs, the cycle that the answer is from has waited for it, and now the next one does.
    readings = 2 if answer.report.cluster_unlocked else 1
    return probe_age_s > cluster.settings.loop_wait + readings * cluster.settings.retry_timeout


def is_unobserved(cluster: Cluster, answer: PeerStatus) -> bool:
    """Returns whether the state in an answer cannot be trusted, because it rests neither on a recent cycle nor on a query.

    An agent that has found its server hanging reports the state "unknown" and has slow cycles. So its last probe may be
    older than usual, up to twice the `ttl`.
    """
    report = answer.report
    if answer.state and not answer.has_probed:  # the agent has not finished its first cycle
        return True
    server_hangs = answer.state == UNKNOWN and (report.looked_age_s or 0.0) <= 2 * cluster.settings.ttl
    was_just_queried = bool(report.current_lsn) and answer.state == State.RUNNING
    return is_overdue(cluster, answer) and not was_just_queried and not server_hangs


def _with_configuration_from_answers(last_reading: Cluster, answers: Answers) -> Cluster:
    """Returns the last reading with the members' present tags and pending restarts."""

    def as_answered(member: Member) -> Member:
        if (answer := answers.get(member.name)) is None:
            return member
        if answer.state != State.RUNNING:  # only a running server knows what is pending
            return member._replace(tags=answer.tags)
        return member._replace(
            tags=answer.tags,
            pending_restart=bool(answer.report.pending_restart),
            pending_restart_reason=answer.report.pending_restart_reason or (),
        )

    return last_reading._replace(members=tuple(map(as_answered, last_reading.members)))


def _with_leader_from_answers(last_reading: Cluster, answers: Answers) -> Cluster:
    """Returns the last reading with the leader that the answers show. The former leader stays unless they contradict it.

    The WAL positions in `/status` are dropped, because their age is unknown.
    """
    leader_names = [name for name, answer in answers.items() if answer.primary or answer.role == Role.STANDBY_LEADER]
    leader = last_reading.leader
    if leader_names and last_reading.leader_name not in leader_names:
        leader = Leader(MemberName(leader_names[0]), Revision(0))  # not read from the DCS, so it has no revision
    elif not leader_names and last_reading.leader_name in answers:
        leader = None
    identifier = last_reading.initialize or next((answer.identifier for answer in answers.values() if answer.identifier), "")
    status = Status(retain_slots=last_reading.status.retain_slots, retain_members=last_reading.status.retain_members)
    return last_reading._replace(leader=leader, initialize=identifier, status=status)


def _picture_from_answer(cluster: Cluster, member_key: Member, answers: Answers) -> MemberPicture:
    """Returns the picture of a member that has answered. Its answer replaces the state and the positions in its key."""
    answer = answers[member_key.name]
    replication_state = None if is_overdue(cluster, answer) else answer.report.replication_state
    member = member_key._replace(
        role=answer.role,
        state=UNKNOWN if is_unobserved(cluster, answer) else answer.state,
        timeline=answer.timeline or member_key.timeline,
        xlog_location=answer.lsn,
        receive_lsn=answer.received,
        replay_lsn=answer.replayed,
        replication_state=replication_state or None,
    )
    streams = _streams(cluster, member, answers, has_own_replication_state=replication_state is not None)
    age = answer.report.looked_age_s or 0.0
    if _has_old_positions(answer):
        lag = WalLag(at_least=_lag_from_dcs(cluster, member).at_least)
    else:
        lag = _lag_from_answers(cluster, answer, answers)
    return MemberPicture(_with_replication_state(member, streams), Source.ANSWER, age=age, streams=streams, lag=lag)


def _picture_from_key(cluster: Cluster, member: Member, answers: Answers) -> MemberPicture:
    # The key of a server that hangs still says "running", but lacks the fields that come from a query.
    was_queried = bool(member.replication_state or member.xlog_location)
    streams = _streams(
        cluster, member, answers, has_own_replication_state=was_queried and not membership.omits_stream(member)
    )
    return MemberPicture(
        _with_replication_state(member, streams),
        Source.DCS,
        age=cluster.settings.ttl,
        streams=streams,
        lag=_lag_from_dcs(cluster, member),
    )


def _streams(cluster: Cluster, member: Member, answers: Answers, *, has_own_replication_state: bool) -> bool | None:
    """Returns whether a member streams, or None if that is unknown.

    If the member does not report that itself, pg_stat_replication of the other members decides. A row on any of them
    proves a stream, but only the member's upstream can show that there is none.
    """
    if has_own_replication_state or member.state != State.RUNNING or member.role == Role.PRIMARY:
        return membership.is_streaming(member)
    if member.name == cluster.leader_name:
        return None  # its upstream is in another cluster
    if _is_listed_as_streaming(cluster, member.name, answers):
        return True
    upstream = answers.get(expectations.upstream(cluster, member) or cluster.leader_name or "")
    return False if upstream is not None and _knows_its_standbys(cluster, upstream) else None


def is_unknown_to_upstream(cluster: Cluster, member: Member, answers: Answers) -> bool:
    """Returns whether the member that a standby is to follow has listed its streams, and none goes to that standby."""
    upstream = answers.get(expectations.upstream(cluster, member) or "")
    if upstream is None or not _knows_its_standbys(cluster, upstream):
        return False
    return not _is_listed_as_streaming(cluster, member.name, {upstream.name: upstream})


def _is_listed_as_streaming(cluster: Cluster, name: str, answers: Answers) -> bool:
    """Returns whether pg_stat_replication of any member shows a stream to the named one."""
    upstreams = (answer for answer in answers.values() if _knows_its_standbys(cluster, answer))
    senders = (row for answer in upstreams for row in answer.report.replication or ())
    return any(row.state == "streaming" and sync.is_shown_as(name, row.application_name) for row in senders)


def _knows_its_standbys(cluster: Cluster, answer: PeerStatus) -> bool:
    """Returns whether the agent has lately read pg_stat_replication. A server that it cannot query may still send WAL."""
    return answer.has_listed_standbys and not is_overdue(cluster, answer) and not _has_old_positions(answer)


def _with_replication_state(member: Member, streams: bool | None) -> Member:
    return member._replace(replication_state="streaming") if streams and not member.replication_state else member


def _lag_from_answers(cluster: Cluster, standby: PeerStatus, answers: Answers) -> WalLag:
    """Returns the lag of a standby that has answered. The leader's position in the DCS is older, and gives a lower bound."""
    if standby.name == cluster.leader_name or standby.primary or not standby.lsn:
        return WalLag()
    leader = answers.get(cluster.leader_name or "") or next((answer for answer in answers.values() if answer.primary), None)
    received = data_assessment.received_lsn(standby, leader)
    at_least = lsns.lag(cluster.status.optime, _stuck_flush_lsn(standby, leader) or received)
    if leader is None or not leader.lsn or _has_old_positions(leader):
        return WalLag(at_least=at_least)
    replay = lsns.lag(leader.lsn, standby.replayed) if standby.replayed else None
    return WalLag(receive=lsns.lag(leader.lsn, received), replay=replay, at_least=at_least)


def _stuck_flush_lsn(standby: PeerStatus, leader: PeerStatus | None) -> int | None:
    """Returns the position that the standby has last confirmed to the leader, if its replay waits there for a flush.

    A standby also counts the WAL that it has only written, so its own position hides a disk that does not flush.
    """
    sender = leader.sender_to(standby.name) if leader else None
    if sender is None or sender.flush_lsn is None or standby.replayed is None:
        return None
    return sender.flush_lsn if 0 <= sender.flush_lsn - standby.replayed < lsns.WAL_PAGE else None


def _has_old_positions(answer: PeerStatus) -> bool:
    """Returns whether the agent could not query its server for this answer, and has sent the positions of its last cycle."""
    return answer.report.is_detailed and not answer.report.current_lsn and bool(answer.report.looked_age_s)


def _lag_from_dcs(cluster: Cluster, member: Member) -> WalLag:
    """Returns the lag as of the leader's last write of `/status`.

    A standby's key may be older than that. So it proves which WAL the standby has, and only its slot shows which it lacks.
    """
    leader_lsn = cluster.status.optime
    received = max(member.receive_lsn or 0, member.replay_lsn or 0) or member.xlog_location
    if member.name == cluster.leader_name or not leader_lsn or not received:
        return WalLag()
    # The last primary may have written more than it has published. And one that stops publishes the end of its WAL beside
    # the positions that its slots had before.
    if not membership.is_leading(cluster.leader_member):
        return WalLag()
    # The leader's slot follows only a standby that streams from the leader itself. A key from before the leader's promotion
    # does not show that: without its agent, the standby may still stream through the former leader.
    is_outdated = 0 < (member.timeline or 0) < cluster.history.timeline
    is_direct = member.tags.replicatefrom in (None, cluster.leader_name)
    uses_slot = membership.is_streaming(member) and is_direct and not is_outdated
    confirmed = cluster.status.slots.get(slot_name(member.name)) if uses_slot else None
    if confirmed is None and received != leader_lsn:  # one key is older than the other, and so may hide a lag
        return WalLag()
    receive = lsns.lag(leader_lsn, max(received, confirmed or 0))
    if not member.replay_lsn:
        return WalLag(receive=receive, at_least=receive)
    # The replay lag is the receive lag plus the backlog in the standby's key, but no more than its replay position allows.
    unreplayed = received - member.replay_lsn
    replay = min(receive + unreplayed, lsns.lag(leader_lsn, member.replay_lsn))
    return WalLag(receive=receive, replay=replay, at_least=receive)
