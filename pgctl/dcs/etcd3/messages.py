"""Builds requests for etcd's v3 JSON gateway, and parses its answers. Pure.

Keys and values are base64, 64-bit integers are decimal strings, and an absent number is 0 (proto3 JSON). Keys are absolute.
Source: etcd.io/docs/v3.5/dev-guide/api_grpc_gateway.
"""

import base64
import json
from collections.abc import Container, Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.dcs import client_errors
from pgctl.dcs.client_errors import Refusal, RequestOutcome
from pgctl.dcs.store import Item, Snapshot
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.model.values.json_values import fields, number, rows
from pgctl.primitives.errors import NoReply, NotSent

Document = Mapping[str, object]


_REFUSED_CODES = frozenset({3, 5, 6, 7, 8, 9, 11, 12, 16})
"""gRPC codes that etcd returns for a write that it has not applied, except with NO_SPACE. After any other, it may have."""
_NOT_DONE_TEXTS = (
    "etcdserver: no leader",
    "not a primary lessor",
    "etcdserver: leader changed",
    "etcdserver: not capable",
    "rpc not supported for learner",
)
"""Errors with which a member says that it has not acted, so that another one may be asked."""
ALARM = "/maintenance/alarm"
"""The call that lists alarms. `/maintenance/status` has them too, but may need the root user."""
_PATHS_WITHOUT_HEADER = (ALARM, "/maintenance/transfer-leadership")
"""The answer about alarms has no header before etcd 3.5, and that to a move of the leader has none in any version."""
NO_SPACE = "space exceeded"
"""Part of the error for a write when etcd's database has reached its quota. The writes that reach it are still applied."""
_TOKEN_REFUSED_TEXTS = ("user name is empty", "invalid auth token", "revision of auth store is old", "permission denied")
"""Errors that a new token may cure."""
_DENIAL_TEXTS = ("user name is empty", "authentication failed", "permission denied")
"""Errors that are reported as a problem with the credentials."""
_LOGIN_HINT = "Check etcd3.username and etcd3.password, and what that user's roles allow."

_PLAIN_TEXT_ERRORS = {
    "CommonName of client": (
        RequestOutcome.REFUSED,
        "Use a client certificate without a common name (CN), and a password: etcd's JSON gateway takes no name from it.",
    ),
    "404 page not found": (
        RequestOutcome.NOT_DONE,
        "pgctl speaks to etcd's JSON gateway: start etcd without --enable-grpc-gateway=false.",
    ),
}
"""etcd's plain-text errors, with their outcome and a hint."""
_ALARMS = {
    "NOSPACE": Alarm(
        "etcd is full (NOSPACE) and refuses writes",
        "run `etcdctl compact` with the current revision, then `etcdctl defrag` on each member in turn, "
        "and then `etcdctl alarm disarm`",
    ),
    "CORRUPT": Alarm(
        "an etcd member has damaged data (CORRUPT), and etcd refuses writes",
        "replace the member that `etcdctl alarm list` names, and then run `etcdctl alarm disarm`",
    ),
}


class WatchMessage(NamedTuple):
    """One message of a watch. `keys` are the changed keys, with their new revisions.

    `created` marks the first message, which confirms the watch. `compacted` means that changes were missed. `ended` is why
    the server cancelled the watch, and is empty while the watch goes on.
    """

    revision: Revision
    keys: tuple[tuple[str, Revision], ...] = ()
    created: bool = False
    compacted: bool = False
    ended: str = ""
    texts: Mapping[str, str] = MappingProxyType({})
    """The last value of each changed key, which is empty for a deleted one."""


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def unb64(value: object) -> str:
    """Decodes base64. Invalid UTF-8 is replaced, so that another program's document cannot stop us."""
    return base64.b64decode(str(value or "")).decode("utf-8", "replace")


def prefix_range(prefix: str) -> dict[str, object]:
    """Returns the range of all keys that start with `prefix`, whose last character must be ASCII."""
    first_key_after = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": b64(prefix), "range_end": b64(first_key_after)}


def header_revision(reply: Document) -> Revision:
    return Revision(number(fields(reply.get("header")).get("revision")))


def cluster_id(reply: Document) -> str:
    """Returns the id of the cluster that answered."""
    return str(fields(reply.get("header")).get("cluster_id", ""))


def member_id(reply: Document) -> str:
    """Returns the id of the member that answered."""
    return str(fields(reply.get("header")).get("member_id", ""))


def read_snapshot(reply: Document, prefix: str, leases: Container[int]) -> Snapshot:
    """Returns the keys below `prefix` in the answer to a range request; those on one of `leases` are marked as `mine`."""
    items = {}
    for row in rows(reply.get("kvs")):
        revision = Revision(number(row.get("mod_revision")))
        mine = number(row.get("lease")) in leases
        items[unb64(row.get("key")).removeprefix(prefix)] = Item(unb64(row.get("value")), revision, mine)
    return Snapshot(items, header_revision(reply))


def lease_of(reply: Document, key: str) -> int:
    """Returns the lease of that key in the answer to a range request; 0 if the key is absent or has none."""
    encoded = b64(key)
    return next((number(row.get("lease")) for row in rows(reply.get("kvs")) if row.get("key") == encoded), 0)


