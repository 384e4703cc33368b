"""The function for each kind of job. It may return a message for the log, and raises PgctlError."""

from collections.abc import Callable, Mapping
from typing import Any

from pgctl.agent.workers.job_kinds import data, server, upgrades
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup.rules import jobs as backup_jobs
from pgctl.ha.types import jobs
from pgctl.ha.types.jobs import Job
from pgctl.upgrade.rules import jobs as upgrade_jobs

TABLE: Mapping[type[Job], Callable[[Steps, Any], str | None]] = {
    jobs.Bootstrap: data.bootstrap,
    jobs.Clone: data.clone,
    jobs.Rebuild: data.rebuild,
    jobs.Rewind: data.rewind,
    backup_jobs.Recover: data.recover,
    backup_jobs.RecoverBeside: data.recover_beside,
    jobs.RecoverBackup: data.recover_backup,
    jobs.StartStandby: server.start_standby,
    jobs.StartPrimary: server.start_primary,
    jobs.Restart: server.restart,
    jobs.CopySlots: server.copy_slots,
    jobs.Stop: server.stop,
    jobs.Promote: server.promote,
    upgrade_jobs.PrepareUpgrade: upgrades.prepare,
    upgrade_jobs.UpgradeData: upgrades.upgrade_data,
    upgrade_jobs.PublishUpgrade: upgrades.publish,
    upgrade_jobs.UnpublishUpgrade: upgrades.unpublish,
    upgrade_jobs.BuildUpgrade: upgrades.build,
    upgrade_jobs.FollowUpgrade: upgrades.follow,
    upgrade_jobs.HandOverUpgrade: upgrades.hand_over,
    upgrade_jobs.CopyUpgrade: upgrades.copy,
    upgrade_jobs.DropUpgradeCopy: upgrades.drop_copy,
    upgrade_jobs.ChangeOver: upgrades.change_over,
}
