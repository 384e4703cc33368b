"""This module acquires, extends and releases the leader lock.

The lease, the failsafe promise, the fence and the watchdog must change together, and only this module changes them so.

The *fence* is a process that stops the server a *margin* before the lease ends, and the *watchdog* resets the machine if
that fails. These two are the server's *guards*. In failsafe mode, a leader that cannot reach the DCS stays the leader for as
long as all other members *promise* not to take over.

Invariant: acquiring the lock arms the fence first. If the server already accepts writes, the fence is armed even before the
key is requested. The lock is refused without a live fence, or while a promise binds this member. A release that gets no
reply counts as done, because another member may be the leader by now.
"""

import logging

from pgctl.agent import store_writes
from pgctl.agent.services import Services
from pgctl.dcs.store import Applied, Rejected
from pgctl.ha.failover import superseded
from pgctl.ha.types.effects import (
    APPLIED,
    Answer,
    AskMembers,
    EffectOutcome,
    ExtendLease,
    FailsafeAnswers,
    HoldLease,
    ReclaimLease,
    ReleaseLease,
    ResumeLease,
)
from pgctl.ha.types.view import Lease
from pgctl.model.members.member import Member
from pgctl.model.settings import settings_table
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import failsafe
from pgctl.model.stored.cluster import Leader
from pgctl.model.stored.failsafe import Promise
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema
from pgctl.rest.calls import ApiCall

log = logging.getLogger(__name__)


def margin(lease: Lease, settings: Settings) -> Seconds:
    """Returns how long before the lease's deadline the fence stops the server.

    The lease keeps the margin of the TTL that was granted, because the settings may have changed since.
    """
    return Seconds(settings.margin if lease.margin is None else lease.margin)


def _granted_ttl(services: Services, settings: Settings) -> Seconds:
    return services.store.granted_ttl(settings.ttl)


def may_write(services: Services, settings: Settings) -> bool:
    """Returns whether the server may be made writable now: it is guarded, and the fence is not due. Any thread may ask.

    In a pair of clusters, the partner must not have taken over since the job began.
    """
    if superseded.is_superseded(services.published_state.last_view):
        return False
    lease = services.lease.read()
    watchdog_ready = settings.pause or not services.watchdog.missing  # a paused cluster needs no watchdog
    is_guarded = services.fence.alive() and watchdog_ready
    return is_guarded and lease.seconds_left(services.clock.now()) >= margin(lease, settings)


def acquire(services: Services, request: HoldLease | ReclaimLease, settings: Settings, budget: Seconds) -> Answer:
    """Asks the DCS for the leader lock, unless the server would be unguarded or this member has promised not to."""
    # `request.arm` is False for a standby leader: its server accepts no writes, and needs no fence or watchdog.
    if (refusal := _begin_attempt(services, settings, needs_watchdog=request.arm)) is not None:
        return Answer(EffectOutcome.REJECTED, refusal)

    # The DCS may grant the lock although its reply is lost, so a writable server must be guarded before the request.
    arms_in_advance = request.arm and request.writable and not services.fence.armed
    if arms_in_advance:
        ttl = _granted_ttl(services, settings)
        services.fence.arm(Instant(services.clock.now() + ttl), Seconds(settings_table.margin(ttl)))
    try:
        answer = _write_leader_key(services, request, settings, budget)
    finally:
        services.promise.end_attempt()
    if arms_in_advance and answer.outcome is EffectOutcome.REJECTED:  # no lease exists, and none can arrive late
        services.fence.disarm()
    return answer


def _begin_attempt(services: Services, settings: Settings, *, needs_watchdog: bool) -> str | None:
    """Returns why this member must not try to become the leader. Otherwise no promise is made until `end_attempt`."""
    if not services.fence.alive():
        return "the fence process is not running"
    if (
        needs_watchdog
        and (watchdog_error := services.watchdog.unusable_reason(_granted_ttl(services, settings))) is not None
    ):
        return f"the watchdog that is required cannot be used: {watchdog_error}"
    return services.promise.begin_attempt(services.clock.now())


