"""Runs the jobs that read backups: point-in-time recovery, and the replay of archived WAL before a promotion.

Each job runs outside the agent's loop, and returns its result as a sentence. `steps` gives it the local server, and the
steps that all jobs share, such as a shutdown. `steps.tell` reports progress, and `steps.tell_state` sets the member's state.
"""

import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgctl.agent.workers.job_kinds import planned_stop
from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup import repository
from pgctl.backup.postgresql import base_backup, catch_up, recover, recover_beside
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives.source import Source
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.rules import served
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.backup.rules.served import Goal
from pgctl.ha.types.jobs import Owns, ReplayRepositories
from pgctl.model.members.member import State
from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files, kept_files, version
from pgctl.postgresql.operations import host_files
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.server import Server
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_SHUTDOWN_WITHIN = 60.0
_LEADER_WITHIN = 30.0
"""Seconds that a finished restore waits for a leader, so that a switchover does not waste it."""
_ASK_INTERVAL = Seconds(1.0)

restored_from: list[str] = []
"""The name of the archive of this agent's last restore, as the only item. The list is empty before the first restore.

`pgctl recover` asks the agent for that name, because the job's result, which has it too, is kept for only one cycle.
"""


def replay_repositories(steps: Steps, job: ReplayRepositories) -> str:
    """Replays the WAL that the repositories have beyond this standby's, before a standby cluster is promoted.

    The replay follows only timelines that the paired cluster (the partner) has begun. If the archive has a later timeline
    that this cluster itself has begun, that one was abandoned.
    """
    locations = repository.configured_locations(job.conf.postgresql)
    reconfigure = partial(_change_restore_command, steps)

    def is_partner_timeline(timeline: int) -> bool:
        # Each cluster of a pair may open only its own timeline numbers, so all others are the partner's.
        return not job.pair.may_open(timeline)

    return catch_up.run(steps.server, job.conf, locations, is_partner_timeline, reconfigure)


def _change_restore_command(steps: Steps, conf: ServerConfig) -> None:
    """Reloads the standby's configuration, and restarts a server that reads restore_command only at its start."""
    server = steps.server
    server.write_conf(conf, reload=True)
    needs_restart = files.known_major(server.instance.data_dir) < version.RESTORE_COMMAND_RELOADS
    if needs_restart and server.is_running() and not steps.cancelled():
        server.check_restart(conf)
        steps.shut_down(_SHUTDOWN_WITHIN, steps.restart_watcher(), drain=True)
        steps.start(conf, steps.after(PROMOTE_WITHIN))


def recover_in_place(steps: Steps, job: Recover) -> str:
    """Replaces this member's data with a backup, recovers it to the target, and starts it as a standby.

    `job.line` is the cluster's timeline history. If it is None, the backup is restored already, and an interrupted replay
    continues.
    """
    used_source = None
    if (history := job.line) is not None:
        used_source = _restore_from_any_archive(steps, job, history, partial(_restore_in_place, steps, job))
    replay_conf = replace(job.conf, standby=False)
    instance = steps.server.configured(replay_conf)
    postmasters.stop(instance)
    invalid_databases = recover.replay(instance, replay_conf, job.timeline)
    steps.tell("starting the server")
    start_result = steps.start_standby(job.conf)
    # An invalid database fails the job only after the start, because the user may want the other databases.
    recover.require_valid(invalid_databases, job.to)
    return _result_with_source(used_source, start_result)


