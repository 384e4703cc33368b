"""Jobs of upgrades to another major version, in place and live."""

from dataclasses import replace

from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types.jobs import Owns
from pgctl.model.server_config import StopMode
from pgctl.primitives.errors import ServerError
from pgctl.upgrade.agent.on_server import data_upgrade, live_upgrade
from pgctl.upgrade.rules.jobs import (
    BuildUpgrade,
    ChangeOver,
    CopyUpgrade,
    DropUpgradeCopy,
    FollowUpgrade,
    HandOverUpgrade,
    PrepareUpgrade,
    PublishUpgrade,
    UnpublishUpgrade,
    UpgradeData,
)

_PREPARE_WITHIN = 600.0
_CLEAR_UP_WITHIN = 60.0
_BUILD_WITHIN = 86400.0
_HAND_OVER_WITHIN = 5.0
"""Seconds for which clients wait at most for a new major version to receive all changes; then the old one continues."""


def prepare(steps: Steps, job: PrepareUpgrade) -> str:
    return f"identifier={data_upgrade(steps.server).prepare(job.to, steps.after(_PREPARE_WITHIN))}"


def upgrade_data(steps: Steps, job: UpgradeData) -> str:
    steps.server.checkpoint(deadline=steps.after(_PREPARE_WITHIN))
    with steps.clients_waiting():
        steps.shut_down(job.timeout)
        kept = data_upgrade(steps.server).upgrade(job.timeline, None)
    return f"the former version's data are kept in {kept}"


# --- live -------------------------------------------------------------------------------------------------------------


def publish(steps: Steps, _job: PublishUpgrade) -> None:
    live_upgrade(steps.server).publish(steps.after(_PREPARE_WITHIN))


def unpublish(steps: Steps, _job: UnpublishUpgrade) -> None:
    live_upgrade(steps.server).unpublish(steps.after(_CLEAR_UP_WITHIN))
    live_upgrade(steps.server).drop_copy()


def build(steps: Steps, job: BuildUpgrade) -> None:
    steps.server.checkpoint(deadline=steps.after(_PREPARE_WITHIN))
    steps.server.stop(StopMode.FAST, deadline=steps.after(_PREPARE_WITHIN))
    live_upgrade(steps.server).build(job.conf, job.source, job.to, steps.after(_BUILD_WITHIN))


def follow(steps: Steps, job: FollowUpgrade) -> None:
    server = steps.server
    if not server.is_running():
        if job.timeline:
            data_upgrade(server).begin_timeline(job.timeline, steps.after(_PREPARE_WITHIN))
        steps.start(job.conf, steps.after(_PREPARE_WITHIN))
    if job.former:
        live_upgrade(server).follow_back(job.source, steps.after(_PREPARE_WITHIN))
    else:
        live_upgrade(server).follow(job.source, steps.after(_BUILD_WITHIN))


def hand_over(steps: Steps, job: HandOverUpgrade) -> None:
    """Does the slow steps before clients have to wait. After a failure clients can connect again."""
    server, until = steps.server, steps.after(_BUILD_WITHIN)
    with live_upgrade(server).handover(job.first, until, returns=job.returns) as handover:
        handover.compare(until)
        if job.keep_former:
            live_upgrade(server).prepare_rollback(job.first, steps.after(_PREPARE_WITHIN))
        server.checkpoint(deadline=steps.after(_PREPARE_WITHIN))
        steps.take(Owns.SERVER)
        server.write_conf(replace(job.conf, closed=True), reload=False)
        try:
            with steps.clients_waiting():
                steps.cut_off()
                server.reload()
                handover.complete(steps.after(_HAND_OVER_WITHIN))
                server.stop(StopMode.FAST, deadline=steps.after(job.timeout))
                handover.release(steps.after(_HAND_OVER_WITHIN))
                if job.keep_former:
                    live_upgrade(server).begin_rollback(handover, steps.after(_HAND_OVER_WITHIN))
        except ServerError:
            if server.is_running():
                server.write_conf(job.conf, reload=True)
            raise


def copy(steps: Steps, job: CopyUpgrade) -> str:
    until = steps.after(_BUILD_WITHIN)
    return f"identifier={live_upgrade(steps.server).copy(job.source, job.to, until)}"


def drop_copy(steps: Steps, _job: DropUpgradeCopy) -> None:
    live_upgrade(steps.server).drop_copy()


def change_over(steps: Steps, job: ChangeOver) -> str:
    steps.stop_at_once()
    kept = live_upgrade(steps.server).change_over()
    started = steps.start_standby(job.conf)
    return "; ".join(filter(None, (f"the former version's data are kept in {kept}", started)))
