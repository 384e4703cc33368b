"""This module decides on failsafe mode, in which a leader continues without the DCS. It does no I/O.

Invariant: while a member believes that it is the leader by promises, no other member creates the leader key.

Proof. The DCS's lease is a promise of one party: it gives the key to no other member before the lease ends. When the DCS
cannot be reached, the same promise is asked of every party that could take the key: the members that `/failsafe` names.

* Who may take the key. With `failsafe_mode` on, a member that a non-empty `/failsafe` does not name does not acquire the
  lock, and the key is taken on the revision of `/failsafe` and `/config` that this was judged by. So at any instant the
  members that may take the key are those that `/failsafe` names at that instant. The one exception (`is_topology_void`): there
  was no leader for a ttl, and all that it names answer, none of them a primary and none bound by a promise. A leader whose
  leadership rests on promises is named itself and would say so; without the DCS no other member can become one. One such
  answer is enough from a member that is sure of its promises (a pgctl agent, a ttl after a boot). Any other leader has asked
  that member in every round, so its leadership has ended with that member's promise, and one that has ended is not extended.
* Who is asked. The leader alone writes `/failsafe`, each time on the revision that it has read, and once in each term as the
  leader in any case, which voids what a former leader may still have on its way. `Topology` holds the value in the DCS after
  that, and every value written since whose answer is not known, until the key has moved past it: all of them are asked.
  Before the first write is known to be in place no member is asked, and leadership ends with the lease.
* What is promised. A member that accepts at t does not create or take over the leader key before t + ttl; the ttl is the
  longer of its own and the leader's (which the leader sends along). A promise and an attempt at the key exclude each other
  in one place (`agent.shared.failsafe_promise`): none is made while an attempt is under way or the leader lock is held, and
  no attempt is made while it stands. An attempt whose answer was lost may put the key in place later, but the member does
  not act on it: taking it over is an attempt too. The promise outlives the agent (a file in the run directory); after a
  boot, when the file proves nothing, the member does not acquire the leader lock for a ttl. It need not wait when the last
  holder of the key that this agent has seen answers that it is no longer the leader (`has_former_leader_given_up`): what was
  promised to others had ended before that one could take the key, its own term is over, and every later leader has asked
  this agent since it started. A leader that hands over gives that answer even if its agent is ending
  (`agent.exit_switchover`).
* What is believed. If all accept in one round, each did at some t >= sent, so none takes the key before sent + ttl, and that
  is the new deadline. One refusal, one unreachable member, one reply that comes too late: the deadline stays. Replies that
  are lost cost a member up to a ttl of waiting, and nothing else.
* When the DCS comes back, the key may have expired there. The promises still stand, so the leader alone may create it again
  (or put it on its present lease), and from that answer on its deadline is the DCS's. A renewal in between says nothing:
  what it renews may be a new lease, which carries the member key alone.
* A promise ends early if its leader has resigned (`failsafe_handover`). The member notes its promise, then asks the leader,
  and ends the promise only if it has made no other since. The leader answers that it has resigned only while it holds no
  lease, and after its server has stopped. A lease that is not held is not extended, and the answers of a round are used in
  the cycle that asked. So no leadership ever rests on a promise that was made before that answer. What the member may have
  promised to another leader, or before its agent started, still binds it (`Promise.to_others_until`).
* Clocks: only their rates must agree, as for every lease; the fence's margin pays for the difference.

What it costs: one unreachable member ends the leadership, for it may be the one that could take the key. A promise binds for
at most a ttl after the last question, which is no longer than the key of a leader that is gone would have lasted; a member
that is bound is no candidate for a leader that has the DCS again, so that no leader stops for one that has to wait.

The members are asked only once renewals have failed for a third of the ttl: a DCS that fails for a second binds no member.
From then on they are asked once in a loop_wait, as the request brings them the positions of the slots.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha import vacancy
from pgctl.ha.replication import remote_primary
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.effects import AskMembers, ExtendLease
from pgctl.ha.types.view import ReadView, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Revision
from pgctl.model.stored.failsafe import HandoverReport, Ping, Promise
from pgctl.primitives.units import Instant

ASK_BELOW_TTL_SHARE = 2 / 3
"""The leader asks the members once less than this share of the TTL is left of its lease."""
_ANSWERS_WITHIN = 2.0
"""Seconds within which a leader that has released the leader lock says so."""


class Topology(NamedTuple):
    """The leader remembers what it has written into `/failsafe`, because it must ask every member that may be listed."""

    stored: Mapping[str, str] | None = None
    """The value in the DCS, once this leader has written it."""
    tried: Mapping[str, str] = MappingProxyType({})
    """Members named by writes whose outcome is unknown: they may be in it, too."""
    written_upon: Revision | None = None
    """The revision that the last write was made upon."""


def observe(view: View) -> Topology:
    """Returns the memory of `/failsafe` for this cycle. An unanswered write may still arrive until the key has changed."""
    cluster = view.cluster
    last = view.recall(Topology)
    if cluster is None or view.lease.failsafe:
        return last
    if not view.leads:
        return Topology()
    if last.written_upon is None or cluster.revision("failsafe") == last.written_upon:
        return last
    return last._replace(stored=cluster.failsafe or None, tried={})


def after_failure(before: Topology, after: Topology) -> Topology:
    """Returns what is known of `/failsafe` if a cycle that was to change it from `before` to `after` was interrupted."""
    tried = (after.stored or {}) if after.stored is not before.stored else {}
    return Topology(before.stored, {**before.tried, **tried}, after.written_upon)


def topology_to_write(view: ReadView) -> dict[str, str]:
    """Returns `/failsafe` as the leader should write it, with itself and every member that has an API URL."""
    members = view.cluster.members
    named: dict[str, str] = {member.name: member.api_url for member in members if member.api_url}
    return {**named, view.me: view.host.api_url}


def is_needed(view: View) -> bool:
    """Returns whether this member is the leader, cannot read the DCS, and may continue by the members' promises."""
    return view.lease.held and view.cluster is None and not view.settings.pause and is_usable(view)