def revision_check(key: str, revision: Revision) -> dict[str, object]:
    """Returns a comparison that the key is at this revision; 0 means absent."""
    if revision:
        return {"key": b64(key), "target": "MOD", "result": "EQUAL", "mod_revision": str(revision)}
    return {"key": b64(key), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}


def put_body(key: str, value: str, lease: int = 0) -> dict[str, object]:
    body: dict[str, object] = {"key": b64(key), "value": b64(value)}
    return body | {"lease": str(lease)} if lease else body


def read_watch_message(result: Document) -> WatchMessage:
    """Parses one `result` of a watch stream."""
    changed = [fields(event.get("kv")) for event in rows(result.get("events"))]
    return WatchMessage(
        header_revision(result),
        tuple((unb64(row.get("key")), Revision(number(row.get("mod_revision")))) for row in changed),
        created=bool(result.get("created")),
        compacted=number(result.get("compact_revision")) > 0,
        ended=str(result.get("cancel_reason") or "no reason given") if result.get("canceled") else "",
        texts={unb64(row.get("key")): unb64(row.get("value")) for row in changed},
    )


def read_answer(status: int, body: bytes, path: str = "") -> Document:
    """Parses an answer, or the first `result` of a stream. Raises Refusal, NotSent, NoReply.

    An answer that is not JSON or lacks etcd's header comes from a proxy, so the request's outcome is unknown. The header is
    required because an absent number is zero: a proxy's `{}` would read as a lease with no time left.
    """
    json_text = body
    if status == 200:  # a stream has one document on each line
        json_text, _, _ = body.partition(b"\n")
    try:
        document = fields(json.loads(json_text))
    except ValueError:
        raise _plain_error(status, body) from None
    if status != 200 or document.get("error") is not None:  # a stream carries its error with status 200
        raise _grpc_error(status, document)
    result = fields(document["result"]) if "result" in document else document
    if not fields(result.get("header")) and path not in _PATHS_WITHOUT_HEADER:
        raise client_errors.error_for("etcd", f"status {status}, not an answer of etcd", RequestOutcome.UNKNOWN)
    return result


def _grpc_error(status: int, document: Document) -> NotSent | NoReply | Refusal:
    """Returns the exception for an error in JSON. A stream nests the message and code in `error`; other answers do not."""
    error = document.get("error")
    stream_error = fields(error)
    text = str(stream_error.get("message") or document.get("message") or error or f"status {status}")
    code = number(stream_error.get("grpc_code") or stream_error.get("code") or document.get("code"))
    if any(words in text for words in _DENIAL_TEXTS):
        return client_errors.denial("etcd", text, _LOGIN_HINT, classify_error(code, text))
    hint = "Compact and defragment etcd, then disarm its alarm." if NO_SPACE in text else ""
    return client_errors.error_for("etcd", text, classify_error(code, text), hint)


def _plain_error(status: int, body: bytes) -> NotSent | NoReply | Refusal:
    """Returns the error for an answer that is not JSON: etcd's own text, or a proxy's."""
    text = body.decode("utf-8", "replace").strip()
    for beginning, (outcome, hint) in _PLAIN_TEXT_ERRORS.items():
        if status >= 400 and text.startswith(beginning):
            return client_errors.error_for("etcd", text, outcome, hint)
    return client_errors.error_for("etcd", f"status {status}, not JSON", RequestOutcome.UNKNOWN)


def classify_error(code: int, text: str) -> RequestOutcome:
    """Classifies a gRPC error. The text takes precedence, because etcd uses some codes for several things."""
    if any(words in text for words in _TOKEN_REFUSED_TEXTS):
        return RequestOutcome.TOKEN_REFUSED
    if "requested lease not found" in text:
        return RequestOutcome.LEASE_GONE
    if any(words in text for words in _NOT_DONE_TEXTS):
        return RequestOutcome.NOT_DONE
    return RequestOutcome.REFUSED if code in _REFUSED_CODES else RequestOutcome.UNKNOWN


def read_alarms(reply: Document) -> tuple[Alarm, ...]:
    """Returns each kind of alarm in the answer once, however many members have raised it."""
    raised = [row.get("alarm") for row in rows(reply.get("alarms"))]
    return tuple(alarm for name, alarm in _ALARMS.items() if name in raised)


def read_members(reply: Document) -> tuple[str, tuple[str, ...]]:
    """Returns the cluster's id and its members' client addresses. Learners are omitted, because they answer nothing."""
    urls: list[str] = []
    for member in rows(reply.get("members")):
        client_urls = member.get("clientURLs")
        if not member.get("isLearner") and isinstance(client_urls, list):
            urls.extend(str(url).rstrip("/") for url in client_urls)
    return cluster_id(reply), tuple(urls)


def api_prefix(version: Document) -> str | None:
    """Returns the API's path prefix for an answer to `/version`. None means before 3.3, or that etcd reports no version."""
    # A new or restored cluster reports 3.0.0 until all its members have answered, but it serves as soon as it has a quorum.
    field = "etcdserver" if version.get("etcdcluster") == "3.0.0" else "etcdcluster"
    major, _, minor_and_patch = str(version.get(field, "")).partition(".")
    if not major.isdigit():
        return None
    release = (int(major), number(minor_and_patch.split(".")[0]))
    if release < (3, 3):
        return None
    return "/v3beta" if release < (3, 4) else "/v3"
