"""Maps each kind of job to the function that carries it out.

Such a function may return a message for the log, and raises PgctlError if the job fails.
"""

from collections.abc import Callable, Mapping
from typing import Any

from pgctl.agent.workers.job_kinds import data, server
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types import jobs
from pgctl.ha.types.jobs import Job

JobFunctions = Mapping[type[Job], Callable[[Steps, Any], str | None]]

TABLE: JobFunctions = {
    jobs.Bootstrap: data.bootstrap,
    jobs.Clone: data.clone,
    jobs.Rebuild: data.rebuild,
    jobs.Rewind: data.rewind,
    jobs.RecoverBackup: data.recover_backup,
    jobs.StartStandby: server.start_standby,
    jobs.StartPrimary: server.start_primary,
    jobs.Restart: server.restart,
    jobs.CopySlots: server.copy_slots,
    jobs.Stop: server.stop,
    jobs.Promote: server.promote,
}
