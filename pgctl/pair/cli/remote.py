"""What `promote-cluster` checks and arranges when the remote primary is no partner, such as a plain PostgreSQL server."""

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.other_site import RemoteCheck
from pgctl.cli.procedures import member_operations
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.pair import operations, readiness
from pgctl.pair.cli import roles
from pgctl.pair.operations import PromoteUnpaired
from pgctl.pair.readiness import RemoteState
from pgctl.primitives.errors import OutcomeUnknown, PeerError, RequestRefused


def check(context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> RemoteCheck:
    """Has the leader examine the remote primary, and returns what it has found.

    Raises RequestRefused if the remote primary is known to accept writes, or to have WAL that is missing here. A *hazard*
    is a reason why the leader would be a bad primary. It is reported first, so that a dry run shows it while the remote
    primary still serves.
    """
    leader = cluster.leader_member
    if leader is None:
        return RemoteCheck()
    result = member_operations.call(context, leader, operations.EXAMINE, None)
    examination = result.read(operations.EXAMINE)
    if examination is None:
        # Unlike Patroni, or an agent that refuses this login, one that was too slow or has failed may succeed next time.
        may_succeed = result.outcome in (Outcome.UNKNOWN, Outcome.FAILED) and not result.is_unsupported
        warning = f"the remote primary could not be checked: {leader.name}: {result.failure}"
        return RemoteCheck(warnings=(warning,), can_be_repeated=may_succeed)
    refusal = f"no promotion of {cluster.scope}"
    warnings = [f"{loss} will be lost" for loss in examination.losses]
    hazard = examination.hazard and f"{leader.name} {examination.hazard}"
    remote_may_be_lost = examination.remote == RemoteState.UNKNOWN  # then writes matter more than the hazard
    if hazard and not allow_hazard and not remote_may_be_lost:
        context.warn(*warnings)
        raise RequestRefused(refusal, detail=hazard, hint="Fix that, or add --allow-hazard.")
    if hazard:
        warnings.append(hazard)
    if (obstacle := readiness.remote_obstacle(examination, leader.name)) is not None:
        context.warn(*warnings)  # a dry run shows them while the remote primary still serves
        raise RequestRefused(refusal, detail=obstacle.message, hint=obstacle.hint)
    return RemoteCheck(examination.is_complete, tuple(warnings), can_be_repeated=True)


def promote(context: CommandContext, cluster: Cluster, accepted: RemoteCheck) -> bool:
    """Has the leader examine the remote primary again, and remove the setting `standby_cluster`. Raises PgctlError.

    Returns False if the leader runs Patroni, which does not know this request.
    """
    leader = cluster.leader_member
    assert leader is not None, "it has made the first check"
    result = member_operations.call(context, leader, operations.PROMOTE_UNPAIRED, PromoteUnpaired(accepted.has_all_wal))
    if result.is_unsupported:
        return False
    if result.outcome is Outcome.UNKNOWN:
        if not settings_operations.is_stored_after_all(context, cluster, {"standby_cluster": None}):
            raise OutcomeUnknown(f"{leader.name} has not confirmed the promotion", detail=result.text)
    elif result.outcome is not Outcome.DONE:
        raise RequestRefused(f"no promotion of {cluster.scope}", detail=str(result.failure), hint=result.failure.hint)
    return True


def finish(context: CommandContext, cluster: Cluster) -> None:
    """After a promotion, has the leader set the superuser's password, if the cluster was cloned from a plain server."""
    leader = cluster.leader_member
    if leader is None or not json_values.flag(cluster.settings.postgresql.get("use_unix_socket")):
        return
    change = Change("the change of the superuser's password", advice="The same command repeats it.")
    try:
        with context.outbox.requesting(change):
            was_changed = roles.request(context, leader, operations.OWN_SUPERUSER, None).changed
    except PeerError as error:
        context.warn(f"the superuser's password could not be checked: {error.message}")
        return
    if was_changed:
        context.print_message("The superuser now has the password in the members' files, by which the agents log in.")
