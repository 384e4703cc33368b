"""This module checks the premises of an upgrade or a rollback right before the primary stops.

Nobody has paused the cluster, the plan still stands, and whoever must write to the DCS next has just shown that it can. That
is the leader, and in a live upgrade also the new primary.

An upgrade in place asks once more after pg_upgrade, which may take minutes, while the old data can still be restored.
"""

from http import HTTPStatus

from pgctl.agent import stop_premises
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.jobs import Job
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations
from pgctl.upgrade.rules.jobs import HandOverUpgrade, UpgradeData

_ANSWER_WITHIN = Seconds(5.0)
_CANNOT_BE_ASKED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
"""An agent answers so if it refuses this member's login. Its member key has to do then."""


def why_not_stop(services: SharedServices, job: Job) -> str | None:
    """Returns why the job must not stop the primary for another major version, or None if it may, or is another job."""
    if not isinstance(job, HandOverUpgrade | UpgradeData):
        return None
    has_stopped = isinstance(job, UpgradeData) and not services.server.is_running()
    if has_stopped:  # a pause no longer counts, because the upgrade ends the write downtime
        return _own_refusal(services)
    # The other member is asked first, so that its delay does not age the reading.
    if isinstance(job, HandOverUpgrade) and (why := _new_primarys_obstacle(services, job.new_primary.name)) is not None:
        return why
    if (why := stop_premises.leaders_obstacle(services, _obstacle_in_plan)) is not None:
        return why
    return _own_refusal(services)


def try_write(services: SharedServices, _command: Command[DryRun]) -> str:
    """Shows the leader that this member can write to the DCS. Raises Refused if it cannot."""
    if (why := _own_refusal(services)) is not None:
        raise Refused(HTTPStatus.CONFLICT, why)
    return "the DCS accepts writes"


def _new_primarys_obstacle(services: SharedServices, name: str) -> str | None:
    cluster = services.published_state.last_view.last_read
    member = cluster.member(name) if cluster is not None else None
    if member is None:
        return f"{name}, which was to take over, is gone"
    try:
        response = services.client.call(ApiCall.for_operation(member, operations.TRY_WRITE, DryRun()), budget=_ANSWER_WITHIN)
    except PgctlError:
        return f"the agent of {name}, which was to take over, does not answer"
    if response.status == HTTPStatus.OK or response.status in _CANNOT_BE_ASKED:
        return None
    return f"{name}, which was to take over, has not shown that it can write to the DCS"


def _obstacle_in_plan(cluster: Cluster) -> str | None:
    return "the upgrade was given up" if cluster.upgrade.fault or not cluster.upgrade.revocable else None


def _own_refusal(services: SharedServices) -> str | None:
    return None if stop_premises.try_write(services) else f"the DCS accepts no writes from {services.name}, or is too slow"
