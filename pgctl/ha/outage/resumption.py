"""This module decides whether the last leader may lead again while the DCS is still away. It does no I/O.

It extends the proof in `failsafe`, where a lease that has ended is never extended. Here the last leader L *resumes*: it
gets a new lease from the members' promises, and continues its own timeline. No other member ever leads without the DCS.

Invariant: if L resumes, no other member has been the leader since L last was, none becomes the leader while the new lease
lasts, and the synchronous standbys of L still enforce what `/sync` says.

Proof. Each member keeps a *leader record* in its data directory, so that it outlasts a boot (`leader_records`). It names the
leader, and has a checksum of `/failsafe`, `/sync`, `/config` and `/promotion`. A member *vouches* for L if its promise
comes with the checksum that the record of L expects. L resumes only if all members in its record vouch in one round.

1. The record of L is current. L writes it as a primary with the lock, once it has read its own writes of `/failsafe` and
   `/sync`. It removes the record from its disk before it changes either key, and before it resigns. So L asks every member
   that may be listed, and starts its server with names under which the present `/sync` was decided (`sync.next_step`).

2. No listed member has led, or tried to, since it last saw L hold the lock. A member removes its record from its disk before
   it requests the lock or writes `/sync`, so a lost answer changes nothing. It writes a record only from a reading that has
   a leader. If that has the same checksum again, then L holds the lock again, and no member was promoted meanwhile. A
   reading that lags could pretend that, so an agent does not write the same record again for a TTL.

3. No unlisted member has led, because none may (`failsafe`, 1).

4. No member leads afterwards. The promises last as long as the new lease, as in every round. But a member may have won an
   election before its promise, and stalled until after it, while L has made commits and could change no key. So a member
   neither requests the lock nor writes `/sync` if it has made a promise since its cycle began, and a position from before
   the end of a promise is no vote. A member that has forgotten its promises in a boot waits a TTL while L may resume.

5. The data of L are the ones that the members follow. They have the recorded system identifier and timeline, and no listed
   member reports a later timeline or more WAL. No timeline is opened, because only the DCS can reserve its number.

An outage may begin in the middle of a change, so that L has no record, or a member an older one. But a round that extends
the lease proves that L is the leader, as the lock does. So L then records everybody whom it asks, the names in effect,
which enforce `/sync` whether or not a write has arrived, and the checksum that each member has now. From that round on, 1
and 2 hold again: the last other member to hold the lock could get its record back only after yet another had held it.

A new agent of L need not resume if it finds the primary running under its predecessor's fence (`may_inherit_lease`). The
fence's deadline is that agent's lease, which has not ended, and by 1 the record says whom it would have asked. So the new
agent is in the state of a leader that has not read the DCS for a moment, and ordinary promises are enough.

The premises are those of `failsafe`, and these, which `docs/reference/data-safety.md` names for operators:

* No operator overrules `/failsafe` unseen by all of its members, as by turning failsafe mode off, or with an empty DCS.
* The record is current: a disk keeps what was flushed, and another program that manages the member leaves a trace
  (`agent.predecessor`). Otherwise only the other members' checksums and WAL show that it is outdated. So L does not resume
  if it is listed alone, or if its list has Patroni, which keeps no record.

A round binds the members even if it fails. So L first asks for their status, and lets an election go first if any of them
reaches the DCS: a leader with the DCS can replace a lost standby, and L cannot.
"""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from pgctl.ha.failover import superseded
from pgctl.ha.replication import own_data
from pgctl.ha.types.effects import AskPeers, StartJob
from pgctl.ha.types.jobs import StartPrimary
from pgctl.ha.types.view import View
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, Phase, ServerState, WalEnd
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.primitives.units import Instant, show_list

_DOUBT = "cannot rule out that there was another leader since"


class FreeElection(NamedTuple):
    """The last leader remembers since when all members have been back, and free to elect another."""

    since: Instant | None = None
    seen_at: Instant = Instant(0)


class RefusedRound(NamedTuple):
    """The last leader remembers when a round has failed although all members seemed ready, and why."""

    at: Instant | None = None
    reason: str = ""


def may_inherit_lease(record: LeaderRecord | None, server: ServerState) -> bool:
    """Returns whether a new agent continues the lease that its predecessor has armed the fence for.

    A leader releases its lock only once its primary has stopped, so a running primary shows that it has not.
    """
    if record is None or not record.is_leaders or server.phase is not Phase.PRIMARY:
        return False
    return (server.system_identifier, server.timeline) == (record.identifier, record.timeline)


def may_resume(record: LeaderRecord | None) -> bool:
    """Returns whether the owner of that record could resume at some time. The others must then not count it out."""
    return record is not None and record.is_leaders and record.permits_resumption


def is_wanted(view: View) -> bool:
    """Returns whether this member was the last leader, and has neither a lease nor the DCS."""
    was_last_leader = view.leader_record is not None and view.leader_record.is_leaders
    has_no_lease = view.lease.seconds_left(view.now) <= 0
    is_left_alone = view.running is not None or view.settings.pause or view.server.restored_to
    return was_last_leader and has_no_lease and view.cluster is None and not is_left_alone


