"""Carries out the jobs that create or replace the data directory. A text that a job returns goes into the log."""

from dataclasses import replace

from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.ha.types.jobs import Bootstrap, Clone, Rebuild, RecoverBackup, Rewind
from pgctl.model.event_history.events import LostWal
from pgctl.model.members.member import State
from pgctl.model.server import clone_plan
from pgctl.model.server.server_config import Replacement, ServerConfig, Upstream
from pgctl.primitives.errors import NotBegun, ServerError

_FREE_SPACE_HINT = "Free disk space, or run `pgctl reinit`, which offers to delete them first."
_ACCEPT_LOSS_HINT = "Copy what you need from this member, and then run `pgctl reinit --accept-data-loss`."
_UNKNOWN_LOSS = LostWal(0)
"""The event history shows this as "an unknown amount of WAL"."""


def bootstrap(steps: Steps, job: Bootstrap) -> None:
    if steps.bootstrap is None:
        raise ServerError("this member has no bootstrap section")
    steps.server.bootstrap(steps.bootstrap, job.conf, on_state=steps.tell_state)


def clone(steps: Steps, job: Clone) -> str:
    return _clone_and_start(steps, job.source, job.conf)


def rebuild(steps: Steps, job: Rebuild) -> str:
    """Replaces the data with a clone. Changes nothing until the source has answered and the clone is planned.

    If the clone fails or its server does not start, the old data are put back, and the rules start the server again.

    The old data meet one of three fates:

    * They are *set aside*, and stay on the host under another name, if they may have WAL that no other member has
      (`job.own_wal`). Data that are set aside are not put back.
    * Otherwise they are kept until the clone works, as `Replacement` describes.
    * If they cannot be kept that long, they are deleted before the clone, which needs `job.permission`.

    `job.only_copy` says that the leader may lack commits which these data have acknowledged. `job.former` says that the
    data are of the former major version, after an upgrade.
    """
    server = steps.server
    server.check_source(job.source, job.conf, job.identifier)
    # Unless an operator has requested the job, it fails here if such data cannot be set aside.
    can_set_aside = job.own_wal and server.check_set_aside(required=not job.requested)
    if job.must_set_aside and not can_set_aside:
        raise NotBegun("the data may have commits that the leader has lost, and cannot be set aside", hint=_ACCEPT_LOSS_HINT)
    must_delete_data_first = _must_delete_data_first(steps, job, can_set_aside=can_set_aside)
    sets_data_aside = can_set_aside and not must_delete_data_first
    steps.pass_point_of_no_return()
    _note_wal_to_be_lost(steps, job)
    # With `drain`, clients that are just logging in get a second to leave. A standby does that anyway, but this server may
    # be the subscriber of an upgrade, which is out of recovery.
    steps.stop_at_once(drain=True)
    if steps.cancelled():
        raise ServerError("reinitializing was cancelled")
    reason = f"{job.rule}: {job.why}"
    aside_path = server.set_data_aside(reason, required=job.must_set_aside, former=job.former) if sets_data_aside else ""
    replacement = Replacement(
        reason=reason,
        wal_end=job.wal_end,
        loss_accepted=job.loss_accepted,
        permission=job.permission if must_delete_data_first else None,
        requested=job.requested,
    )
    if not aside_path:  # the old data are still in the data directory, and the clone replaces them
        return _clone_and_start(steps, job.source, job.conf, replacement)
    start_message = _clone_and_start(steps, job.source, job.conf)
    aside_message = f"the {'former' if job.former else 'diverged'} data is in {aside_path}"
    return f"{start_message}; {aside_message}" if start_message else aside_message


def _note_wal_to_be_lost(steps: Steps, job: Rebuild) -> None:
    """Records, for the event history, how much WAL is given up with the present data."""
    if job.only_copy:  # the leader may lack commits, but the timelines do not show which, so the loss is unknown
        steps.change(lambda state: replace(state, lost=_UNKNOWN_LOSS))
    elif job.own_wal and not job.former and job.source is not None:  # a former major version's data lose nothing
        steps.note_own_wal(job.source)


def _must_delete_data_first(steps: Steps, job: Rebuild, *, can_set_aside: bool) -> bool:
    """Plans the clone, and returns whether the present data must be deleted before it.

    Raises NotBegun if they must but the job has no permission for that, or if the clone cannot fit.
    """
    plan = steps.server.plan_clone(job.source, job.conf.create_replica_methods, loss_accepted=job.loss_accepted)
    if plan.refusal:
        raise clone_plan.refusal_error(plan.refusal)
    obstacle = plan.why_not_kept(can_set_aside=can_set_aside)
    if obstacle and job.permission is None:
        hint = _ACCEPT_LOSS_HINT if job.only_copy else _FREE_SPACE_HINT
        raise NotBegun("the present data cannot be kept during a clone", detail=obstacle, hint=hint)
    return obstacle is not None


def rewind(steps: Steps, job: Rewind) -> str:
    source = job.source
    if source is None:
        raise ServerError("there is no server to rewind with")
    steps.server.rewind(source, job.conf, before=lambda: steps.note_own_wal(source))
    return steps.start_standby(job.conf)


def recover_backup(steps: Steps, job: RecoverBackup) -> None:
    """Recovers the restored base backup in the data directory, and then starts the server as a primary."""
    steps.tell_state(State.STARTING)
    steps.server.recover_backup(job.conf, job.timeline)
    steps.tell("starting the server")
    steps.start_primary(job.conf, steps.after(PROMOTE_WITHIN))


def _clone_and_start(
    steps: Steps, source: Upstream | None, conf: ServerConfig, replacement: Replacement | None = None
) -> str:
    """Clones `source` and starts the standby. If that does not start, the data that the clone has replaced are put back."""
    if steps.cancelled():
        raise ServerError("cloning was cancelled")
    steps.server.clone(source, conf, replacing=replacement)
    try:
        return steps.start_standby(conf)
    except ServerError:
        if replacement is not None and not steps.cancelled():
            steps.server.put_back_replaced_data()
        raise
