"""What base backups and point-in-time recovery add to the agent."""

import logging

from pgctl.agent.api.access import Level
from pgctl.agent.api.validation.request import Route
from pgctl.agent.extension import Extension
from pgctl.backup import repository
from pgctl.backup.agent import archive_watch, commands, jobs, listing, requests, scheduler, validation
from pgctl.backup.postgresql import recover_beside, replay
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError
from pgctl.rest import schema

log = logging.getLogger(__name__)


def _clean_up(instance: Instance) -> None:
    """Cleans up after an interrupted restore. A failure does not keep the agent from starting."""
    try:
        recover_beside.settle(instance)
    except ServerError as error:
        log.warning("%s", error)


EXTENSION = Extension(
    jobs={Recover: jobs.in_place, RecoverBeside: jobs.beside, ReplayRepositories: jobs.replay_repositories},
    routes={
        ("POST", schema.RECOVER): Route(Level.ADMINISTER, validation.recover, "recover"),
        ("POST", schema.BACKUPS): Route(Level.OPERATE, validation.backups, "begin_long"),
        ("POST", schema.BACKUP): Route(Level.OPERATE, requests.validate_run, "begin_long"),
        ("POST", schema.BACKUP_CHECK): Route(Level.OPERATE, requests.validate_check, "begin_long"),
        ("POST", schema.BACKUP_REPOSITORY): Route(Level.ADMINISTER, requests.validate_step, "begin_long"),
    },
    commands={"recover": commands.recover},
    long_commands={
        schema.BACKUPS: listing.answer,
        schema.BACKUP: requests.request_run,
        schema.BACKUP_CHECK: requests.check_now,
        schema.BACKUP_REPOSITORY: requests.take_step,
    },
    clone_methods={repository.CLONE_METHOD: replay.clone},
    probes=(archive_watch.with_hole,),
    cleanups=(_clean_up,),
    tasks=(scheduler.tasks,),
)
