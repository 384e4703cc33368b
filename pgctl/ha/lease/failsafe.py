"""This module decides on failsafe mode, in which a leader continues without the DCS. It does no I/O.

A leader that cannot renew its lease asks the members in `/failsafe` for a *promise* not to take over. If all of them accept
in one *round* of requests, the leader extends its lease by itself. A member is *bound* while its promise lasts.

Invariant: while a member believes that it is the leader by promises, no other member creates the leader key.

Proof. A lease is the DCS's promise to give the key to no other member before the lease ends. When the DCS is unreachable,
the leader gets the same promise from every member that could take the key.

1. Who may take the key. With `failsafe_mode` on and `/failsafe` not empty, only a member that it lists acquires the lock.
   That write is conditional on the revisions of `/failsafe` and `/config`, so the member is still listed at that instant.
   No timeout and no answer lifts this. If the listed members are lost, an operator turns failsafe mode off.

2. Who is asked. Only the leader writes `/failsafe`, always by compare-and-set. A new leader writes it once even if nothing
   has changed, so that a delayed write of a former leader is rejected. `Topology` holds the stored value from then on. It
   also holds the members of each write with an unknown outcome, until the key's revision has changed. All of these are
   asked. Until the first write is known to be applied no member is asked, and leadership ends with the lease.

   Another member may lead as soon as a lease has ended. So a leader counts as new unless it is seen to have the lock again
   before its promises end. A lease that has ended is never extended, but `resumption` may give its leader a new one.

3. What is promised. A member that accepts at time t does not create or take over the leader key before t + TTL, or longer if
   its own TTL is longer. The leader sends the TTL that it has put into `/status` (`promise_ttl`), and changes that only
   while it holds the lock. `agent.shared.failsafe_promise` keeps promises and attempts to acquire the lock apart: no promise
   is made during an attempt or while the lock is held, and no attempt while a promise lasts. An attempt whose answer was
   lost may still create the key later. But the member does not act on that key, because reclaiming it is an attempt too.

   A file in the run directory keeps the promise across a restart of the agent. After a boot that file proves nothing, so
   the member waits for the TTL in `/status`, whatever `/config` says by now (`longest_promise`). It need not wait if the
   last leader that this agent has seen answers that it is no longer the leader (`has_former_leader_given_up`). Promises to
   earlier leaders had ended before that one could take the key, its own leadership is over, and any later leader has asked
   this agent since it started. A leader that hands over gives that answer even if its agent ends (`agent.exit_switchover`).

4. What the leader believes. If all accept in a round that was sent at time s, each did so at s or later. So none takes the
   key before s + TTL, which is the new deadline. If one member refuses, is unreachable or replies too late, the deadline
   stays. A lost reply makes a member wait for up to a TTL, and does no other harm.

5. When the DCS comes back, the key may have expired there. The promises still last, so only the leader may create it again,
   or attach it to its present lease. Once that has succeeded, the DCS's deadline applies again. A renewal before that
   proves nothing, because it may renew a new lease that carries only the member key.

6. A promise ends early if its leader has resigned (`failsafe_handover`). The member notes its promise, then asks the leader,
   and ends the promise only if it has made no other since. The leader answers that it has resigned only while it holds no
   lease, and after its server has stopped. A lease that is not held is not extended, and the answers of a round are used in
   the cycle that asked. So no leadership ever rests on a promise that was made before that answer. What the member may have
   promised to another leader, or before its agent started, still binds it (`Promise.to_others_until`). A leader that has
   resigned never resumes.

The premises, which `docs/reference/data-safety.md` names for operators, and `tests/mutants/failsafe.pml` assumes:

* Clocks agree in their rates, as for every lease. The fence's margin covers the difference.
* No operator lets an unlisted member lead, by turning failsafe mode off or emptying the DCS, while a leader continues that
  this member cannot reach. One that it can reach is asked (`candidates.electorate`).
* The members run pgctl. Patroni promises for its own TTL, and forgets that in a restart.
* No write of `/status`, which is unconditional, arrives so late that the TTL was raised since, and is then lowered again.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import remote_primary
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.effects import AskMembers, ExtendLease
from pgctl.ha.types.view import ReadView, View
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Revision
from pgctl.model.stored.failsafe import HandoverReport, Ping, Promise, configured_ttl
from pgctl.model.wal import confirmed
from pgctl.model.wal.confirmed import ConfirmedWal
from pgctl.primitives.units import Instant

ASK_BELOW_TTL_SHARE = 2 / 3
"""The leader asks the members once less than this share of the TTL is left of its lease, so that a DCS which fails for a
second binds nobody. It then asks in every cycle, so that nearly all of the lease is left when an agent restarts."""
_QUICK_JOB = 3.0
"""Most starts and stops end within so many seconds."""
_FORMER_LEADER_ANSWERS_WITHIN = 2.0
"""Seconds within which a leader that has released the leader lock says so."""


class Topology(NamedTuple):
    """The leader remembers what it has written into `/failsafe`, because it must ask every member that may be listed."""

    stored: Mapping[str, str] | None = None
    """This maps the listed members to their API URLs. It is None until this leader has written the key."""
    unconfirmed: Mapping[str, str] = MappingProxyType({})
    """Writes with an unknown outcome have named these members, so they may be listed too."""
    written_upon: Revision | None = None
    """The last write expected the key to have this revision. It may still arrive as long as the key has it."""
    promised_until: Instant | None = None
    """The members' promises last until this time, and the leader has not been seen with the lock since it needed them."""
    ttl: float = 0.0
    """This is `failsafe_ttl` in `/status`, as last read or written, or a lower TTL, whose write may get no answer."""


