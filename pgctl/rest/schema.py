"""The REST API's paths and documents, for server and client. No I/O.

A member's status is read leniently, because it may run Patroni 4.1.
"""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Final
from urllib.parse import urlsplit, urlunsplit

from pgctl.model.documents import cluster as cluster_documents
from pgctl.model.documents import tags
from pgctl.model.lsn import Lsn
from pgctl.model.member import State
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import UNKNOWN_END, WalEnd, WalSender
from pgctl.model.values import json_values

COMPATIBLE_VERSION: Final = "4.1.0"
"""The Patroni version whose keys and REST API these are, for members and tools that compare versions."""

STATUS: Final = "/patroni"
DETAILED: Final = "/patroni?detail=true"
DETAILED_FOR_POLLS: Final = f"{DETAILED}&catalogs=false"
"""The answer has what the agent last read of the catalogs, because reading them takes a new session."""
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
PERMISSION: Final = "/permission"
RESTART: Final = "/restart"
RELOAD: Final = "/reload"
REINITIALIZE: Final = "/reinitialize"
REINITIALIZE_CHECK: Final = "/reinitialize-check"
PAUSE: Final = "/pause"
SWITCHOVER: Final = "/switchover"
FAILOVER: Final = "/failover"
PAIR: Final = "/pair"
PAIR_REQUEST: Final = "/pair-request"

FOR_ACCESS_FILES: Final = frozenset({SWITCHOVER, FAILOVER, RESTART, RELOAD, PAUSE, REINITIALIZE, REINITIALIZE_CHECK})
"""The requests of an access file that may operate. None names a program, a file or a host. Some others of the account
`operator` do: `/failsafe` names a primary, to which standbys would send the replication password.
"""

ACCEPTED: Final = "Accepted"
"""The only answer to `POST /failsafe` that means consent."""
POSITION: Final = "lsn"
"""The header of that answer with the member's position in bytes."""

FAILURE: Final = "pgctl-error"
"""The header that has an error's `message`, `detail` and `hint` as JSON. The body has them as one line, for all clients."""

READS: Final = ("GET", "HEAD", "OPTIONS")

BODY_LIMIT: Final = 1024 * 1024
"""Bytes of a request's body; more is answered 413."""


def with_trials(wait: float) -> str:
    """Returns the path of a detailed status for which the member first repeats its trials, and waits so long for them."""
    return f"{DETAILED}&trials={wait:g}"


def permission(path: str) -> str:
    """Returns the path that says whether the client may POST to `path`."""
    return PERMISSION + path


def endpoint(api_url: str, path: str) -> str:
    """`api_url` with its path replaced."""
    parts = urlsplit(api_url)
    return urlunsplit((parts.scheme, parts.netloc, path, "", ""))


