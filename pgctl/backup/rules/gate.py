"""Has the case of each job of a point-in-time recovery for the gate `ha.irreversible`. Pure.

A recovery deletes a standby's data and puts older ones in their place. Unlike a clone, it never brings the later commits
back, so the leader must be known to have them all. The job asks the leader again right before it removes anything.

So a recovery loses no commit but those that the operator gives up by promoting its data, and the former leader keeps even
those beside its data directory. The premises are these. The code enforces the first three:

* A leader serves, and has every commit of the data that are replaced (`_why_keep_data`, `jobs._require_other_copy`).
* Data at a recovery target win no election, and are promoted only by a request that names this target (`table`).
* The leader can keep its data aside, and marks them for that before it stores the request (`commands.hand_over`).

The others are the operator's, and `docs/reference/data-safety.md` names them:

* The cluster has another copy while the restored member is none. If the leader's disk is lost meanwhile, so is every commit
  that only the leader had.
* Nobody promotes the restored server by hand.
"""

from pgctl.backup.rules.jobs import Recover, RecoverBeside
from pgctl.ha import irreversible
from pgctl.ha.irreversible import Cases, after_reading
from pgctl.ha.replication import divergence
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_state import Phase


def has_commits(view: View) -> bool:
    """Returns whether the data here may have commits that are in no archive. Data at a recovery target have none."""
    return view.server.phase is not Phase.EMPTY and not view.server.restored_to


def _why_keep_data(view: ReadView, _job: Recover) -> str | None:
    if not has_commits(view):
        return None
    if (reason := irreversible.why_needed_as_copy(view, may_stay_listed=True)) is not None:
        return reason
    if view.upstream_history is None:
        return irreversible.why_leader_is_no_evidence(view)
    if divergence.upstream_was_reset(view):
        return divergence.AFTER_RESET
    if divergence.may_have_diverged_wal(view):
        return "its data may have commits that the leader lacks; `pgctl reinit` sets such data aside"
    return None


def _why_not_recover_beside(view: ReadView, _job: RecoverBeside) -> str | None:
    """The job sets the present data aside, and starts a primary on the restored ones."""
    return None if view.leads else "it is not the leader"


CASES: Cases = {Recover: after_reading(_why_keep_data), RecoverBeside: after_reading(_why_not_recover_beside)}