def _write_leader_key(services: Services, request: HoldLease | ReclaimLease, settings: Settings, budget: Seconds) -> Answer:
    """Writes the leader key. If the DCS applies the write, this member notes the lease and arms its guards."""
    ttl = Seconds(settings.ttl)

    def write() -> Applied | Rejected:
        if isinstance(request, HoldLease):
            return services.store.hold_leader(services.name, ttl=ttl, guard=request.guard, budget=budget)
        return services.store.reclaim_leader(services.name, request.revision, ttl=ttl, budget=budget)

    def on_applied(key: Applied) -> None:
        # If the reply has no deadline, the key expires with this member's session in the DCS.
        services.lease.hold(key.deadline or services.lease.session, settings_table.margin(_granted_ttl(services, settings)))
        if request.arm:
            arm(services, settings)

    return store_writes.attempt_write(write, on_applied)


def release(services: Services, request: ReleaseLease, budget: Seconds) -> Answer:
    """Deletes the leader key. This member stops being the leader unless the DCS rejects that."""
    answer = store_writes.attempt_write(lambda: services.store.release_leader(request.revision, budget=budget))
    if answer.outcome is not EffectOutcome.REJECTED:
        services.lease.give_up()
    return answer


def end_if_lock_lost(services: Services, leader: Leader | None) -> None:
    """Ends this member's leadership if the leader key, as it was just read, is not attached to this agent's lease.

    In failsafe mode the members' promises keep the leadership until another member holds the key.
    """
    lease = services.lease.read()
    key_is_on_own_lease = leader is not None and leader.mine
    another_leads = leader is not None and leader.name != services.name
    kept_by_promises = lease.failsafe and not another_leads
    if lease.held and not key_is_on_own_lease and not kept_by_promises:
        log.warning("the leader key is no longer kept by this agent's lease")
        services.lease.give_up()


# --- the fence and the watchdog ---------------------------------------------------------------------------------------


def set_guards(services: Services, settings: Settings, *, armed: bool) -> Answer:
    """Arms or disarms the fence and the watchdog. They cannot be armed without a lease."""
    if not armed:
        disarm(services)
        return APPLIED
    if services.lease.read().seconds_left(services.clock.now()) <= 0:
        return Answer(EffectOutcome.REJECTED, "there is no lease to guard")
    arm(services, settings)
    return APPLIED


def arm(services: Services, settings: Settings) -> None:
    """Arms the watchdog and the fence for a lock that this member holds."""
    if services.lease.read().inherited:  # both are armed for it, and opening the watchdog would restart its timer
        return
    # The watchdog comes first, because its timeout may shorten the lease.
    services.watchdog.arm(_granted_ttl(services, settings))
    watchdog_deadline = services.watchdog.extend(services.lease.read().deadline, _granted_ttl(services, settings))
    services.lease.limit(watchdog_deadline, _margin_with_watchdog(services, settings))
    lease = services.lease.read()
    services.fence.arm(lease.deadline, margin(lease, settings))


def disarm(services: Services) -> None:
    """Disarms the fence and the watchdog. Call this only if the server cannot write, or if the operator asks for it."""
    services.fence.disarm()
    services.watchdog.close()


def check_watchdog(services: Services, settings: Settings) -> str | None:
    """Returns why a required watchdog cannot be used, or None. The loop calls this before each cycle.

    If this member is the leader and its watchdog was lost or has been enabled again, the watchdog is opened first.
    """
    watchdog = services.watchdog
    lease = services.lease.read()
    is_guarded_leader = services.fence.armed and lease.held and not lease.inherited
    if not is_guarded_leader:
        return watchdog.unusable_reason(_granted_ttl(services, settings))
    if not watchdog.open:
        _reopen_watchdog(services, settings)
    if watchdog.missing:  # it is required, and still not open
        return watchdog.unusable_reason(_granted_ttl(services, settings)) or "it is not open"
    return None


def _reopen_watchdog(services: Services, settings: Settings) -> None:
    """Tries to open the leader's watchdog. If that works, the lease and the fence are fitted to its timeout."""
    services.watchdog.arm(_granted_ttl(services, settings))
    if services.watchdog.open:
        arm(services, settings)


def _margin_with_watchdog(services: Services, settings: Settings) -> float:
    """Returns the margin for a new deadline. An open watchdog's timeout takes the place of the TTL."""
    return settings_table.margin(services.watchdog.lead_duration(_granted_ttl(services, settings)))


# --- without the DCS --------------------------------------------------------------------------------------------------


