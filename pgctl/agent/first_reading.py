"""A new agent reads the DCS once before it answers any request. That must not cost a leader without the DCS its lease."""

import logging

from pgctl.agent import exit_switchover, name_check
from pgctl.agent.driver import Driver
from pgctl.agent.services import Services
from pgctl.ha.outage import resumption
from pgctl.ha.types.effects import ReadServer, TryWrite
from pgctl.primitives.errors import ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_LONGEST_WAIT = Seconds(3.0)
_SHORTEST_WAIT = Seconds(0.2)


def check_or_inherit(services: Services, driver: Driver) -> None:
    """Checks this member's name against the cluster, or continues the previous agent's lease if the DCS cannot.

    The DCS is not asked while the previous agent's failsafe promise lasts. The promise proves that the name belongs to this
    host, and its leader needs this member's REST API before its lease ends. Raises ConfigError.
    """
    promise = services.promise.read()
    # A promise without `ping` is only assumed after a reboot, and proves nothing.
    if promise is not None and promise.ping is not None and services.clock.now() < promise.until:
        return
    try:
        cluster = services.store.read(budget=_budget(services, driver))
    except StoreUnreachable:
        _inherit_lease(services, driver)
        return
    driver.begin()
    if _time_until_fence_acts(services, driver) > 0 and driver.perform(TryWrite()) is not None:
        _inherit_lease(services, driver)
        return
    name_check.refuse_duplicate(services.name, cluster, services.client, _LONGEST_WAIT)
    exit_switchover.withdraw_stale_request(services, cluster)


def _time_until_fence_acts(services: Services, driver: Driver) -> float:
    """Returns the seconds for which the previous agent's lease could still be continued without the DCS."""
    if not services.fence.armed or services.leader_record.read() is None:
        return 0.0
    return services.fence.deadline - driver.settings.margin - services.clock.now()


def _budget(services: Services, driver: Driver) -> Seconds:
    """Returns the time for the reading, which leaves most of such a lease for asking the members."""
    time_left = _time_until_fence_acts(services, driver)
    return _LONGEST_WAIT if time_left <= 0 else Seconds(min(_LONGEST_WAIT, max(_SHORTEST_WAIT, time_left / 8)))


def _inherit_lease(services: Services, driver: Driver) -> None:
    if _time_until_fence_acts(services, driver) <= 0:
        return
    driver.begin()
    try:
        server = driver.perform(ReadServer())
    except ServerError:  # the first cycle reports it
        return
    if resumption.may_inherit_lease(services.leader_record.read(), server):
        log.warning("the DCS is unavailable: continuing the previous agent's lease, if every other member agrees")
        services.lease.hold_without_dcs(services.fence.deadline, driver.settings.margin, inherited=True)
