"""The jobs that read backups: point-in-time recovery, in place or beside a primary, and the replay before a promotion."""

import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup import repository
from pgctl.backup.postgresql import base_backup, catch_up, recover, recover_beside
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives.source import Source
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.backup.rules.served import Goal
from pgctl.ha.types.jobs import Owns, ReplayRepositories
from pgctl.model.members.member import State
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files, version
from pgctl.postgresql.operations import host_files
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.server import Server
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import NotBegun, ServerError

log = logging.getLogger(__name__)

restored_from: list[str] = []
"""The archive of this agent's last restore, for the command: the result of a job is gone after one cycle."""


def replay_repositories(steps: Steps, job: ReplayRepositories) -> str:
    """Follows only the partner's timelines. A later one of this cluster was given up."""
    ordinals = repository.configured_locations(job.conf.postgresql)
    reconfigure = partial(_change_restore_command, steps)
    return catch_up.run(steps.server, job.conf, ordinals, lambda timeline: not job.pair.may_open(timeline), reconfigure)


def _change_restore_command(steps: Steps, conf: ServerConfig) -> None:
    """Reloads the standby's configuration, and restarts a server that reads restore_command only at its start."""
    server = steps.server
    server.write_conf(conf, reload=True)
    needs_restart = files.known_major(server.instance.data_dir) < version.RESTORE_COMMAND_RELOADS
    if needs_restart and server.is_running() and not steps.cancelled():
        server.check_restart(conf)
        steps.shut_down(60.0, steps.ending_holdups(), drain=True)
        steps.start(conf, steps.after(PROMOTE_WITHIN))


def recover_in_place(steps: Steps, job: Recover) -> str:
    """Without `job.line` the backup is restored already, and an interrupted replay continues."""
    used = None
    if (history := job.line) is not None:
        used = _from_any_archive(steps, job, history, lambda wanted: _restore(steps, job, wanted))
    conf = replace(job.conf, standby=False)
    instance = steps.server.configured(conf)
    postmasters.stop(instance)
    invalid = recover.replay(instance, conf, job.timeline)
    steps.tell("starting the server")
    started = steps.start_standby(job.conf)
    recover.require_valid(invalid, job.to)  # after the start: the other databases may be what is wanted
    return _result_with_source(used, started)


def recover_beside_primary(steps: Steps, job: RecoverBeside) -> str:
    """Stops the primary only when the restored data is complete. An earlier failure changes nothing."""
    server = steps.server
    recover_beside.require_no_tablespaces(server.instance.data_dir)

    def restore(wanted: Restore) -> None:
        steps.tell_state(State.RUNNING)
        recover_beside.restore(server.configured(job.conf), wanted, job.conf, job.timeline)

    used = _from_any_archive(steps, job, job.line or TimelineHistory(1), restore)
    server.checkpoint(deadline=steps.after(PROMOTE_WITHIN))
    steps.take(Owns.DATA)
    steps.tell_state(State.RESTARTING)
    with steps.clients_waiting():
        steps.shut_down(60.0)
    kept = _change_over(server, f"{job.rule}: point-in-time recovery to {job.to.isoformat()}")
    steps.start_primary(job.conf, steps.after(PROMOTE_WITHIN))
    return _result_with_source(used, f"the data from before the recovery is in {kept}")


def _from_any_archive(steps: Steps, job: Recover, history: TimelineHistory, restore: Callable[[Restore], None]) -> Source:
    """Checks the backup and the WAL of one archive after the other, and restores from the first one that can serve.

    `history` is today's history. Raises ServerError, and NotBegun if nothing was changed.
    """
    instance = steps.server.configured()
    goal = Goal(job.to, history, job.served, job.leader)

    def attempt(source: Source) -> Source:
        wanted = base_backup.prepare(instance, goal, source)
        log.info("restoring the backup %s from %s", wanted.backup.label, source)
        restore(wanted)
        restored_from[:] = [str(source)]
        return source

    try:
        archives = sources.all_configured(instance)
    except ServerError as error:
        raise NotBegun(error.message, detail=error.detail, hint=error.hint) from error
    return sources.try_in_order(instance, archives, attempt)


def _result_with_source(used: Source | None, result: str) -> str:
    """The result of the job, which says which repository has served if there was a choice."""
    had_choice = isinstance(used, sources.OwnRepository) and used.fallback_directory is not None
    return "; ".join(filter(None, (f"restored from {used}", result))) if had_choice else result


def _restore(steps: Steps, job: Recover, wanted: Restore) -> None:
    server = steps.server
    steps.tell_state(State.CREATING_REPLICA)
    steps.stop_at_once()
    if steps.cancelled():
        raise ServerError("the recovery was cancelled")
    server.require(Operation.REMOVE)
    server.end_orphans()
    host_files.save(server.configured())
    reason = f"{job.rule}: point-in-time recovery to {job.to.isoformat()}"
    recover.restore(server.configured(), wanted, reason, job.permission)
    server.forget_problem()


def _change_over(server: Server, reason: str) -> str:
    """Replaces the stopped server's data with those restored beside them. Returns where the old data are kept.

    Raises ServerError; the old data are then unchanged, or set aside.
    """
    server.require(Operation.REMOVE)
    host_files.save(server.configured())
    recover_beside.mark_replaced(server.instance.data_dir)
    try:
        kept = server.set_data_aside(reason, required=True)
    except ServerError:
        recover_beside.unmark_replaced(server.instance.data_dir)
        raise
    recover_beside.move_in(server.instance)
    return kept
