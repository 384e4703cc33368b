"""Names the REST API's paths and headers, for server and client, and reads a member's status. No I/O.

The status is read leniently, because the member may run Patroni 4.1.
"""

from datetime import UTC, datetime
from typing import Final
from urllib.parse import urlsplit, urlunsplit

from pgctl.model.documents import report_document, tags
from pgctl.model.members.member import State
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Sender, WalPositions
from pgctl.model.server.server_state import UNKNOWN_END, WalSender
from pgctl.model.values import json_values
from pgctl.model.wal.history import History

COMPATIBLE_VERSION: Final = "4.1.0"
"""The Patroni version whose keys and REST API these are, for members and tools that compare versions."""

STATUS: Final = "/patroni"
DETAILED: Final = "/patroni?detail=true"
DETAILED_FOR_POLLS: Final = f"{DETAILED}&catalogs=false"
"""For this path the agent does not read PostgreSQL's catalogs again, which takes a new session. It reports its last reading.
"""
LIVENESS: Final = "/liveness"
READINESS: Final = "/readiness"
CLUSTER: Final = "/cluster"
HISTORY: Final = "/history"
EVENTS: Final = "/events"
METRICS: Final = "/metrics"
CONFIG: Final = "/config"
FAILSAFE: Final = "/failsafe"
EXPLAIN: Final = "/explain"
OVERVIEW: Final = "/overview"
PAGE: Final = "/ui"
LOGIN: Final = "/login"
DCS: Final = "/dcs"
DCS_WITH_ETCD: Final = "/dcs?etcd=true"
"""For this path the agent first polls the members of etcd."""
PERMISSION: Final = "/permission"
RESTART: Final = "/restart"
RELOAD: Final = "/reload"
REINITIALIZE: Final = "/reinitialize"
REINITIALIZE_CHECK: Final = "/reinitialize-check"
TRANSACTIONS: Final = "/transactions"
PAUSE: Final = "/pause"
DRAIN: Final = "/drain"
SWITCHOVER: Final = "/switchover"
FAILOVER: Final = "/failover"
PAIR: Final = "/pair"
PAIR_REQUEST: Final = "/pair-request"

FOR_ACCESS_FILES: Final = frozenset(
    {SWITCHOVER, FAILOVER, RESTART, RELOAD, PAUSE, DRAIN, REINITIALIZE, REINITIALIZE_CHECK, TRANSACTIONS}
)
"""The paths that an access file with the right to operate may use.

An access file has a token with which the command line reaches a cluster from another host.

None of these requests names a program, a file or a host. Some other requests of the account `operator` do: `/failsafe` names
a primary, to which standbys would send the replication password.
"""

ACCEPTED: Final = "Accepted"
"""The only answer to `POST /failsafe` by which a member consents that a leader without the DCS stays the primary."""
POSITION: Final = "lsn"
"""The header of that answer with the member's position in bytes."""
VOUCHES_FOR: Final = "pgctl-vouches-for"
"""The header of that answer with the state in the member's leader record."""
OFFER: Final = "pgctl-offer"
"""The header of that answer with the member's offer to take over."""

FAILURE: Final = "pgctl-error"
"""The header that has an error's `message`, `detail` and `hint` as JSON. The body has them as one line, for all clients."""

PREMISES: Final = "pgctl-premises"
"""The header that has a request's `Premises` as JSON. Patroni ignores it."""

READS: Final = ("GET", "HEAD", "OPTIONS")
"""The HTTP methods that change nothing."""

BODY_LIMIT: Final = 1024 * 1024
"""The most bytes in a request's body. A larger one is answered with 413."""


def with_trials(wait: float, *, is_routine: bool = False) -> str:
    """Returns the path of a detailed status for which the member first repeats its trials, for up to `wait` seconds.

    A trial checks that a database could be used after a promotion. For a routine request it tries only a few databases.
    """
    return f"{DETAILED}&trials={wait:g}" + ("&routine=true" if is_routine else "")


def permission(path: str) -> str:
    """Returns the path that says whether the client may POST to `path`."""
    return PERMISSION + path


def endpoint(api_url: str, path: str) -> str:
    """Returns `api_url` with its path replaced."""
    parts = urlsplit(api_url)
    return urlunsplit((parts.scheme, parts.netloc, path, "", ""))


def read_status(name: str, text: str, date: str = "") -> PeerStatus:
    """Parses a body of `/patroni`, which came with that HTTP date. Never raises."""
    body = json_values.mapping(json_values.load(text))
    if body is None:
        return PeerStatus(name, reachable=False, problem="the answer is not a JSON object")
    return status_from_report(name, report_document.read(body), date)