def recover_beside_primary(steps: Steps, job: RecoverBeside) -> str:
    """Recovers in a second directory while the primary runs, and then restarts the primary on that data.

    A failure before the restored data are complete changes nothing.
    """
    server = steps.server
    recover_beside.require_no_tablespaces(server.instance.data_dir)

    def run_restore(restore: Restore) -> None:
        steps.tell_state(State.RUNNING)
        recover_beside.restore(server.configured(job.conf), restore, job.conf, job.timeline)

    history = job.line or TimelineHistory(1)
    used_source = _restore_from_any_archive(steps, job, history, run_restore)
    planned_stop.prepare(steps, PROMOTE_WITHIN, optional=False)
    steps.pass_point_of_no_return()
    # Until here the job has left the running server alone. From now on it has the server and its data to itself.
    steps.set_ownership(Owns.DATA)
    steps.tell_state(State.RESTARTING)
    with steps.poolers_paused():
        steps.shut_down(_SHUTDOWN_WITHIN, steps.slow_receiver_watcher())  # no server archives this WAL later
    old_data_path = _swap_data(server, f"{job.rule}: point-in-time recovery to {job.to.isoformat()}")
    conf = steps.later_conf() or job.conf  # a member may have become a synchronous standby during the restore
    steps.start_primary(conf, steps.after(PROMOTE_WITHIN))
    return _result_with_source(used_source, f"the data from before the recovery is in {old_data_path}")


def _restore_from_any_archive(
    steps: Steps, job: Recover, history: TimelineHistory, run_restore: Callable[[Restore], None]
) -> Source:
    """Checks the backup and the WAL of one archive after the other, and restores from the first one that can serve.

    `history` is the cluster's current timeline history. Raises ServerError, and NotBegun if nothing was changed.
    """
    instance = steps.server.configured()
    goal = Goal(job.to, history, job.served, job.leader)

    def attempt(source: Source) -> Source:
        restore = base_backup.prepare(instance, goal, source)
        log.info("restoring the backup %s from %s", restore.backup.label, source)
        run_restore(restore)
        restored_from[:] = [str(source)]
        return source

    try:
        archives = sources.all_configured(instance)
    except ServerError as error:
        raise NotBegun(error.message, detail=error.detail, hint=error.hint) from error
    return sources.try_in_order(instance, archives, attempt)


def _result_with_source(used_source: Source | None, result: str) -> str:
    """Returns the result of the job, which names the repository that was used if there are two."""
    has_two_repositories = isinstance(used_source, sources.OwnRepository) and used_source.fallback_directory is not None
    if not has_two_repositories:
        return result
    return f"restored from {used_source}; {result}" if result else f"restored from {used_source}"


def _restore_in_place(steps: Steps, job: Recover, restore: Restore) -> None:
    """Stops the server, and replaces its data with the backup. The WAL is not replayed yet. Raises ServerError."""
    server = steps.server
    # Both the check of the archive and the restore take long, and the leader may be lost during either.
    _require_other_copy(steps, job, within=0.0)
    steps.pass_point_of_no_return()
    steps.tell_state(State.CREATING_REPLICA)
    steps.stop_at_once()
    if steps.cancelled():
        raise ServerError("the recovery was cancelled")
    server.require(Operation.REMOVE)
    server.end_orphans()
    host_files.save(server.configured())
    reason = f"{job.rule}: point-in-time recovery to {job.to.isoformat()}"
    before_removal = partial(_require_other_copy, steps, job, _LEADER_WITHIN)
    recover.restore(server.configured(), restore, reason, job.permission, before_removal)
    server.forget_problem()


def _require_other_copy(steps: Steps, job: Recover, within: float) -> None:
    """Raises NotBegun unless another member serves as the leader, at the latest after `within` seconds.

    Without one, the data here may be the last copy of the latest commits.
    """
    if job.other_members is None:
        return
    deadline = steps.after(within)
    while not any(served.serves_as_leader(steps.ask_member(name)) for name in job.other_members):
        if steps.cancelled() or steps.clock.now() >= deadline:
            raise NotBegun("no leader answers, so this member keeps its data", detail="they may be the last copy")
        steps.clock.sleep(_ASK_INTERVAL)


def _swap_data(server: Server, reason: str) -> str:
    """Replaces the stopped server's data with those restored beside them. Returns where the old data are kept.

    Raises ServerError; the old data are then unchanged, or set aside.
    """
    server.require(Operation.REMOVE)
    host_files.save(server.configured())
    kept_files.write(server.instance.data_dir, agent_files.BEING_REPLACED)
    try:
        old_data_path = server.set_data_aside(reason, required=True)
    except ServerError:
        kept_files.remove(server.instance.data_dir, agent_files.BEING_REPLACED)
        raise
    recover_beside.move_in(server.instance)
    return old_data_path
