"""Lets the leader forget members that were removed on purpose, as by scaling a StatefulSet down."""

import logging

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.model import health
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema

log = logging.getLogger(__name__)

EVERY = 3.0
_WITHIN = Seconds(2.0)


class RemovedMembers:
    """Used by one thread of its own. The loop checks each request as it does that of `pgctl forget`."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._error = ""

    def poll(self) -> None:
        services, cluster = self._services, self._services.published_state.last_view.cluster
        if cluster is None or not services.lease.read().held or not (gone := health.silent(cluster)):
            return
        try:
            removed = services.store.removed(gone, budget=_WITHIN)
        except PgctlError as error:
            if self._error != str(error):
                log.info("cannot tell whether %s was removed on purpose: %s", ", ".join(gone), error)
            self._error = str(error)
            return
        for name in sorted(removed):
            self._forget(name)

    def _forget(self, name: str) -> None:
        def answered(reply: Reply) -> None:
            log.log(logging.INFO if reply.status == 200 else logging.DEBUG, "%s was scaled away: %s", name, reply.body)

        until = Instant(self._services.clock.now() + EVERY)
        self._services.command_queue.put(
            Command("POST", schema.FORGET, {}, {"member": name}, "forget", answered, until, requested_by="scaling down")
        )
