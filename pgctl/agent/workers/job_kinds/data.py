"""Jobs that create or replace the data directory."""

from dataclasses import replace

from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.ha.types.jobs import Bootstrap, Clone, Owns, Rebuild, RecoverBackup, Rewind
from pgctl.model.member import State
from pgctl.model.server_config import ServerConfig, Upstream
from pgctl.model.timeline import TimelineHistory
from pgctl.primitives.errors import ServerError


def bootstrap(steps: Steps, job: Bootstrap) -> None:
    if steps.bootstrap is None:
        raise ServerError("this member has no bootstrap section")
    steps.server.bootstrap(steps.bootstrap, job.conf, on_state=steps.tell_state)


def clone(steps: Steps, job: Clone) -> str:
    return _clone(steps, job.source, job.conf)


def rebuild(steps: Steps, job: Rebuild) -> str:
    """Replaces the data with a copy. Changes nothing until the source has answered and the old data can be kept."""
    server = steps.server
    server.check_source(job.source, job.conf, job.identifier)
    keep = job.own_wal and server.check_set_aside(required=not job.ordered)
    if job.own_wal and not job.former and job.source is not None:
        steps.note_own_wal(job.source)
    steps.stop_at_once()
    if steps.cancelled():
        raise ServerError("reinitializing was cancelled")
    reason = f"{job.rule}: {job.why}"
    kept = server.set_data_aside(reason, required=not job.ordered, former=job.former) if keep else ""
    done = _clone(steps, job.source, job.conf, replacing="" if kept else reason)
    return "; ".join(filter(None, (done, f"the {'former' if job.former else 'diverged'} data is in {kept}" if kept else "")))


def rewind(steps: Steps, job: Rewind) -> str:
    source = job.source
    if source is None:
        raise ServerError("there is no server to rewind with")
    steps.server.rewind(source, job.conf, before=lambda: steps.note_own_wal(source))
    return steps.start_standby(job.conf)


def recover(steps: Steps, job: Recover) -> str:
    if job.line is not None:
        _restore(steps, job, job.line)
    conf = replace(job.conf, standby=False)
    steps.server.replay(conf, job.timeline)
    steps.tell("starting the server")
    return steps.start_standby(job.conf)


def recover_backup(steps: Steps, job: RecoverBackup) -> None:
    steps.tell_state(State.STARTING)
    steps.server.replay(job.conf, job.timeline, by_hand=True)
    steps.tell("starting the server")
    steps.start_primary(job.conf, steps.after(PROMOTE_WITHIN))


def recover_beside(steps: Steps, job: RecoverBeside) -> str:
    """Stops the primary only when the restored data is complete. An earlier failure changes nothing."""
    server = steps.server
    server.check_beside()
    wanted = server.prepare_restore(job.to, job.line or TimelineHistory(1), job.leader)
    steps.tell_state(State.RUNNING)
    server.restore_beside(wanted, job.conf, job.timeline)
    server.checkpoint(deadline=steps.after(PROMOTE_WITHIN))
    steps.take(Owns.DATA)
    steps.tell_state(State.RESTARTING)
    with steps.clients_waiting():
        steps.shut_down(60.0)
    kept = server.change_over(f"{job.rule}: the cluster goes back to {job.to.isoformat()}")
    steps.start_primary(job.conf, steps.after(PROMOTE_WITHIN))
    return f"today's data is in {kept}"


def _restore(steps: Steps, job: Recover, line: TimelineHistory) -> None:
    """Changes nothing until the archive is known to have all that is needed."""
    wanted = steps.server.prepare_restore(job.to, line, job.leader)
    steps.tell_state(State.CREATING_REPLICA)
    steps.stop_at_once()
    if steps.cancelled():
        raise ServerError("the recovery was cancelled")
    reason = f"{job.rule}: it is to be that of {job.to.isoformat()}"
    steps.server.restore(wanted, reason)


def _clone(steps: Steps, source: Upstream | None, conf: ServerConfig, *, replacing: str = "") -> str:
    if steps.cancelled():
        raise ServerError("cloning was cancelled")
    steps.server.clone(source, conf, replacing=replacing)
    return steps.start_standby(conf)