def observe(view: View) -> Topology:
    """Returns the memory of `/failsafe` for this cycle. An unanswered write may still arrive until the key has changed."""
    cluster = view.cluster
    last = view.recall(Topology)
    lease = view.lease
    promises_end_at = lease.deadline if lease.failsafe else last.promised_until
    if promises_end_at is not None and view.now >= promises_end_at:  # even if it has the lock again by now (2)
        return Topology()
    if lease.failsafe:  # a leader by promises must keep asking the same members
        record = view.leader_record
        if last.stored is None and record is not None and record.is_leaders:
            last = Topology(record.members, ttl=record.failsafe_ttl)  # the keys were written under an earlier lease
        return last._replace(promised_until=lease.deadline)
    if lease.held:
        last = last._replace(promised_until=None)
    if cluster is None:
        return last
    if not view.leads or not view.settings.failsafe_mode:
        return Topology()
    last = last._replace(ttl=min(cluster.status.failsafe_ttl, view.settings.ttl))
    if last.written_upon is None or cluster.revision("failsafe") == last.written_upon:
        return last
    # The key has changed since the last write, so no earlier write can arrive any more, and the stored value is certain.
    return last._replace(stored=cluster.failsafe or None, unconfirmed={})


def after_failure(before: Topology, planned: Topology) -> Topology:
    """Returns what is known of `/failsafe` if a cycle that was to change it from `before` to `planned` was cut short.

    The planned write may or may not have been applied, so its members count as unconfirmed.
    """
    unconfirmed = dict(before.unconfirmed)
    write_was_planned = planned.stored is not before.stored
    if write_was_planned:
        unconfirmed.update(planned.stored or {})
    return before._replace(unconfirmed=unconfirmed, written_upon=planned.written_upon)


def topology_to_write(view: ReadView) -> dict[str, str]:
    """Returns `/failsafe` as the leader should write it, with itself and every member that has an API URL."""
    members = view.cluster.members
    api_urls: dict[str, str] = {member.name: member.api_url for member in members if member.api_url}
    return {**api_urls, view.me: view.host.api_url}


def is_needed(view: View) -> bool:
    """Returns whether this member is the leader, cannot read the DCS, and may continue by the members' promises."""
    return view.lease.held and view.cluster is None and not view.settings.pause and is_usable(view)


def is_time_to_ask(view: View, lease_left: float) -> bool:
    """Returns whether the leader should ask the members for their promises, with `lease_left` seconds left of its lease."""
    if view.lease.failsafe or view.recall(HandoverReport).is_under_way:
        return lease_left > 0
    return 0 < lease_left < ASK_BELOW_TTL_SHARE * view.settings.ttl


def is_in_a_hurry(view: View) -> bool:
    """Returns whether clients may wait for this cycle, while the DCS is not expected to answer.

    That holds in a handover, for a new agent in failsafe mode, and around a job that was begun without the DCS. Each of
    these passes, so a DCS that is only slow is read again.
    """
    if view.lease.held and view.recall(HandoverReport).is_under_way:
        return True
    if not view.memory.parts:
        return view.lease.inherited or (view.promise is not None and view.now < view.promise.until)
    job = view.job
    if job is None or not view.settings.failsafe_mode or not job.job.begun_without_dcs:
        return False
    return job.ended or view.since(job.started) < _QUICK_JOB


def is_usable(view: View) -> bool:
    """Returns whether failsafe mode is on, and `/failsafe` names this leader.

    The leader of a standby cluster accepts no writes, so it needs no promises.
    """
    if remote_primary.standby_cluster(view) is not None:
        return False
    return view.settings.failsafe_mode and view.recall(Topology).stored is not None and view.me in _possibly_listed(view)


def _possibly_listed(view: View) -> dict[str, str]:
    """Returns the API URL of each member that `/failsafe` lists, or may list after an unanswered write."""
    topology = view.recall(Topology)
    return {**(topology.stored or {}), **topology.unconfirmed}


def members_to_ask(view: View, successor: str = "") -> AskMembers:
    """Returns the request that asks all other members for their promise."""
    host = view.host
    ping = Ping(
        host.name,
        host.conn_url,
        host.api_url,
        slots=confirmed.highest(wanted_slots.positions(view), view.recall(ConfirmedWal).positions),
        ttl=promise_ttl(view),
        has_all_promises=view.lease.failsafe and not view.lease.inherited,
        successor=successor,
    )
    return AskMembers(other_members(view), ping)