def fence_isolated_leader(services: Services, settings: Settings) -> None:
    """Shortens the lease of a leader that reaches neither the DCS nor another host, so that the fence stops its server now.

    With fast failover, the other members are about to depose such a leader. Any thread may call this.
    """
    fence_margin = margin(services.lease.read(), settings)
    shortened_lease = services.lease.limit(Instant(services.clock.now() + fence_margin), fence_margin)
    if shortened_lease is not None:
        log.warning("no other host and no DCS answers, and fast failover is in effect: the fence stops the server")
        services.fence.move(shortened_lease.deadline, fence_margin)
        services.fence.wake()
        services.wakeup.set()


def ask_members(services: Services, request: AskMembers, budget: Seconds) -> FailsafeAnswers:
    """Asks all members in parallel to promise not to take over. Only status 200 with the body `Accepted` is a promise."""
    sent_at = services.clock.now()
    members = (Member.from_addresses(services.store.scope, name, url) for name, url in request.members)
    calls = [ApiCall.for_operation(member, operations.PROMISE, failsafe.write(request.ping)) for member in members]
    accepted = []  # the name and the WAL position of each member that has promised
    refused = []  # the name and the reason of each other member
    offers = []  # with its promise, a member may offer to take over from this leader
    states = {}
    for result in services.client.call_all(calls, budget=budget):
        name = result.call.name
        response = result.response
        if response is None:
            refused.append((name, result.problem))
        elif response.status != 200 or response.text != schema.ACCEPTED:
            refused.append((name, response.text[:100].strip() or f"status {response.status}"))
        elif request.vouching_for.get(name) not in (None, response.headers.get(schema.VOUCHES_FOR)):
            refused.append((name, "it cannot rule out that there was another leader since"))
        else:
            accepted.append((name, json_values.position(response.headers.get(schema.POSITION))))
            offers.append(failsafe.read_offer(name, response.headers.get(schema.OFFER)))
            if state := response.headers.get(schema.VOUCHES_FOR):
                states[name] = state
    return FailsafeAnswers(sent_at, tuple(accepted), tuple(refused), tuple(filter(None, offers)), states)


def extend_without_store(services: Services, request: ExtendLease, settings: Settings) -> Answer:
    """Extends this member's leadership to the deadline that all other members have promised in failsafe mode."""
    previous = services.lease.read()
    fence_margin = _margin_with_watchdog(services, settings)
    deadline = services.watchdog.extend(request.deadline, _granted_ttl(services, settings))
    lease = services.lease.prolong(deadline, services.clock.now(), fence_margin)
    if lease is None:
        return Answer(EffectOutcome.REJECTED, "the members agreed too late: the lease has nearly expired")
    if not previous.failsafe:
        log.warning("the DCS cannot be reached: this member stays the leader, because every other member has agreed")
    services.fence.move(lease.deadline, Seconds(fence_margin))
    if previous.inherited:
        arm(services, settings)
    return APPLIED


def resume(services: Services, request: ResumeLease, settings: Settings, budget: Seconds) -> Answer:
    """Gives the last leader a new lease and arms its guards, if all members promise and vouch for it."""
    record = services.leader_record.read()
    if record is None or record.expected_states != request.round.vouching_for:
        return Answer(EffectOutcome.REJECTED, "this member is no longer known to be the last leader")
    if (refusal := _begin_attempt(services, settings, needs_watchdog=True)) is not None:
        return Answer(EffectOutcome.REJECTED, refusal)
    try:
        answers = ask_members(services, request.round, budget)
        if answers.refused:
            return Answer(EffectOutcome.REJECTED, "; ".join(f"{name}: {why}" for name, why in answers.refused))
        services.lease.hold_without_dcs(Instant(answers.sent + request.round.ping.ttl), settings.margin)
        arm(services, settings)
    finally:
        services.promise.end_attempt()
    log.warning("the DCS cannot be reached: this member leads again, because no other has tried to, and all have agreed")
    return APPLIED


def end_promise(services: Services, promise: Promise) -> Answer:
    """Ends this member's promise to a leader that has resigned."""
    if services.promise.release(promise, services.clock.now()):
        return APPLIED
    return Answer(EffectOutcome.REJECTED, "this member has made another promise meanwhile")
