"""The function for each kind of job. It may return a message for the log, and raises PgctlError."""

from collections.abc import Callable, Mapping
from typing import Any

from pgctl.agent.workers.job_kinds import data, server, upgrades
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types import jobs
from pgctl.ha.types.jobs import Job

TABLE: Mapping[type[Job], Callable[[Steps, Any], str | None]] = {
    jobs.Bootstrap: data.bootstrap,
    jobs.Clone: data.clone,
    jobs.Rebuild: data.rebuild,
    jobs.Rewind: data.rewind,
    jobs.Recover: data.recover,
    jobs.RecoverBeside: data.recover_beside,
    jobs.RecoverBackup: data.recover_backup,
    jobs.StartStandby: server.start_standby,
    jobs.StartPrimary: server.start_primary,
    jobs.Restart: server.restart,
    jobs.CopySlots: server.copy_slots,
    jobs.Stop: server.stop,
    jobs.Promote: server.promote,
    jobs.PrepareUpgrade: upgrades.prepare,
    jobs.UpgradeData: upgrades.upgrade_data,
    jobs.PublishUpgrade: upgrades.publish,
    jobs.UnpublishUpgrade: upgrades.unpublish,
    jobs.BuildUpgrade: upgrades.build,
    jobs.FollowUpgrade: upgrades.follow,
    jobs.HandOverUpgrade: upgrades.hand_over,
    jobs.CopyUpgrade: upgrades.copy,
    jobs.DropUpgradeCopy: upgrades.drop_copy,
    jobs.ChangeOver: upgrades.change_over,
}
