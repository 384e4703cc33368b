"""These handlers help to promote a standby cluster whose remote primary is not a partner, such as a plain server.

Such a primary has no agent that reports on it, so the standby leader connects to the server itself. It also does so for a
partner's primary whose agent does not answer.
"""

import socket
from contextlib import suppress

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.failover import hazards, promotion_losses
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.pair_setting import Address, Pair
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.pair import readiness
from pgctl.pair.operations import PromoteUnpaired, Superuser
from pgctl.pair.readiness import Examination, RemoteState
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, roles
from pgctl.postgresql.wal import waldump
from pgctl.primitives.errors import RequestRefused, ServerError
from pgctl.primitives.units import Seconds
from pgctl.setup.certificates import renewal

_CONNECT_WITHIN = 2.0
_CONNECT_TO_PARTNER_WITHIN = 0.5
"""An emergency promotion loses this many seconds if the partner's site is lost."""
_WORK_WITHIN = 10.0
_STORE_WITHIN = Seconds(5.0)
_CANNOT_CONNECT_NOW = "57P03"
_XLOGPOS_COLUMN = 2
"""The column of IDENTIFY_SYSTEM that has the WAL position."""
_CHECKPOINT_LENGTHS = (160, 168, 176)
"""The possible distances in bytes from the end of a shutdown checkpoint back to where reading can start.

That is the beginning of the record or of its segment. The distance depends on PostgreSQL's version.
"""
_STATE_PRECEDENCE = (
    RemoteState.WRITABLE,
    RemoteState.IN_TRANSITION,
    RemoteState.STANDBY,
    RemoteState.UNKNOWN,
    RemoteState.STOPPED,
)
"""If the remote primary has several hosts, the first of these states that any host has counts for all."""
_RECORDED_COLLATIONS_BEFORE_15 = """
SELECT datcollate::text, collversion FROM pg_database JOIN pg_collation c
ON collprovider = 'c' AND lower(replace(collcollate, '-', '')) = lower(replace(datcollate, '-', ''))
WHERE collversion <> pg_collation_actual_version(c.oid)"""


def examine(services: SharedServices, _command: Command[None]) -> Examination:
    """Answers whether the remote primary has stopped, whether all its WAL is here, and what a promotion would harm."""
    view = services.published_state.last_view
    if view.settings.pair is not None:
        return Examination(remote=_probe_partner(services, view.settings.pair))
    if remote_primary.upstream(view) is None or view.last_read is None or view.server.phase is not Phase.STANDBY:
        return _examine_remote_primary(services, view)
    hazard, losses = _hazard_and_losses(services, view.last_read)
    return _examine_remote_primary(services, view)._replace(hazard=hazard or "", losses=losses)


def promote(services: SharedServices, command: Command[PromoteUnpaired]) -> Examination:
    """Examines the remote primary once more, and removes the setting `standby_cluster` unless that forbids it.

    The cycle that this wakes promotes the server, as it does when anybody else removes the setting.
    """
    view = services.published_state.last_view
    cluster = services.store.read(budget=_STORE_WITHIN)
    section = cluster.settings.standby_cluster
    if cluster.config is None or section is None or section != view.settings.standby_cluster:
        raise RequestRefused("the setting standby_cluster has changed meanwhile", hint="Run the command again.")
    if cluster.leader_name != view.me:
        raise RequestRefused(f"{view.me} is not the leader of {cluster.scope}", hint="Run the command again.")
    if cluster.settings.pause:  # the promotion would come at `pgctl resume`, long after this check
        raise RequestRefused(f"{cluster.scope} is in maintenance mode", hint="Use `pgctl resume` first.")
    examination = _examine_remote_primary(services, view)
    if (obstacle := readiness.remote_obstacle(examination, view.me)) is not None:
        raise RequestRefused(obstacle.message, hint=obstacle.hint)
    if command.body.expects_all_wal and not examination.is_complete:
        raise RequestRefused("the remote primary is no longer known to have stopped", hint="Run the command again.")
    document = {key: value for key, value in cluster.config.items() if key != "standby_cluster"}
    outcome = services.store.change_config(cluster, document, Change.EDIT, budget=_STORE_WITHIN, by=command.requested_by)
    if not isinstance(outcome, Applied):
        raise RequestRefused("the settings were changed at this moment", hint="Run the command again.")
    services.wakeup.set()
    return examination


def _probe_partner(services: SharedServices, pair: Pair) -> RemoteState:
    """Returns the state of the server of the partner's last known leader."""
    endpoint = addresses.host_port(pair.members.get(pair.leader, Address()).conn_url)
    if endpoint is None:
        return RemoteState.UNKNOWN
    state, _ = _probe_server(services.server.configured(), Upstream(pair.leader, *endpoint), _CONNECT_TO_PARTNER_WITHIN)
    return state


def _examine_remote_primary(services: SharedServices, view: View) -> Examination:
    """Returns the state of the remote primary, and whether all its WAL is here."""
    upstream = remote_primary.upstream(view)
    if upstream is None:
        return Examination()
    instance = services.server.configured()
    remote_state, remote_lsn = _probe_all_hosts(instance, upstream)
    if remote_state in (RemoteState.WRITABLE, RemoteState.IN_TRANSITION) or view.server.phase is not Phase.STANDBY:
        return Examination(remote=remote_state)
    positions = services.server.positions(Seconds(_CONNECT_WITHIN))
    replay_lsn = positions.replay_lsn or Lsn(0)
    is_caught_up = replay_lsn >= max(positions.lsn or 0, remote_lsn)
    timeline = positions.timeline or view.server.timeline or 1
    return Examination(remote=remote_state, has_all_wal=is_caught_up and _ends_with_shutdown(instance, timeline, replay_lsn))


