"""Lets the leader forget members that were removed on purpose, as by scaling a StatefulSet down."""

import logging
from collections.abc import Iterator
from functools import partial

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.model.stored import membership
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations
from pgctl.rest.operations import Forget

log = logging.getLogger(__name__)

_CHECK_INTERVAL = 3.0
_DCS_TIMEOUT = Seconds(2.0)


def tasks(services: SharedServices) -> Iterator[Task]:
    if services.own.read().store.kind == "kubernetes":
        yield Task("removed members", partial(_forget_removed, services), _CHECK_INTERVAL, condition=_gone_members)


def _gone_members(view: View) -> tuple[str, ...]:
    """Returns the members that have no key but are still known to the cluster, if this member is the leader."""
    return tuple(membership.silent_members(view.cluster)) if view.cluster is not None and view.leads else ()


def _forget_removed(services: SharedServices) -> None:
    """Queues the command of `pgctl forget` for each gone member that Kubernetes has removed. Raises PgctlError."""
    gone = _gone_members(services.published_state.last_view)
    if not gone:
        return
    for name in sorted(services.store.removed_members(gone, budget=_DCS_TIMEOUT)):
        deadline = Instant(services.clock.now() + _CHECK_INTERVAL)
        on_reply = partial(_log_reply, name)
        services.command_queue.put(Command(operations.FORGET, Forget(name), on_reply, deadline, requested_by="scaling down"))


def _log_reply(name: str, reply: Reply) -> None:
    log.log(logging.INFO if reply.status == 200 else logging.DEBUG, "%s was scaled away: %s", name, reply.body)
