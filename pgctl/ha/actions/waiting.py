"""These actions only wait: they keep the member key up to date, and say when the next cycle is due."""

from dataclasses import replace

from pgctl.ha.actions import reconcile
from pgctl.ha.remembered.retries import Retries, next_attempt_at, why_waiting
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_duration

SOON = 0.5
"""Seconds until the next cycle while the agent waits for something that sends no event."""

WHILE_WRITES_WAIT = 0.1
"""Seconds until the next cycle if each delay adds to the write downtime, as when a candidate fetches WAL."""


def wait_soon(view: View) -> Plan:
    """Changes nothing but the member key, and runs the next cycle in a moment."""
    return replace(reconcile.publish_only(view), wake_in=SOON, wake_on_members=True)


def wait_for_retry(view: View) -> Plan:
    """Waits until the job that has failed may be tried again."""
    time_left = max(0.05, next_attempt_at(view) - view.now)
    failure = Failure.parse(why_waiting(view)).message  # without its hint, which the member key shows
    reason = f"{failure}; next try in {show_duration(time_left)}"
    return replace(reconcile.publish_only(view), wake_in=time_left, reason=reason)


def wait_for_server(view: View) -> Plan:
    """Waits for the leader's server to come up, or for the next attempt to promote it."""
    promotion_just_failed = view.server.phase is Phase.STANDBY and view.now < view.recall(Retries).retry_at
    return wait_for_retry(view) if promotion_just_failed else wait_soon(view)
