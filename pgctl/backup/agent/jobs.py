"""The jobs of point-in-time recovery: in place of a stopped server's data, or beside a running primary."""

from dataclasses import replace

from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup.postgresql import base_backup, recover, recover_beside
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.backup.rules.served import Goal
from pgctl.ha.types.jobs import Owns
from pgctl.model.member import State
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql.operations import host_files
from pgctl.postgresql.process import postmaster as postmasters
from pgctl.postgresql.server import Server
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import ServerError


def in_place(steps: Steps, job: Recover) -> str:
    """Without `job.line` the backup is restored already, and an interrupted replay continues."""
    if job.line is not None:
        _restore(steps, job, job.line)
    conf = replace(job.conf, standby=False)
    instance = steps.server.configured(conf)
    postmasters.stop(instance)
    invalid = recover.replay(instance, conf, job.timeline)
    steps.tell("starting the server")
    started = steps.start_standby(job.conf)
    recover.require_valid(invalid, job.to)  # after the start: the other databases may be what is wanted
    return started


def beside(steps: Steps, job: RecoverBeside) -> str:
    """Stops the primary only when the restored data is complete. An earlier failure changes nothing."""
    server = steps.server
    recover_beside.check(server.instance.data_dir)
    wanted = _choose_backup(server, job, job.line or TimelineHistory(1))
    steps.tell_state(State.RUNNING)
    recover_beside.restore(server.configured(job.conf), wanted, job.conf, job.timeline)
    server.checkpoint(deadline=steps.after(PROMOTE_WITHIN))
    steps.take(Owns.DATA)
    steps.tell_state(State.RESTARTING)
    with steps.clients_waiting():
        steps.shut_down(60.0)
    kept = _change_over(server, f"{job.rule}: point-in-time recovery to {job.to.isoformat()}")
    steps.start_primary(job.conf, steps.after(PROMOTE_WITHIN))
    return f"the data from before the recovery is in {kept}"


def _choose_backup(server: Server, job: Recover | RecoverBeside, line: TimelineHistory) -> Restore:
    """Chooses and checks the backup and the WAL. `line` is today's history. Changes nothing locally. Raises NotBegun."""
    return base_backup.prepare(server.configured(), Goal(job.to, line, job.served, job.leader))


def _restore(steps: Steps, job: Recover, line: TimelineHistory) -> None:
    """Changes nothing until the archive is known to have all that is needed."""
    server = steps.server
    wanted = _choose_backup(server, job, line)
    steps.tell_state(State.CREATING_REPLICA)
    steps.stop_at_once()
    if steps.cancelled():
        raise ServerError("the recovery was cancelled")
    server.require(Operation.REMOVE)
    server.end_orphans()
    host_files.save(server.configured())
    recover.restore(server.configured(), wanted, f"{job.rule}: point-in-time recovery to {job.to.isoformat()}")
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
