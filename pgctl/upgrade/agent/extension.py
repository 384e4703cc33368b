"""What upgrades add to the agent."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from pgctl.agent.extension import Extension
from pgctl.agent.shared.handlers import Handler
from pgctl.model.server.server_state import ServerState
from pgctl.upgrade import operations
from pgctl.upgrade.agent import commands, jobs, own_restart
from pgctl.upgrade.postgresql import directories
from pgctl.upgrade.rules import jobs as kinds


def _add_upgrade_marks(state: ServerState, data_dir: Path) -> ServerState:
    """Adds what the marks of an upgrade say, so that the rules can continue it after a restart of the agent."""
    former = directories.former_identifier(data_dir)
    prepared, copy = (
        (directories.prepared_identifier(data_dir), directories.copy_identifier(data_dir))
        if directories.work_dir(data_dir).exists()
        else ("", "")
    )
    if not (former or prepared or copy):
        return state
    return replace(state, upgraded_from=former, prepared_upgrade=prepared, upgraded_copy=copy)


EXTENSION = Extension(
    jobs={
        kinds.PrepareUpgrade: jobs.prepare,
        kinds.UpgradeData: jobs.upgrade_data,
        kinds.PublishUpgrade: jobs.publish,
        kinds.UnpublishUpgrade: jobs.unpublish,
        kinds.BuildUpgrade: jobs.build,
        kinds.FollowUpgrade: jobs.follow,
        kinds.WatchUpgrade: jobs.watch,
        kinds.FallBack: jobs.fall_back,
        kinds.HandOverUpgrade: jobs.hand_over,
        kinds.CopyUpgrade: jobs.copy,
        kinds.DropUpgradeCopy: jobs.drop_copy,
        kinds.ChangeOver: jobs.change_over,
    },
    handlers=(
        Handler(operations.CHECK_HOST, beside_loop=commands.check_host, turn=operations.UPGRADE.path),
        Handler(operations.RESTART_AGENT, beside_loop=own_restart.restart_if_outdated),
        Handler(operations.CANCEL, in_loop=commands.cancel),
        Handler(operations.FALL_BACK, in_loop=commands.fall_back),
        Handler(operations.CHECK_ROLLBACK, beside_loop=commands.check_rollback),
        Handler(operations.ROLL_BACK, in_loop=commands.roll_back),
        Handler(operations.UPGRADE, in_loop=commands.upgrade),
        Handler(operations.FINISH, commands.end_rollback, commands.remove_former, check=commands.require_ended),
    ),
    probes=(_add_upgrade_marks,),
    cleanups=(partial(directories.clean_up, keep_copy=True),),
)
