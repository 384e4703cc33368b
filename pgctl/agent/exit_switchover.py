"""Requests a switchover before a leader's agent ends, so that writes pause only briefly and nothing is lost.

The loop keeps running and does the switchover; this module only says when the agent may exit. It may exit at once if no
other member could take over or the cluster is paused, and always after `MAX_WITHOUT_PROGRESS`. `shutdown` then follows.

A candidate whose host has just booted may take over only when this agent answers that it is no longer the leader
(`ha.lease.failsafe`). So the agent keeps answering until the leader lock is taken.

If the agent is killed before the switchover, the member's next agent withdraws the request. Otherwise the server, which has
just started again, would be stopped a second time.
"""

import logging
import math
from contextlib import suppress

from pgctl.agent.services import Services
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.ha.facts import leadership
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import was_read, with_reading
from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations

log = logging.getLogger(__name__)

MAX_WITHOUT_PROGRESS = 20.0
"""The switchover is given up after this many seconds without progress.

There is no limit on its whole duration: giving up during a checkpoint would gain nothing, as the shutdown waits for it too.
"""
REQUESTED_BY = BY_AGENT_EXIT
_DCS_WITHIN = Seconds(3.0)
_TAKEOVER_WITHIN = 5.0
"""Seconds for another member to acquire the leader lock that this one has released."""
_POLL_INTERVAL = Seconds(0.5)
"""The longest time between two reads of the DCS, in case the watch misses the leader key."""


def withdraw_stale_request(services: Services, cluster: Cluster) -> None:
    """Deletes the switchover that this member's previous agent requested as it ended. If that fails, it is carried out."""
    request = cluster.failover_request
    if request is not None and (request.leader, request.by) == (services.name, REQUESTED_BY):
        log.info("withdrawing the switchover that the previous agent requested as it ended")
        with suppress(PgctlError):
            services.store.write_failover_request(None, expect=cluster.revision("failover"), budget=_DCS_WITHIN)


def wait_for_next_leader(services: Services) -> None:
    """Waits for a few seconds at most until another member holds the leader lock, if this one has just handed it over.

    Each reading of the DCS is published, so that the REST API answers that this member is no longer the leader.
    No cycle runs meanwhile, because it would start the server as a standby. Raises no PgctlError.
    """
    published = services.published_state.read()
    has_handed_over = published.decision is not None and published.decision.memory.of(Handover).target is not None
    if not has_handed_over or published.lease.held:
        return
    deadline = services.clock.now() + _TAKEOVER_WITHIN
    with suppress(PgctlError):
        while services.clock.now() < deadline:
            services.wakeup.clear()
            cluster = services.store.read(budget=_DCS_WITHIN)
            if cluster.leader_name not in (None, services.name):
                return
            services.published_state.set_view(with_reading(published.view, cluster))
            services.wakeup.wait(_POLL_INTERVAL)


class ExitSwitchover:
    """Tracks the switchover of an agent that was asked to stop. Only the loop's thread uses it."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._deadline: Instant | None = None
        """The agent exits at this time, which progress postpones. It is None until a leader's agent is asked to stop."""
        self._is_answered = False

    def may_exit(self) -> bool:
        """Returns whether this agent may exit. A leader's first call requests the switchover, if one is possible.

        A leader may exit once its request is answered, or the deadline has passed.
        """
        if not self._services.lease.read().held:
            return True
        now = self._services.clock.now()
        if self._deadline is None:
            self._deadline = self._request_switchover(now) if self._is_switchover_possible() else now
        self._deadline = self._postponed_by_progress(self._deadline)
        return self._is_answered or now >= self._deadline

    def _postponed_by_progress(self, deadline: Instant) -> Instant:
        """Returns a later deadline while the stop of the server makes progress, or while the candidate catches up."""
        jobs = self._services.jobs
        running = jobs.running
        if running is not None and isinstance(running.job, Stop) and running.job.handover:
            deadline = max(deadline, Instant(jobs.progressed_at + MAX_WITHOUT_PROGRESS))
        view = self._services.published_state.last_view
        if was_read(view) and leadership.candidate_catching_up(view):  # that wait has a limit of its own
            deadline = max(deadline, Instant(view.now + MAX_WITHOUT_PROGRESS))
        return deadline

    def _request_switchover(self, now: Instant) -> Instant:
        """Requests the switchover, and returns the deadline for it."""
        log.info("this agent was asked to stop while its member is the leader: switching over first")
        # The request accepts lost slots and a candidate's hazard. Refusing it for those would only cause a failover.
        cluster = self._services.published_state.read().view.last_read
        may_lose_slots = cluster is None or any(member.unready_slots for member in cluster.members)
        may_have_hazard = cluster is None or any(member.hazard for member in cluster.members)
        request = FailoverRequest(self._services.name, allow_slot_loss=may_lose_slots, allow_hazard=may_have_hazard)
        # The command itself never expires, because `may_exit` limits the wait.
        command = Command(
            operations.SWITCHOVER, request, self._on_reply, deadline=Instant(math.inf), requested_by=REQUESTED_BY
        )
        self._services.command_queue.put(command)
        return Instant(now + MAX_WITHOUT_PROGRESS)

    def _is_switchover_possible(self) -> bool:
        view = self._services.published_state.read().view
        return view.cluster is not None and not view.settings.pause and len(view.cluster.members) > 1

    def _on_reply(self, reply: Reply) -> None:
        if reply.status != 200:
            log.warning("no switchover before this agent stops: %s", reply.body)
        self._is_answered = True