def read_status(name: str, text: str, date: str = "") -> PeerStatus:
    """Parses a body of `/patroni`, which came with that HTTP date. Never raises."""
    body = json_values.mapping(json_values.load(text))
    if body is None:
        return PeerStatus(name, False, problem="the answer is not a JSON object")
    patroni, own = (json_values.fields(body.get(key)) for key in ("patroni", "pgctl"))
    peer = f"Patroni {patroni['version']}" if patroni.get("version") else ""
    role = json_values.text(body.get("role")) or ""
    wal = json_values.mapping(body.get("wal")) or json_values.mapping(body.get("xlog"))
    problem, state, wal_end = _fault(wal), json_values.text(body.get("state")) or "", _wal_end(own)
    if "pgctl" not in body and wal is None and state == State.STARTING:
        wal_end = UNKNOWN_END
    places = wal or {}
    written, received, replayed = (
        json_values.position(places.get(key)) for key in ("location", "received_location", "replayed_location")
    )
    return PeerStatus(
        name,
        reachable=problem is None,
        role="primary" if role == "master" else role,
        state=state,
        primary=bool(written) or role in ("primary", "master"),
        lsn=max(filter(None, (written, received, replayed)), default=None),
        received=received,
        replayed=replayed,
        replay_held=json_values.flag(places.get("paused")) or json_values.flag(own.get("replay_delayed")),
        checkpointer_busy=json_values.flag(own.get("checkpointer_busy")),
        replay_hangs=json_values.flag(own.get("replay_hangs")),
        timeline=json_values.timeline(body.get("timeline")) or (wal_end.timeline if wal_end else None) or None,
        wal_end=wal_end,
        tags=tags.read(json_values.fields(body.get("tags"))),
        watchdog_failed=json_values.flag(body.get("watchdog_failed")),
        withdrawn=json_values.text(own.get("withdrawn")) or "",
        unready_slots=json_values.texts(own.get("unready_slots")),
        hazard=json_values.text(own.get("hazard")) or "",
        probe_failure=json_values.text(json_values.fields(own.get("probe")).get("failure")) or "",
        dcs_unseen_for=_seconds_since(json_values.integer(body.get("dcs_last_seen")), date),
        senders=tuple(map(_sender, json_values.rows(own["senders"]))) if "senders" in own else None,
        holdups=json_values.texts(own.get("holdups")),
        # Patroni asks its server for each answer, and one that has begun to stream has no further WAL of its own.
        final=json_values.flag(own.get("final_lsn")) if "pgctl" in body else bool(received),
        detached=json_values.flag(own["detached"]) if "detached" in own else None,
        next_record_end=json_values.position(own.get("next_record_end")),
        last_promotion=cluster_documents.read_promotion(own),
        unbound=json_values.flag(own.get("unbound")),
        may_lead_in=json_values.seconds(own.get("may_lead_in_s")) or 0.0,
        up_to_date="pgctl" not in body or any(map(json_values.flag, (body.get("cluster_unlocked"), own.get("current_lsn")))),
        failsafe=json_values.flag(body.get("failsafe_mode_is_active")),
        live="pgctl" not in body,
        patroni="pgctl" not in body,
        identifier=json_values.text(body.get("database_system_identifier")) or "",
        restored_to=(json_values.text(own.get("restored_to")) or "") if body.get("state") == State.RESTORED else "",
        version=json_values.integer(body.get("server_version")) or 0,
        software=f"pgctl {own.get('version')} ({peer})" if own else peer,
        date=date,
        problem=problem or "",
        body=body,
    )


def _seconds_since(seen: int | None, date: str) -> float:
    """Both times are by the member's clock, so its offset does not matter."""
    try:
        return datetime.strptime(date, "%a, %d %b %Y %H:%M:%S GMT").replace(tzinfo=UTC).timestamp() - seen if seen else 0.0
    except ValueError:
        return 0.0


def write_senders(senders: Iterable[WalSender] | None) -> dict[str, object]:
    """The field by which others judge a server's standbys as it does itself."""
    rows = ({"name": each.application_name, "state": each.state, "flush_lsn": each.flush_lsn} for each in senders or ())
    return {} if senders is None else {"senders": list(rows)}


def _sender(row: Mapping[str, object]) -> WalSender:
    name, state = (json_values.text(row.get(key)) or "" for key in ("name", "state"))
    return WalSender("", name, None, state, "", 0, flush_lsn=json_values.position(row.get("flush_lsn")))


def write_wal_end(end: WalEnd | None) -> dict[str, object]:
    """The fields that a member adds to its status while its server recovers, for the other candidates."""
    return {} if end is None else {"wal_end": {"timeline": end.timeline, "location": end.lsn}}


def _wal_end(own: Mapping[str, object]) -> WalEnd | None:
    found = json_values.mapping(own.get("wal_end"))
    if found is None:
        return None
    return WalEnd(json_values.timeline(found.get("timeline")) or 0, Lsn(json_values.position(found.get("location")) or 0))


def _fault(wal: Mapping[str, object] | None) -> str | None:
    """Why these positions cannot be compared in a race. A null is not zero: it may hide the most advanced member."""
    if wal is None:
        return "its server does not answer"
    hidden = next((key for key, value in wal.items() if key.endswith("_location") and value is None), None)
    return f"{hidden} is not known" if hidden else None
