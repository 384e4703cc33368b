"""`POST /reinitialize-check`: says what a reinitialization would do with this member's data, and changes nothing."""

from dataclasses import replace

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.actions import data
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import ReinitRequest, was_read
from pgctl.postgresql import run
from pgctl.primitives.errors import PgctlError
from pgctl.rest.operations import Reinitialize, ReinitializePlan


def check(services: SharedServices, command: Command[Reinitialize]) -> ReinitializePlan:
    """Plans the job that the same body would start as a request to reinitialize. Raises PgctlError."""
    # The job is planned on a copy of the view with a pretended request, whose number does not matter.
    request = ReinitRequest(0, from_leader=command.body.from_leader, loss_accepted=command.body.accept_data_loss)
    view = replace(services.published_state.last_view, member_request=request)
    if not was_read(view):
        raise PgctlError("the DCS cannot be read, so the source of a clone is not known")
    job = data.rebuild_job(view)
    server = services.server.for_job(run.ignore, services.tasks.stopped)
    plan = server.plan_clone(job.source, job.conf.create_replica_methods, loss_accepted=job.loss_accepted)
    # A running job, which `--force` would cancel, may have moved the data away. A refusal that is based on that would be
    # wrong, so it is left out. The real job plans again when the data are back.
    is_job_changing_data = view.running is not None and view.running.owns is Owns.DATA
    can_set_aside = job.own_wal and server.check_set_aside(required=False)
    why_data_cannot_be_kept = plan.why_not_kept(can_set_aside=can_set_aside)
    return ReinitializePlan(
        data_go_first=why_data_cannot_be_kept,
        refusal=None if is_job_changing_data else plan.refusal,
        sets_aside=can_set_aside and not why_data_cannot_be_kept,
    )
