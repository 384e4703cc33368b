"""Acquires, extends and releases the leader lock: the lease, the promise, the fence and the watchdog change together only
here.

Invariant: acquiring the lock arms the fence first. If the server already accepts writes, the fence is armed even before the
key is requested. The lock is refused without a live fence, or while a promise binds this member. A release that gets no
reply counts as done, because another member may be the leader by now.
"""

import logging

from pgctl.agent import store_writes
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.services import Services
from pgctl.dcs.store import Applied, Rejected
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
)
from pgctl.ha.types.view import Lease
from pgctl.model import failsafe
from pgctl.model import settings as settings_table
from pgctl.model.cluster import Leader
from pgctl.model.settings import Settings
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema
from pgctl.rest.client import ApiCall

log = logging.getLogger(__name__)


def margin(lease: Lease, settings: Settings) -> Seconds:
    """The margin for the TTL that was granted; the settings may have changed since."""
    return Seconds(settings.margin if lease.margin is None else lease.margin)


def may_write(services: Services, settings: Settings) -> bool:
    """Whether a server may be made writable now. Any thread may ask. In pause no watchdog is needed."""
    lease = services.lease.read()
    guarded = services.fence.alive() and (settings.pause or not services.watchdog.missing)
    return lease.left(services.clock.now()) >= margin(lease, settings) and guarded


def take(services: Services, request: HoldLease | ReclaimLease, settings: Settings, budget: Seconds) -> Answer:
    """Asks the DCS for the leader key, unless this member has promised not to acquire it."""
    if not services.fence.alive():
        return Answer(EffectOutcome.REJECTED, "the fence process is not running")
    unwatched = services.watchdog.fault(settings.ttl) if request.arm else None
    if unwatched is not None:
        return Answer(EffectOutcome.REJECTED, f"the watchdog that is required cannot be used: {unwatched}")
    bound = services.promise.begin_attempt(services.clock.now())
    if bound is not None:
        return Answer(EffectOutcome.REJECTED, bound)
    armed = services.fence.armed or not (request.arm and request.writable)
    if not armed:
        services.fence.arm(Instant(services.clock.now() + settings.ttl), Seconds(settings.margin))
    try:
        answer = _ask_for_key(services, request, settings, budget)
    finally:
        services.promise.end_attempt()
    if not armed and answer.outcome is EffectOutcome.REJECTED:  # no lease exists, and none can arrive late
        services.fence.disarm()
    return answer


def _ask_for_key(services: Services, request: HoldLease | ReclaimLease, settings: Settings, budget: Seconds) -> Answer:
    store, name, ttl = services.store, services.name, Seconds(settings.ttl)

    def ask() -> Applied | Rejected:
        if isinstance(request, HoldLease):
            return store.hold_leader(name, ttl=ttl, guard=request.guard, budget=budget)
        return store.reclaim_leader(name, request.revision, ttl=ttl, budget=budget)

    def taken(key: Applied) -> None:
        services.lease.hold(key.deadline or services.lease.session, settings.margin)
        if request.arm:
            arm(services, settings)

    return store_writes.written(ask, taken)


def release(services: Services, request: ReleaseLease, budget: Seconds) -> Answer:
    answer = store_writes.written(lambda: services.store.release_leader(request.revision, budget=budget))
    if answer.outcome is not EffectOutcome.REJECTED:
        services.lease.give_up()
    return answer


def compare(services: Services, leader: Leader | None) -> None:
    """After a read of the DCS: ends leadership if its key is gone; in failsafe mode, only once another member holds it."""
    lease = services.lease.read()
    promised = lease.failsafe and (leader is None or leader.name == services.name)
    if lease.held and not promised and not (leader and leader.mine):
        log.warning("the leader key is no longer kept by this agent's lease")
        services.lease.give_up()


def move_fence(services: Services, settings: Settings, *, armed: bool) -> Answer:
    lease = services.lease.read()
    if not armed:
        disarm(services)
    elif lease.left(services.clock.now()) <= 0:
        return Answer(EffectOutcome.REJECTED, "there is no lease to guard")
    else:
        arm(services, settings)
    return APPLIED


def arm(services: Services, settings: Settings) -> None:
    """Arms watchdog and fence for a lock that is held. The watchdog comes first, because it shortens the lease."""
    services.watchdog.arm(settings.ttl)
    believed = services.watchdog.extend(services.lease.read().deadline, settings.ttl)
    services.lease.limit(believed, settings_table.margin(services.watchdog.lead_duration(settings.ttl)))
    lease = services.lease.read()
    services.fence.arm(lease.deadline, margin(lease, settings))


def disarm(services: Services) -> None:
    """Disarms fence and watchdog. Only if the server cannot write, or the operator asks."""
    services.fence.disarm()
    services.watchdog.close()


def _opens(watchdog: Watchdog, ttl: float) -> bool:
    watchdog.arm(ttl)
    return watchdog.open


def check_watchdog(services: Services, settings: Settings) -> str | None:
    """Before a cycle: opens a leader's watchdog if it was lost or enabled again. Returns why a required one is unusable."""
    if not services.fence.armed or not services.lease.read().held:
        return services.watchdog.fault(settings.ttl)
    if not services.watchdog.open:
        if _opens(services.watchdog, settings.ttl):
            arm(services, settings)
        return (services.watchdog.fault(settings.ttl) or "it is not open") if services.watchdog.missing else None
    return None


# --- without the DCS --------------------------------------------------------------------------------------------------


def end_isolated(services: Services, settings: Settings) -> None:
    """Ends the lease of a leader that is about to be deposed, so that the fence stops its server now. For any thread."""
    last = margin(services.lease.read(), settings)
    if (lease := services.lease.limit(Instant(services.clock.now() + last), last)) is not None:
        log.warning("no other host and no DCS answers, and fast failover is in effect: the fence stops the server")
        services.fence.move(lease.deadline, last)
        services.fence.wake()
        services.wakeup.set()


def ask_members(services: Services, request: AskMembers, budget: Seconds) -> FailsafeAnswers:
    """Asks all members in parallel. Only status 200 with the body `Accepted` counts as consent."""
    sent, body = services.clock.now(), failsafe.write(request.ping)
    results = services.client.call_all([ApiCall(name, url, "POST", schema.FAILSAFE, body) for name, url in request.members],
                                  budget=budget)  # fmt: skip
    accepted, refused = [], []
    for answer in results:
        name, reply = answer.call.name, answer.response
        if reply is not None and reply.status == 200 and reply.text == schema.ACCEPTED:
            accepted.append((name, json_values.position(reply.headers.get(schema.POSITION))))
        else:
            refused.append((name, answer.problem if reply is None else reply.text[:100].strip() or f"status {reply.status}"))
    return FailsafeAnswers(sent, tuple(accepted), tuple(refused))


def extend_without_store(services: Services, request: ExtendLease, settings: Settings) -> Answer:
    last_lease, within = services.lease.read(), services.watchdog.lead_duration(settings.ttl)
    margin = settings_table.margin(within)
    deadline = services.watchdog.extend(request.deadline, settings.ttl)
    lease = services.lease.prolong(deadline, services.clock.now(), margin)
    if lease is None:
        return Answer(EffectOutcome.REJECTED, "the members agreed too late: the lease has nearly expired")
    if not last_lease.failsafe:
        log.warning("the DCS cannot be reached: this member stays the leader, because every other member has agreed")
    services.fence.move(lease.deadline, Seconds(margin))
    return APPLIED