def members_to_ask(view: View) -> AskPeers | None:
    """Returns the question that shows whether a round could succeed, if this member wants to resume."""
    record = view.leader_record
    return AskPeers(record.others) if record is not None and may_resume(record) and is_wanted(view) else None


def obstacle(view: View) -> str | None:
    """Returns why the last leader cannot resume now, or None if it can."""
    record = view.leader_record
    if record is None or not is_wanted(view):
        return "this member is not the last leader, or still has a lease"
    return next(chain(_lasting_obstacles(view, record), _local_obstacles(view), _obstacles_in_wal(view, record)), None)


def objectors(view: View) -> tuple[str, ...]:
    """Returns the members that do not vouch for this one, and cannot be about to read that it holds the lock."""
    expected = view.leader_record.expected_states if view.leader_record is not None else {}
    decided = (peer for peer in view.peers or () if peer.has_probed and (peer.primary or peer.report.cluster_unlocked))
    return tuple(peer.name for peer in decided if peer.report.vouches_for != expected.get(peer.name))


def _lasting_obstacles(view: View, record: LeaderRecord) -> Iterator[str]:
    if record.without_record:
        yield f"the agent of {show_list(record.without_record)} is Patroni, which keeps no record of the last leader"
    if record.objectors:
        yield f"{show_list(record.objectors)} {_DOUBT}"
    if not record.others:
        yield "no other member could confirm that it was the last leader"
    if not view.settings.failsafe_mode or view.settings.synchronous != record.sync.active:
        yield "its copy of the cluster's settings is missing or outdated"


def _local_obstacles(view: View) -> Iterator[str]:
    if view.host.watchdog_error:
        yield f"its watchdog cannot be used: {view.host.watchdog_error}"
    if objection := superseded.objection(view, (StartJob(StartPrimary()),)):
        yield objection
    refused = view.recall(RefusedRound)
    if refused.at is not None and view.since(refused.at) < view.settings.ttl / 2:  # which is longer than a cycle
        yield f"not all members have promised ({refused.reason})"


def _obstacles_in_wal(view: View, record: LeaderRecord) -> Iterator[str]:
    """Yields what speaks against the data here, by themselves or by the members' answers."""
    end = end_of_wal(view)
    if end is None:
        yield "the end of its WAL is not known yet"
        return
    if (view.server.system_identifier, end.timeline) != (record.identifier, record.timeline) or view.server.to_recover:
        yield "its data are not those that it had as the leader"
    answers = {peer.name: peer for peer in view.peers or ()}
    absent_first = sorted(record.expected_states, key=lambda name: name in answers and answers[name].has_probed)
    for name in absent_first:  # only the first obstacle is shown, and those of the others may pass by themselves
        if why := _why_member_objects(view, record, end, answers.get(name)):
            yield f"{name} {why}"


def _why_member_objects(view: View, record: LeaderRecord, end: WalEnd, peer: PeerStatus | None) -> str | None:
    if peer is None or not peer.has_probed:
        return "does not answer"
    if peer.primary or peer.report.vouches_for != record.expected_states[peer.name]:
        return _DOUBT
    peers_end = peer.report.end_of_wal
    if peers_end is None:
        return "does not know yet where its WAL ends"
    # An incomplete record at the end of the WAL holds no commit.
    ends_in_next_record = peers_end < WalEnd(end.timeline, view.server.next_record_end or end.lsn)
    return None if peers_end <= end or ends_in_next_record else f"has WAL that {view.me} lacks"


def end_of_wal(view: View) -> WalEnd | None:
    """Returns where the WAL of the standby or the stopped server here ends, or None if that is unknown.

    A standby that has just started shows only what it has replayed. If it holds its replay back, its files must tell the
    rest, because it may not know more for hours.
    """
    server = view.server
    if server.phase is not Phase.STANDBY or server.wal_end == UNKNOWN_END:
        return None if server.wal_end == UNKNOWN_END else server.wal_end
    is_known = server.awaits_wal or server.receive_lsn is not None or server.apply_delay or server.replay_paused
    return max(filter(None, (own_data.wal_end(view), server.wal_end)), default=None) if is_known else None


def free_election(view: View) -> FreeElection:
    """Returns the memory of the members' chance to elect another leader, with the answers of this cycle."""
    # A member is not free while it is bound, or while it still sees the leader lock.
    if obstacle(view) is not None or any(
        peer.failsafe or peer.may_lead_in or peer.report.cluster_unlocked is False for peer in view.peers or ()
    ):
        return FreeElection()
    last = view.recall(FreeElection)
    is_continued = view.since(last.seen_at) < view.settings.ttl
    return FreeElection(view.began(last.since if is_continued else None), view.now)


def time_for_election(view: View) -> float:
    """Returns the seconds that the members with the DCS have left to elect another leader, once none is bound."""
    ttl = view.settings.ttl
    if not any(peer.can_use_dcs(ttl) for peer in view.peers or ()):
        return 0.0
    return max(0.0, ttl - view.since(free_election(view).since))