def _hazard_and_losses(services: SharedServices, cluster: Cluster) -> tuple[str | None, tuple[str, ...]]:
    """Returns why this member would be a bad primary, if it would, and what its promotion loses.

    The checks compare this member with the primary, which has no agent to ask. So they assume that the primary passes every
    trial, and has the versions of the collations that are recorded in the catalogs.

    A *trial* tests in advance what a promotion needs, such as that each database can be opened.
    """
    published = services.published_state
    published.repeat_trials(False)  # not a routine request, so all databases are tried
    cluster_hazard = hazards.of_standby_cluster(cluster) or ""
    own_status = PeerStatus(services.name, reachable=True, hazard=cluster_hazard, report=published.observations)
    try:
        recorded = _recorded_collations_before_15(services.server.configured())
    except ServerError as error:
        return f"could not read its catalogs ({error.message})", promotion_losses.of_any_switchover(own_status.report)
    assumed_report = MemberReport(collations={**recorded, **(own_status.report.recorded_collations or {})}, failed_trials=())
    remote_status = PeerStatus(remote_primary.NAME, reachable=True, report=assumed_report)
    hazard = hazards.of_promotion(cluster, own_status, remote_status) or hazards.why_unknown(own_status)
    return hazard, promotion_losses.of_any_switchover(own_status.report)


def _recorded_collations_before_15(instance: Instance) -> dict[str, str]:
    """Stands in for the databases' recorded versions, which PostgreSQL keeps only from 15 on. Raises ServerError."""
    deadline = instance.after(_WORK_WITHIN)
    with connection.local(instance, "inspection", deadline) as conn:
        rows = conn.rows(_RECORDED_COLLATIONS_BEFORE_15, None, deadline) if conn.server_version < 150000 else []
        return {str(locale): str(version) for locale, version in rows}


def _probe_all_hosts(instance: Instance, upstream: Upstream) -> tuple[RemoteState, Lsn]:
    """Returns the state and the highest WAL position of the remote primary, whose `host` may list several hosts."""
    servers = [Upstream(upstream.name, host.strip(), upstream.port) for host in upstream.host.split(",")]
    probes = [_probe_server(instance, server) for server in servers]
    decisive_state = min((state for state, _ in probes), key=_STATE_PRECEDENCE.index)
    return decisive_state, max(lsn for _, lsn in probes)


def _probe_server(instance: Instance, server: Upstream, reach_within: float = _CONNECT_WITHIN) -> tuple[RemoteState, Lsn]:
    """Returns a server's state and WAL position, which it asks for over a replication connection.

    The position is 0 if the server gave none.
    """
    try:
        socket.create_connection((server.host, server.port), reach_within).close()
        deadline = instance.after(_CONNECT_WITHIN)
        with connection.remote_replication(instance, server, deadline) as conn:
            xlogpos = conn.row("IDENTIFY_SYSTEM", None, deadline)[_XLOGPOS_COLUMN]
            position = lsns.parse(str(xlogpos))
            # A primary whose sessions begin read-only is still a primary.
            is_read_only = conn.row("SHOW transaction_read_only", None, deadline)[0] == "on"
            is_read_only_by_default = conn.row("SHOW default_transaction_read_only", None, deadline)[0] == "on"
    except ConnectionRefusedError:
        return RemoteState.STOPPED, Lsn(0)
    except connection.SessionRefused as error:
        return RemoteState.IN_TRANSITION if error.sqlstate == _CANNOT_CONNECT_NOW else RemoteState.UNKNOWN, Lsn(0)
    except (OSError, UnicodeError, ServerError):
        return RemoteState.UNKNOWN, Lsn(0)
    state = RemoteState.STANDBY if is_read_only and not is_read_only_by_default else RemoteState.WRITABLE
    return state, position


def _ends_with_shutdown(instance: Instance, timeline: int, end: Lsn) -> bool:
    """Returns whether the last WAL record before `end` is a shutdown checkpoint.

    WAL cannot be read backwards, so pg_waldump is started at each position where such a record could begin.
    """
    for length in _CHECKPOINT_LENGTHS:
        with suppress(ServerError):
            lines = waldump.dump(instance, timeline, Lsn(end - length), instance.after(_WORK_WITHIN), until=end).lines
            if records := [line for line in lines if line.startswith("rmgr:")]:
                return "desc: CHECKPOINT_SHUTDOWN" in records[-1]
    return False


def set_superuser_password(services: SharedServices, _command: Command[None]) -> Superuser:
    """Gives the superuser the password from this member's configuration file, unless that password works already.

    This is for a cluster that `pgctl setup` cloned from a plain server. Until its promotion such a cluster has that
    server's roles, and its agents log in over the Unix socket without a password.
    """
    instance = services.server.configured()
    if not renewal.has_ca(services.own.read()) or not instance.options.use_unix_socket:
        return Superuser(changed=False)
    if services.published_state.last_view.server.phase is not Phase.PRIMARY:
        raise RequestRefused(f"{services.name} is not the primary")
    deadline = instance.after(_WORK_WITHIN)
    with suppress(ServerError), connection.local(instance, "promotion", deadline, host="localhost"):
        return Superuser(changed=False)  # the login over TCP has worked

    with connection.local(instance, "promotion", deadline) as conn:
        roles.create_superuser(conn, instance.section.superuser, deadline)
    return Superuser(changed=True)
