"""What `promote-cluster` checks and arranges when the remote primary is no partner, such as a plain PostgreSQL server."""

from pgctl.cli.context import CommandContext
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.pair import operations
from pgctl.pair.cli import roles
from pgctl.pair.readiness import RemoteState
from pgctl.primitives.errors import PgctlError, RequestRefused

_FORCE_HINT = "--force promotes all the same."


def check(context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> str | None:
    """Returns a reassuring sentence if the remote primary has stopped and all its WAL is here, or None if that is unknown.

    Raises RequestRefused if the remote primary is known to accept writes, or to have WAL that is missing here. A *hazard*
    is a reason why the leader would be a bad primary. It is reported first, so that a dry run shows it while the remote
    primary still serves.
    """
    leader = cluster.leader_member
    if leader is None:
        return None
    try:
        examination = roles.request(context, leader, operations.EXAMINE, None)
    except PgctlError as error:  # such as a leader that runs Patroni
        context.warn(f"the remote primary could not be checked: {error.message}")
        return None
    refusal = f"no promotion of {cluster.scope}"
    context.warn(*(f"{loss} will be lost" for loss in examination.losses))
    if examination.hazard:
        hazard = f"{leader.name} {examination.hazard}"
        remote_may_be_lost = examination.remote == RemoteState.UNKNOWN  # then writes matter more than the hazard
        if not allow_hazard and not remote_may_be_lost:
            raise RequestRefused(refusal, detail=hazard, hint="Fix that, or add --allow-hazard.")
        context.warn(hazard)
    if examination.remote == RemoteState.WRITABLE:
        hint = f"Stop it cleanly, or run `pgctl demote-cluster` there. {_FORCE_HINT}"
        raise RequestRefused(refusal, detail="the remote primary still accepts writes", hint=hint)
    if examination.remote == RemoteState.UNKNOWN:
        return None
    if not examination.has_all_wal:
        detail = f"the remote primary has stopped, but {leader.name} has not replayed its shutdown checkpoint"
        hint = (
            f"Try again in a moment. If it crashed: start it, let {leader.name} stream, and stop it cleanly. {_FORCE_HINT}"
        )
        raise RequestRefused(refusal, detail=detail, hint=hint)
    return f"The remote primary has stopped, and {leader.name} has replayed all its WAL, up to the shutdown checkpoint."


def finish(context: CommandContext, cluster: Cluster) -> None:
    """After a promotion, has the leader set the superuser's password, if the cluster was cloned from a plain server."""
    leader = cluster.leader_member
    if leader is None or not json_values.flag(cluster.settings.postgresql.get("use_unix_socket")):
        return
    try:
        was_changed = roles.request(context, leader, operations.OWN_SUPERUSER, None).changed
    except PgctlError as error:
        context.warn(f"the superuser's password could not be checked: {error.message}")
        return
    if was_changed:
        context.print_message("The superuser now has the password in the members' files, by which the agents log in.")
