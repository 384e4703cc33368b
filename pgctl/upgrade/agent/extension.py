"""What upgrades add to the agent."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from pgctl.agent.api.access import Level
from pgctl.agent.api.validation.request import Route
from pgctl.agent.extension import Extension
from pgctl.model.server import ServerState
from pgctl.rest import schema
from pgctl.upgrade.agent import commands, jobs, own_restart, validation
from pgctl.upgrade.postgresql import place
from pgctl.upgrade.rules import jobs as kinds


def _with_marks(state: ServerState, data_dir: Path) -> ServerState:
    """Adds what the marks of an upgrade say, so that the rules can continue it after a restart of the agent."""
    former = place.former_identifier(data_dir)
    prepared, copy = (place.prepared(data_dir), place.copied(data_dir)) if place.work_of(data_dir).exists() else ("", "")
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
    routes={
        ("POST", schema.UPGRADE_CHECK): Route(Level.OPERATE, validation.check, "begin_long"),
        ("POST", schema.RESTART_AGENT): Route(Level.OPERATE, validation.restart_agent, "begin_long"),
        ("POST", schema.UPGRADE): Route(Level.ADMINISTER, validation.begin, "upgrade"),
        ("DELETE", schema.UPGRADE): Route(Level.ADMINISTER, validation.finish, "finish_upgrade"),
    },
    commands={"upgrade": commands.upgrade, "finish_upgrade": commands.finish},
    long_commands={
        schema.UPGRADE_CHECK: commands.ask_host,
        schema.UPGRADE: commands.ask_host,
        schema.RESTART_AGENT: own_restart.answer,
    },
    probes=(_with_marks,),
    cleanups=(partial(place.settle, keep_copy=True),),
)