def status_from_report(name: str, report: MemberReport, date: str = "") -> PeerStatus:
    """Returns the status of a member that has sent this report, with the fields that an election derives from it."""
    is_patroni = not report.is_from_pgctl
    patroni_software = f"Patroni {report.patroni_version}" if report.patroni_version else ""
    role = report.role or ""
    if role == "master":  # the older name of the role
        role = "primary"
    problem = _why_incomparable(report.wal)
    # Patroni reports no positions while its server starts. That server has WAL all the same, whose end is not known.
    is_starting_patroni = is_patroni and report.wal is None and report.state == State.STARTING
    wal_end = UNKNOWN_END if is_starting_patroni else report.wal_end
    wal_end_timeline = wal_end.timeline if wal_end else None
    wal = report.wal or WalPositions()
    # Patroni queries its server for each answer. pgctl's agent may report the positions of its last cycle instead.
    is_queried_for_each_answer = is_patroni
    # Positions are up to date if they were read for this answer, or when no leader was left that could send more WAL.
    is_up_to_date = is_queried_for_each_answer or bool(
        (report.cluster_unlocked and not report.stale_lsn) or report.current_lsn
    )
    # pgctl's agent says whether its position is the end of all its WAL. Patroni does not, and its position is taken for
    # that. Right after a start it is only what the server has replayed so far.
    reports_end_of_all_wal = report.final_lsn and not report.stale_lsn
    is_end_of_all_wal = bool(wal.received_location if is_patroni else reports_end_of_all_wal)
    # After a power cut the DCS may come up late. A server that still recovers must remain worth waiting for in an election.
    dcs_awaited_s = report.dcs_awaited_s if problem is None else None
    dcs_age_s = _seconds_since(report.dcs_last_seen, date) if report.dcs_age_s is None else report.dcs_age_s
    return PeerStatus(
        name,
        reachable=problem is None,
        role=role,
        state=report.state or "",
        primary=bool(wal.location) or role == "primary",  # only a primary has a write position
        lsn=max(filter(None, (wal.location, wal.received_location, wal.replayed_location)), default=None),
        received=wal.received_location,
        replayed=wal.replayed_location,
        replay_held=bool(wal.paused or report.replay_delayed),
        checkpointer_busy=report.checkpointer_busy,
        replay_hangs=report.replay_hangs,
        timeline=report.timeline or wal_end_timeline or None,
        wal_end=wal_end,
        tags=tags.read(report.tags or {}),
        watchdog_failed=report.watchdog_failed,
        withdrawn=report.withdrawn,
        unready_slots=report.unready_slots,
        hazard=report.hazard,
        probe_failure=report.probe.failure if report.probe else "",
        dcs_unseen_for=dcs_awaited_s or dcs_age_s,
        senders=None if report.senders is None else tuple(map(_wal_sender, report.senders)),
        holdups=report.holdups,
        final=is_end_of_all_wal,
        detached=report.detached,
        next_record_end=report.next_record_end,
        data_unverified=report.data_unverified,
        last_promotion=report.last_promotion or History(),
        may_lead_in=report.may_lead_in_s,
        up_to_date=is_up_to_date,
        failsafe=report.failsafe_mode_is_active and not report.may_resume,
        knows_failsafe_handover=report.failsafe_handover is not None,
        live=is_queried_for_each_answer,
        patroni=is_patroni,
        identifier=report.database_system_identifier or "",
        restored_to=(report.restored_to or "") if report.state == State.RESTORED else "",
        version=report.server_version or 0,
        software=f"pgctl {report.pgctl_version} ({patroni_software})" if report.pgctl_version else patroni_software,
        date=date,
        problem=problem or "",
        report=report,
    )


def _seconds_since(timestamp: int | None, http_date: str) -> float:
    """Returns the seconds from `timestamp` to the date of the answer, or 0 if either is unknown.

    Both times are by the member's clock, so its offset from this host's does not matter.
    """
    if not timestamp:
        return 0.0
    try:
        return datetime.strptime(http_date, "%a, %d %b %Y %H:%M:%S GMT").replace(tzinfo=UTC).timestamp() - timestamp
    except ValueError:
        return 0.0


def _wal_sender(sender: Sender) -> WalSender:
    """Converts a reported WAL sender to a row of pg_stat_replication. The columns that a report lacks stay empty."""
    return WalSender(
        usename="",
        application_name=sender.name,
        client_addr=sender.client_addr,
        state=sender.state,
        sync_state="",
        sync_priority=0,
        flush_lsn=sender.flush_lsn,
        pid=sender.pid,
        slot=sender.slot,
    )


def _why_incomparable(wal: WalPositions | None) -> str | None:
    """Returns why these positions cannot be compared in an election, or None if they can."""
    if wal is None:
        return "its server does not answer"
    # `hidden` names a position that the member has reported as null. It is not zero: the member may have the most WAL.
    return f"{wal.hidden} is not known" if wal.hidden else None