def promise_ttl(view: View) -> float:
    """Returns the seconds for which this leader asks for promises (3). A stored record may lack them."""
    return view.recall(Topology).ttl or view.settings.ttl


def other_members(view: View) -> tuple[tuple[str, str], ...]:
    """Returns the name and API URL of each member that the leader must ask."""
    return tuple((name, url) for name, url in sorted(_possibly_listed(view).items()) if name != view.me)


def extend_lease(view: View) -> tuple[ExtendLease, ...]:
    """Returns the effect that extends the lease to one TTL after the members were asked. All of them must have accepted."""
    answers = view.failsafe_answers
    if answers is None:
        return ()
    return (ExtendLease(Instant(answers.sent + promise_ttl(view))),)


def should_await_renewal(view: View) -> bool:
    """Returns whether the leader should wait for the next renewal before it reclaims the leader lock.

    That is so if the DCS is back and the promises still last, but the lease in the DCS ends soon. A lock that is reclaimed
    now would end with that lease, and the primary would be stopped. The next renewal comes within a quarter of the TTL.
    """
    dcs_lease_end = view.lease.session
    earliest_safe_end = view.now + 2 * view.margin
    if not view.lease.failsafe or dcs_lease_end is None or view.lease.deadline <= earliest_safe_end:
        return False
    return dcs_lease_end < earliest_safe_end + view.settings.ttl / 4


def predates_end_of_promise(view: View, promise: Promise | None, now: Instant) -> bool:
    """Returns whether a promise has run out since the server was read, so that its WAL position cannot count as a vote."""
    if promise is None or promise.ping is None or promise.released:
        return False
    return (view.server.read_at or view.now) < promise.until <= now


def is_any_member_bound(view: View) -> bool:
    """Returns whether this member, or another that answers, has promised a leader in failsafe mode not to take over."""
    others_are_bound = any(peer.reachable and peer.failsafe is True for peer in view.peers or ())
    return promise_left(view) > 0 or (others_are_bound and not was_just_released(view))


def was_just_released(view: View) -> bool:
    """Returns whether this member's promise has ended within the last TTL, because its leader resigned.

    Other members may not have heard of the resignation, and still report that they are bound.
    """
    promise = view.promise
    return promise is not None and promise.released and view.since(promise.until) < view.settings.ttl


def leader_to_ask(view: ReadView) -> str | None:
    """Returns the leader that has this member's promise, if it may be asked to hand over.

    That leader's status must then be read, because only its resignation can end the promise early.
    """
    promise = view.promise
    if promise is None or promise.ping is None or view.cluster.leader is not None:
        return None
    # A handover may follow a request, or the standbys may request one for Consul's catalog or for waiting commits.
    may_hand_over = view.cluster.failover_request is not None or view.host.registers_service or promise.ping.successor
    promise_is_recent = view.now < promise.until or was_just_released(view)
    return promise.ping.name if may_hand_over and promise_is_recent else None


def promised_leader_status(view: View) -> PeerStatus | None:
    """Returns the answer of the leader that has this member's latest promise, if it was asked."""
    ping = view.promise.ping if view.promise is not None else None
    return None if ping is None else view.peer(ping.name)


def promise_left(view: View) -> float:
    """Returns the seconds for which this member has promised not to take over, or may have before its agent started."""
    promise = view.promise
    if promise is None or (_is_forgotten(promise) and has_former_leader_given_up(view)):
        return 0.0
    return max(0.0, promise.end(longest_promise(view)) - view.now)


def longest_promise(view: View) -> float:
    """Returns the seconds that a promise from before a boot can last. Patroni publishes no TTL."""
    published = view.last_read.status.failsafe_ttl if view.last_read is not None else 0.0
    return max(published, configured_ttl(view.settings))


def wait_after_boot(view: View, promise: Promise | None, now: Instant) -> float:
    """Returns the seconds for which this member may not take over, because it does not remember its promises."""
    if promise is None or not _is_forgotten(promise):
        return 0.0
    return max(0.0, promise.end(longest_promise(view)) - now)


def _is_forgotten(promise: Promise) -> bool:
    """Returns whether the host has rebooted, so that this member does not know what it has promised, or to which leader."""
    return promise.ping is None


def expects_early_release(view: View) -> bool:
    """Returns whether this member waits only because its host has rebooted, and that wait may end in a moment.

    The wait ends when the former leader answers that it is no longer the leader (`has_former_leader_given_up`).
    """
    waits_after_boot = view.promise is not None and _is_forgotten(view.promise)
    return waits_after_boot and vacancy.duration(view) < _FORMER_LEADER_ANSWERS_WITHIN


def has_former_leader_given_up(view: View) -> bool:
    """Returns whether the former leader answers that it is no longer the leader, not even in failsafe mode."""
    former_leader = view.peer(view.recall(Vacancy).former_leader)
    return former_leader is not None and former_leader.is_out_of_failsafe_mode