def is_time_to_ask(view: View, lease_left: float) -> bool:
    """Returns whether it is time to ask the members, if so many seconds are left of the lease."""
    settings = view.settings
    if view.recall(HandoverReport).is_under_way:  # the answers say whether the candidate is ready
        return lease_left > 0
    threshold = max(ASK_BELOW_TTL_SHARE * settings.ttl, settings.ttl - settings.loop_wait if view.lease.failsafe else 0)
    return 0 < lease_left < threshold


def is_usable(view: View) -> bool:
    """Returns whether failsafe mode is on, and `/failsafe` names this leader.

    The leader of a standby cluster accepts no writes, so it needs no promises.
    """
    if remote_primary.standby_cluster(view) is not None:
        return False
    return view.settings.failsafe_mode and view.recall(Topology).stored is not None and view.me in _possibly_listed(view)


def _possibly_listed(view: View) -> dict[str, str]:
    """Returns the API URL of each member that `/failsafe` lists, or may list after an unanswered write."""
    written = view.recall(Topology)
    return {**(written.stored or {}), **written.tried}


def members_to_ask(view: View) -> AskMembers:
    """Returns the request that asks all other members for their promise."""
    others = tuple((name, url) for name, url in sorted(_possibly_listed(view).items()) if name != view.me)
    host = view.host
    return AskMembers(others, Ping(host.name, host.conn_url, host.api_url, wanted_slots.positions(view), view.settings.ttl))


def extend_lease(view: View) -> tuple[ExtendLease, ...]:
    """Returns the effect that extends the lease to one TTL after the members were asked. All of them must have accepted."""
    answers = view.failsafe_answers
    if answers is None:
        return ()
    return (ExtendLease(Instant(answers.sent + view.settings.ttl)),)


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


def is_topology_void(view: ReadView) -> bool:
    """Returns whether no member can still be the leader in failsafe mode, so that an unlisted member may take over.

    That is proven if every member in `/failsafe` answers that it is neither a primary nor bound by a promise, or if one of
    them is sure that it has promised nothing. The proof is accepted after one TTL without a leader. Otherwise a member that
    came back after the leader had gone could never take over.
    """
    if vacancy.duration(view) <= view.settings.ttl:
        return False
    listed = view.cluster.failsafe_members.keys()
    free_standbys = {
        peer.name: peer for peer in view.peers or () if peer.has_probed and not peer.primary and peer.failsafe is not True
    }
    return listed <= free_standbys.keys() or any(
        peer.unbound is True for name, peer in free_standbys.items() if name in listed
    )


def is_surely_unbound(view: View, promise: Promise | None, now: Instant) -> bool:
    """Returns whether this member has seen that there is no leader, and is sure that it is bound by no promise `now`."""
    leaderless = view.cluster is not None and view.cluster.leader is None
    return leaderless and view.settings.failsafe_mode and promise is not None and promise.end(view.settings) <= now


def is_any_member_bound(view: View) -> bool:
    """Returns whether this member, or another that answers, has promised a leader in failsafe mode not to take over."""
    others_are_bound = any(peer.reachable and peer.failsafe is True for peer in view.peers or ())
    return promise_left(view) > 0 or (others_are_bound and not was_just_released(view))


def was_just_released(view: View) -> bool:
    """Returns whether this member's promise has ended by a resignation, of which other members may not know."""
    promise = view.promise
    return promise is not None and promise.released and view.since(promise.until) < view.settings.ttl


def leader_to_ask(view: ReadView) -> str | None:
    """Returns the leader in failsafe mode if it may have to hand over. Only its answer can then end the promise."""
    promise = view.promise
    if promise is None or promise.ping is None or view.cluster.leader is not None:
        return None
    may_hand_over = view.cluster.failover_request is not None or view.host.registers_service
    return promise.ping.name if may_hand_over and (view.now < promise.until or was_just_released(view)) else None


def promised_leader_status(view: View) -> PeerStatus | None:
    """Returns the answer of the leader that has this member's latest promise, if it was asked."""
    ping = view.promise.ping if view.promise is not None else None
    return next((peer for peer in view.peers or () if ping is not None and peer.name == ping.name), None)


def promise_left(view: View) -> float:
    """Returns the seconds for which this member has promised not to take over, or may have before its agent started."""
    promise = view.promise
    if promise is None or (promise.ping is None and has_former_leader_given_up(view)):
        return 0.0
    return max(0.0, promise.end(view.settings) - view.now)


def expects_early_release(view: View) -> bool:
    """Returns whether this member waits out a boot, and the last leader may answer in a moment that it has given up."""
    has_booted = view.promise is not None and view.promise.ping is None
    return has_booted and vacancy.duration(view) < _ANSWERS_WITHIN


def has_former_leader_given_up(view: View) -> bool:
    """Returns whether the former leader answers that it is no longer the leader, not even in failsafe mode."""
    former = next((peer for peer in view.peers or () if peer.name == view.recall(Vacancy).former_leader), None)
    return former is not None and former.has_probed and not former.primary and former.failsafe is not True
