"""This module updates the memory from a new view, before anything is decided. It does no I/O.

The *memory* is what the agent carries from one cycle to the next. Each module that remembers something has its own part of
it, and an *observer* that updates this part.
"""

from collections.abc import Callable, Iterable
from typing import Any

from pgctl.ha import irreversible
from pgctl.ha.facts import creation
from pgctl.ha.failover import crash_recovery, failover_requests, last_primary, preferred, serving, superseded
from pgctl.ha.lease import early_loss, failsafe
from pgctl.ha.outage import failsafe_handover, failsafe_service
from pgctl.ha.remembered import retries, vacancy
from pgctl.ha.replication import confirmed_wal, foreign_timeline, outdated_dcs, progress, replay_progress, upstreams
from pgctl.ha.reporting import downtime, exhaustion, leader_loss, own_events
from pgctl.ha.slots import awaited_standbys, gaps, logical_slots, lost_slots, unknown_slots, wanted_slots
from pgctl.ha.sync import candidates, evidence, host_loss, namesakes, next_step, release, slow
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import View

Observer = Callable[[View], tuple[Any, ...]]
"""An observer returns its updated part of the memory. All see the last cycle's memory, so their order does not matter."""

OBSERVERS: tuple[Observer, ...] = (
    vacancy.observe_ttl,
    vacancy.observe,
    early_loss.observe,
    superseded.observe,
    retries.observe,
    retries.observe_crashes,
    retries.observe_refusals,
    progress.observe,
    confirmed_wal.observe,
    upstreams.observe,
    replay_progress.observe,
    outdated_dcs.observe,
    foreign_timeline.observe,
    creation.observe,
    crash_recovery.observe,
    last_primary.observe,
    last_primary.observe_crashes,
    serving.observe,
    exhaustion.observe,
    failsafe.observe,
    failsafe_handover.observe,
    failsafe_service.observe,
    host_loss.observe,
    failover_requests.observe,
    failover_requests.observe_handover,
    failover_requests.observe_run,
    preferred.observe,
    namesakes.observe,
    evidence.observe,
    next_step.observe,
    candidates.observe,
    slow.observe,
    release.observe,
    irreversible.observe_withheld,
    wanted_slots.observe,
    logical_slots.observe,
    lost_slots.observe,
    unknown_slots.observe,
    awaited_standbys.observe,
    gaps.observe,
    downtime.observe_commits,
    downtime.observe,
    leader_loss.observe,
    own_events.observe,
)


def update(view: View, observers: Iterable[Observer] = OBSERVERS) -> Memory:
    """Returns the memory, updated with what the view shows of the DCS, the server and the job."""
    memory = view.memory.put(*(observe(view) for observe in observers))
    return memory._replace(
        cluster=view.last_read,
        settings=view.settings,
        conf=None if view.ended is not None else memory.conf,  # a job writes the server's configuration itself
        needs_operator="",
    )
