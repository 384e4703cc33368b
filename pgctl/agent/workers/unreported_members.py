"""Lets the leader on Kubernetes find the members that no longer report to the DCS.

In any other DCS the key of such a member expires after a `ttl`. Here it lasts as long as its pod, so the leader asks the
members. The result only ranks the synchronous standbys (`ha.sync.candidates`). So one that gives no answer counts too: any
standby that is known to be able to take over is the better choice.
"""

from collections.abc import Iterator, Mapping

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.primitives.units import Seconds

_WITHIN = Seconds(2.0)


def tasks(services: SharedServices) -> Iterator[Task]:
    if services.own.read().store.kind == "kubernetes":
        yield Task("unreported members", UnreportedMembers(services).check, every=_WITHIN, condition=_chooses_standbys)


def _chooses_standbys(view: View) -> bool:
    return view.leads and view.settings.synchronous


class UnreportedMembers:
    """Publishes the members that are not known to have used the DCS within a `ttl`."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._reported_at: Mapping[str, float] = {}
        """When each member last used the DCS, as far as its answers show, or else when it was first asked."""

    def check(self) -> float:
        """Asks the other members, and returns the seconds until the next run."""
        published = self._services.published_state
        view = published.last_view
        ttl = view.settings.ttl
        members = view.cluster.members if view.cluster is not None and _chooses_standbys(view) else ()
        answers = self._services.client.status([member for member in members if member.name != view.me], budget=_WITHIN)
        now = self._services.clock.now()
        self._reported_at = {
            answer.name: now - answer.dcs_unseen_for if answer.can_use_dcs(ttl) else self._reported_at.get(answer.name, now)
            for answer in answers
        }
        unreported = frozenset(name for name, reported_at in self._reported_at.items() if now - reported_at > ttl)
        if unreported != published.unreported:
            published.unreported = unreported
            self._services.wakeup.set()
        return view.settings.loop_wait
