"""This module frees the standby cluster's replication slot after a failover there.

If the former leader's host is lost, its walsender keeps the slot until wal_sender_timeout, a minute by default. The new
leader cannot stream meanwhile. Ending a walsender loses nothing, because the slot keeps the WAL.
"""

import logging
from collections.abc import Iterator
from functools import partial

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings import pair_setting
from pgctl.pair.rules import protocol
from pgctl.postgresql.sql import connection

log = logging.getLogger(__name__)

_REPEAT_AFTER = 0.5
"""A walsender with a full socket needs a second signal, because it hangs again when it sends its FATAL message."""
_QUERY_WITHIN = 5.0
_TERMINATE = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = %s AND active_pid = %s"


def tasks(services: SharedServices) -> Iterator[Task]:
    yield Task("partner's slot", partial(_end_former_sender, services), _REPEAT_AFTER, _former_senders_pid)


def former_sender(view: View) -> WalSender | None:
    """Returns the walsender that holds the slot for another member of the partner, while its leader gets no WAL."""
    pair = view.settings.pair
    report = protocol.fresh_report(view)
    if pair is None or report is None or not report.leads or report.streams:
        return None
    others = pair.members.keys() - {report.leader}
    holders = (sender for sender in view.server.senders if sender.slot == pair_setting.SLOT)
    return next((sender for sender in holders if sender.application_name in others), None)


def _former_senders_pid(view: View) -> int | None:
    sender = former_sender(view)
    return None if sender is None else sender.pid


def _end_former_sender(services: SharedServices) -> None:
    sender = former_sender(services.published_state.last_view)
    if sender is None:
        return
    instance = services.instance()
    deadline = instance.after(_QUERY_WITHIN)
    with connection.local(instance, "slots", deadline) as conn:
        if conn.rows(_TERMINATE, [pair_setting.SLOT, sender.pid], deadline):
            log.info("ended the walsender of the standby cluster's former leader  member=%s", sender.application_name)
    services.wakeup.set()  # the next view shows whether it has ended
