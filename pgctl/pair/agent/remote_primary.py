"""What a standby leader can find out and arrange when its remote primary is no partner, but a plain server, say."""

import socket
from contextlib import suppress

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.replication import remote_primary
from pgctl.model.failover import hazards, promotion_losses
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.pair.operations import Superuser
from pgctl.pair.readiness import Examination, Remote
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, roles
from pgctl.postgresql.wal import waldump
from pgctl.primitives.errors import RequestRefused, ServerError
from pgctl.primitives.units import Seconds
from pgctl.setup import renewal

_CONNECT_WITHIN = 2.0
_WITHIN = 10.0
_CHECKPOINT_LENGTHS = (160, 168, 176)
"""Bytes from the beginning of a checkpoint record, or of its segment, to its end. It depends on the version."""
_RECORDED_COLLATIONS = """
SELECT coalesce('ICU ' || coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'), datcollate), datcollversion
FROM pg_database d WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)"""
_RECORDED_COLLATIONS_BEFORE_15 = """
SELECT datcollate::text, collversion FROM pg_database JOIN pg_collation c
ON collprovider = 'c' AND lower(replace(collcollate, '-', '')) = lower(replace(datcollate, '-', ''))
WHERE collversion <> pg_collation_actual_version(c.oid)"""


def examine(services: SharedServices, _command: Command[None]) -> Examination:
    """Answers whether the remote primary has stopped, whether all its WAL is here, and what a promotion would harm."""
    view = services.published_state.last_view
    upstream = remote_primary.upstream(view)
    if upstream is None or view.last_read is None or view.server.phase is not Phase.STANDBY:
        return Examination()
    instance = services.server.configured()
    hazard, losses = _harm_of_promotion(services, view.last_read)
    hosts = [_ask(instance, Upstream(upstream.name, host.strip(), upstream.port)) for host in upstream.host.split(",")]
    states = {state for state, _ in hosts}
    remote = next(state for state in (Remote.WRITABLE, Remote.STANDBY, Remote.UNKNOWN, Remote.STOPPED) if state in states)
    positions = services.server.positions(Seconds(_CONNECT_WITHIN))
    replayed = positions.replay_lsn or Lsn(0)
    has_most = replayed >= max(positions.lsn or 0, *(position for _, position in hosts))
    timeline = positions.timeline or view.server.timeline or 1
    has_all_wal = remote is not Remote.WRITABLE and has_most and _ends_with_shutdown(instance, timeline, replayed)
    return Examination(remote, has_all_wal, hazard or "", losses)


def _harm_of_promotion(services: SharedServices, cluster: Cluster) -> tuple[str | None, tuple[str, ...]]:
    """Returns this member's hazard, and what its promotion loses.

    The remote primary has no agent to ask, so it is taken to have all that its catalogs name, in the recorded versions.
    """
    published = services.published_state
    published.repeat_trials(False)  # in all databases
    own = PeerStatus(services.name, True, hazard=hazards.of_standby_cluster(cluster) or "", report=published.observations)
    try:
        recorded = MemberReport(collations=_recorded_collations(services.server.configured()), failed_trials=())
    except ServerError as error:
        return f"could not read its catalogs ({error.message})", promotion_losses.of_any_switchover(own.report)
    remote = PeerStatus(remote_primary.NAME, True, report=recorded)
    return hazards.of_promotion(cluster, own, remote) or hazards.why_unknown(own), promotion_losses.of_any_switchover(
        own.report
    )


def _recorded_collations(instance: Instance) -> dict[str, str]:
    """Returns locale → the version with which a database was made, where this host has another. Raises ServerError."""
    deadline = instance.after(_WITHIN)
    with connection.local(instance, "inspection", deadline) as conn:
        query = _RECORDED_COLLATIONS if conn.server_version >= 150000 else _RECORDED_COLLATIONS_BEFORE_15
        return {str(locale): str(version) for locale, version in conn.rows(query, None, deadline)}


def _ask(instance: Instance, server: Upstream) -> tuple[Remote, Lsn]:
    """Returns the state of one server and its position, by the replication login."""
    try:
        socket.create_connection((server.host, server.port), _CONNECT_WITHIN).close()
        deadline = instance.after(_CONNECT_WITHIN)
        with connection.remote_replication(instance, server, deadline) as conn:
            position = lsns.parse(str(conn.row("IDENTIFY_SYSTEM", None, deadline)[2]))
            # A primary whose sessions begin read-only is still a primary.
            read_only, by_default = (
                conn.row(f"SHOW {name}", None, deadline)[0] == "on"
                for name in ("transaction_read_only", "default_transaction_read_only")
            )
    except ConnectionRefusedError:
        return Remote.STOPPED, Lsn(0)
    except (OSError, UnicodeError, ServerError):
        return Remote.UNKNOWN, Lsn(0)
    return Remote.STANDBY if read_only and not by_default else Remote.WRITABLE, position


def _ends_with_shutdown(instance: Instance, timeline: int, end: Lsn) -> bool:
    """Returns whether the last record before that position is a shutdown checkpoint."""
    for length in _CHECKPOINT_LENGTHS:
        with suppress(ServerError):
            lines = waldump.dump(instance, timeline, Lsn(end - length), instance.after(_WITHIN), until=end).lines
            if records := [line for line in lines if line.startswith("rmgr:")]:
                return "desc: CHECKPOINT_SHUTDOWN" in records[-1]
    return False


def own_superuser(services: SharedServices, _command: Command[None]) -> Superuser:
    """Gives the superuser the password of this member's file, in a cluster that `pgctl setup` made from another server.

    Until its promotion such a cluster has that server's roles, and its agents log in over the socket without a password.
    """
    instance = services.server.configured()
    if not renewal.has_ca(services.own.read()) or not instance.options.use_unix_socket:
        return Superuser(changed=False)
    if services.published_state.last_view.server.phase is not Phase.PRIMARY:
        raise RequestRefused(f"{services.name} is not the primary")
    deadline = instance.after(_WITHIN)
    with suppress(ServerError), connection.local(instance, "promotion", deadline, host="localhost"):
        return Superuser(changed=False)
    with connection.local(instance, "promotion", deadline) as conn:
        roles.create_superuser(conn, instance.section.superuser, deadline)
    return Superuser(changed=True)
