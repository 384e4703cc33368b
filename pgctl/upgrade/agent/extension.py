"""This module lists what upgrades add to the agent: jobs, REST handlers, a probe of the data directory, and a cleanup."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from pgctl.agent.extension import Extension
from pgctl.agent.shared.handlers import Handler
from pgctl.model.server.server_state import ServerState
from pgctl.upgrade import operations
from pgctl.upgrade.agent import commands, jobs, last_check, own_restart
from pgctl.upgrade.postgresql import directories
from pgctl.upgrade.rules import jobs as kinds


def _add_upgrade_marks(state: ServerState, data_dir: Path) -> ServerState:
    """Adds the system identifiers that an upgrade has recorded on disk to the server's state.

    With them the rules can continue the upgrade after a restart of the agent. Each is empty if there are no such data:

    1. `upgraded_from` is the identifier that the data had before a live upgrade converted them.
    2. `prepared_upgrade` is that of an empty data directory which waits for pg_upgrade.
    3. `upgraded_copy` is that of a standby's clone of the new version.
    """
    former_identifier = directories.publisher_identifier(data_dir)
    prepared_identifier = ""
    copy_identifier = ""
    if directories.work_dir(data_dir).exists():
        prepared_identifier = directories.prepared_identifier(data_dir)
        copy_identifier = directories.read_clone_mark(data_dir)
    if not (former_identifier or prepared_identifier or copy_identifier):
        return state
    return replace(
        state, upgraded_from=former_identifier, prepared_upgrade=prepared_identifier, upgraded_copy=copy_identifier
    )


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
    # `in_loop` runs between two cycles, and `beside_loop` in a thread of its own, unless `in_loop` has replied. With `turn`
    # a handler shares the lock of another path, so that the two never run at once.
    handlers=(
        Handler(operations.CHECK_HOST, beside_loop=commands.check_host, turn=operations.UPGRADE.path),
        Handler(operations.RESTART_AGENT, beside_loop=own_restart.restart_if_outdated),
        Handler(operations.CANCEL, in_loop=commands.cancel),
        Handler(operations.TRY_WRITE, beside_loop=last_check.try_write),
        Handler(operations.FALL_BACK, in_loop=commands.fall_back),
        Handler(operations.CHECK_ROLLBACK, beside_loop=commands.check_rollback),
        Handler(operations.ROLL_BACK, in_loop=commands.roll_back),
        Handler(operations.UPGRADE, in_loop=commands.upgrade),
        Handler(
            operations.FINISH,
            in_loop=commands.end_rollback,
            beside_loop=commands.remove_former,
            check=commands.require_ended,
        ),
    ),
    last_checks=(last_check.why_not_stop,),
    probes=(_add_upgrade_marks,),
    # This completes or undoes an interrupted upgrade of the data directory. A live upgrade may still need its clone.
    cleanups=(partial(directories.clean_up, keep_clone=True),),
)
