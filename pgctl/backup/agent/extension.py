"""Lists the jobs, REST handlers and tasks that backups and point-in-time recovery add to the agent."""

import logging
from functools import partial

from pgctl.agent.extension import Extension
from pgctl.agent.shared.handlers import Handler
from pgctl.backup import operations, repository
from pgctl.backup.agent import archive_watch, commands, jobs, listing, requests, scheduler
from pgctl.backup.operations import UsedArchive
from pgctl.backup.postgresql import first_recovery, recover_beside, replay
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import copy_isolation
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)


def _clean_up(instance: Instance) -> None:
    """Cleans up after an interrupted restore. A failure does not keep the agent from starting."""
    try:
        recover_beside.clean_up_after_crash(instance)
    except ServerError as error:
        log.warning("%s", error)


EXTENSION = Extension(
    jobs={
        Recover: jobs.recover_in_place,
        RecoverBeside: jobs.recover_beside_primary,
        ReplayRepositories: jobs.replay_repositories,
    },
    handlers=(
        Handler(operations.CHECK_HANDOVER, in_loop=commands.hand_over, check=commands.check_handover),
        Handler(operations.HAND_OVER, in_loop=commands.hand_over, check=commands.check_handover),
        Handler(operations.RECOVER, in_loop=commands.recover, check=commands.check_recovery),
        Handler(operations.CHECK_ARCHIVE, beside_loop=listing.check_archive, check=commands.check_target),
        Handler(operations.LIST_FOR_TARGET, beside_loop=listing.list_for_target, check=commands.check_target),
        Handler(operations.LIST_LINKS, beside_loop=lambda services, _: copy_isolation.find(services.instance())),
        Handler(operations.NAME_ARCHIVE, beside_loop=lambda *_: UsedArchive("".join(jobs.restored_from))),
        Handler(
            operations.LIST_BACKUPS,
            beside_loop=lambda services, _: listing.read_backups(services.server, services.tasks.stopped),
        ),
        Handler(operations.REQUEST_RUN, beside_loop=requests.request_run, check=requests.check_run),
        Handler(operations.READ_REPOSITORY, beside_loop=requests.read_repository, check=requests.require_enabled),
        Handler(operations.CHECK_REPOSITORY, beside_loop=partial(requests.try_proposal, requests.check_host)),
        Handler(operations.CREATE_REPOSITORY, beside_loop=partial(requests.try_proposal, requests.create_stanza)),
        Handler(operations.INSTALL_KEYS, beside_loop=requests.install_keys),
        Handler(operations.SHARE_KEYS, beside_loop=requests.share_keys),
    ),
    clone_methods={repository.CLONE_METHOD: replay.clone},
    after_bootstrap_method=(first_recovery.set_target,),
    probes=(archive_watch.with_archive_hole,),
    cleanups=(_clean_up,),
    tasks=(scheduler.tasks,),
)
