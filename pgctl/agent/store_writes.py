"""Performs a cycle's writes to the DCS, except those of its own leader key, and answers applied, rejected or unknown.

Invariant: a write without a reply is `unknown`, whether or not it was sent. The next read of the DCS shows its outcome.
Nothing here repeats a write. An `Answer` that names no outcome is `applied`, and lets the cycle go on.
"""

import logging
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from pgctl.agent.services import Services
from pgctl.dcs.store import Applied, Rejected
from pgctl.ha.types.effects import (
    Answer,
    ClaimTimeline,
    CloseFailoverRequest,
    DeleteInitialize,
    DeposeLeader,
    EffectOutcome,
    PublishMember,
    Request,
    RequestSwitchover,
    WriteConfig,
    WriteEventHistory,
    WriteFailsafe,
    WriteHistory,
    WriteInitialize,
    WriteStatus,
    WriteSync,
    WriteUpgrade,
)
from pgctl.model.wal import history
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

EVENT_HISTORY_WITHIN = 1.0
"""Seconds that the event history may cost a cycle."""
_FIRST_TIMELINE = TimelineHistory(1, ())
"""Timeline 1 has no ancestors, and so no history file."""


def perform(services: Services, request: Request[Any], ttl: Seconds, budget: Seconds) -> Answer:
    """Performs one write, and returns its answer. `ttl` applies to the member key, which expires with the member's lease."""
    store = services.store
    match request:
        case WriteStatus(status):
            return attempt_write(lambda: store.write_status(status, budget=budget))
        case WriteSync(sync, revision):
            return attempt_write(lambda: store.write_sync(sync, expect=revision, budget=budget))
        case DeposeLeader(revision):
            return attempt_write(lambda: store.release_leader(revision, budget=budget))
        case WriteHistory():
            return _write_history(services, request, budget)
        case ClaimTimeline(claim, revision):
            return attempt_write(lambda: store.write_claim(claim, expect=revision, budget=budget))
        case WriteEventHistory():
            return _write_event_history(services, request, budget)
        case WriteInitialize(value, revision):
            return attempt_write(lambda: store.write_initialize(value, expect=revision, budget=budget))
        case DeleteInitialize(revision):
            return attempt_write(lambda: store.delete_initialize(expect=revision, budget=budget))
        case WriteConfig(document, revision):
            return attempt_write(lambda: store.write_config(document, expect=revision, budget=budget))
        case WriteFailsafe(members, revision):
            return attempt_write(lambda: store.write_failsafe(members, expect=revision, budget=budget))
        case WriteUpgrade(plan, revision):
            level = logging.WARNING if plan.fault else logging.INFO
            progress = f"{plan.step}: {plan.fault}" if plan.fault else plan.step
            log.log(level, "upgrade to PostgreSQL %d: %s", plan.to, progress)
            return attempt_write(lambda: store.write_upgrade(plan, expect=revision, budget=budget))
        case RequestSwitchover(switchover, revision):
            return attempt_write(lambda: store.write_failover_request(switchover, expect=revision, budget=budget))
        case CloseFailoverRequest(_, revision, reason):
            if reason:
                log.warning("the switchover or failover is closed: %s", reason)
            return attempt_write(lambda: store.write_failover_request(None, expect=revision, budget=budget))
        case PublishMember():
            return _publish_member(services, request, ttl, budget)
        case _:
            raise AssertionError(f"no driver function for {request}")


def _publish_member(services: Services, request: PublishMember, ttl: Seconds, budget: Seconds) -> Answer:
    """Writes the member key, and notes until when the DCS keeps it. A deadline of 0 stands for one that is not known."""
    return attempt_write(
        lambda: services.store.write_member(request.member, expect=request.corrects, ttl=ttl, budget=budget),
        on_applied=lambda applied: services.lease.note_key_attached(applied.deadline or Instant(0)),
    )


def _write_history(services: Services, request: WriteHistory, budget: Seconds) -> Answer:
    """Updates the timeline history in the DCS from the server's history file.

    If the file does not exist yet, nothing is written, and the next cycle tries again.
    """
    server_history = services.server.timeline_history(request.timeline) if request.timeline > 1 else _FIRST_TIMELINE
    if server_history is None:
        return Answer(reason="the server has no history file yet")
    promoted_at = _time_of_promotion(services, request.timeline)
    lines = history.updated_history(request.stored, server_history, services.name, promoted_at, request.limit)
    return attempt_write(lambda: services.store.write_history(lines, budget=budget))


def _time_of_promotion(services: Services, timeline: int) -> str:
    """Returns when this timeline began, or "" if that is unknown.

    That is when the history file was written, which may be long ago if an empty DCS is being filled. During an upgrade the
    present time is used instead, because an upgrade writes that file in advance, while the old primary is still running.
    """
    cluster = services.published_state.last_cluster
    has_upgrade = cluster is not None and bool(cluster.upgrade.to)
    promoted_at = services.clock.wall() if has_upgrade else services.server.timeline_began(timeline)
    return "" if promoted_at is None else datetime.fromtimestamp(promoted_at, UTC).isoformat()


def _write_event_history(services: Services, request: WriteEventHistory, budget: Seconds) -> Answer:
    """Writes the event history within a second. A failure is only logged, because that must never cut a cycle short."""
    short_budget = Seconds(min(budget, EVENT_HISTORY_WITHIN))
    answer = attempt_write(
        lambda: services.store.write_event_history(request.event_history, expect=request.revision, budget=short_budget)
    )
    if answer.outcome is not EffectOutcome.APPLIED:
        log.info("the event history could not be written, and is tried again: %s", answer.reason)
    return Answer(EffectOutcome.APPLIED, answer.reason)  # whatever the outcome was, the cycle continues


def attempt_write(
    write: Callable[[], Applied | Rejected], on_applied: Callable[[Applied], object] = lambda _: None
) -> Answer:
    """Calls `write`, and returns its outcome as the answer for a cycle. Calls `on_applied` if the DCS has applied it."""
    try:
        outcome = write()
    except (StoreUnreachable, OutcomeUnknown) as error:
        return Answer(EffectOutcome.UNKNOWN, str(error), may_arrive_later=isinstance(error, OutcomeUnknown))
    except ConfigError as error:
        return Answer(EffectOutcome.REJECTED, str(error))
    if isinstance(outcome, Rejected):
        return Answer(EffectOutcome.REJECTED, outcome.reason)
    on_applied(outcome)
    return Answer(revision=outcome.revision)
