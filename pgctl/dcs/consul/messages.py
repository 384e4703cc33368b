"""Builds Consul's transaction operations, and parses its answers and errors. Pure.

Keys are absolute, without a leading slash. Source: developer.hashicorp.com/consul/api-docs/{kv,session,txn}.
"""

import base64
import json
import re
from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from pgctl.dcs import client_errors
from pgctl.dcs.client_errors import Refusal, RequestOutcome
from pgctl.dcs.store import Item, Snapshot
from pgctl.model.stored.cluster import Revision
from pgctl.model.values.json_values import fields, number, rows
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.units import Seconds

Operation = Mapping[str, object]
Listing = tuple[object, object]
"""What python-consul returns for a read: Consul's index, and the entries or None."""
RollbackReasons = tuple[str, ...]
"""Why Consul rolled a transaction back: one text for each operation that failed."""

_SECONDS_PER_UNIT = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = r"(\d+(?:\.\d*)?)(ns|us|µs|ms|s|m|h)"
"""Matches `1m` and `30.5s` in `1m30.5s`, and captures the amount and the unit."""
_FORWARDED = re.compile(r"^(?:rpc error making call: )+")
"""Each agent that forwards a request, such as a client agent to a server, puts this before the server's error."""
_NODE_DENIED_TEXTS = ("permission denied", "missing node registration")
"""Errors with which Consul refuses a session on a node."""
_UNKNOWN_TOKEN_TEXTS = ("acl not found", "unknown token")
_REFUSED_TEXTS = (*_NODE_DENIED_TEXTS, *_UNKNOWN_TOKEN_TEXTS, "rpc rate limit exceeded")
"""Errors with which Consul refuses a request, and changes nothing."""
_NOT_DONE_TEXTS = ("no cluster leader", "failed to get conn", "no known consul servers", "rate limit exceeded for operation")
"""Errors that come before Consul proposes a write to its Raft log. After any other status 500 the write may be applied."""


class TtlBounds(NamedTuple):
    """The range of ttls that Consul allows for a session."""

    shortest: Seconds
    longest: Seconds


def revision_check(key: str, revision: Revision) -> Operation:
    """Returns an operation that checks that the key is at this revision; 0 means absent."""
    return _kv("check-index", key, Index=revision) if revision else _kv("check-not-exists", key)


def put(key: str, value: str, flags: int) -> Operation:
    """Returns the operation that writes a key.

    `flags` should differ for each write, because Consul keeps a key's index if a write changes nothing.
    """
    return _kv("set", key, Value=_b64(value), Flags=flags)


def lock(key: str, value: str, session: str, flags: int) -> Operation:
    """Returns the operation that writes a key and gives it to `session`. It fails while another session holds the key."""
    return _kv("lock", key, Value=_b64(value), Session=session, Flags=flags)


def delete(key: str) -> Operation:
    return _kv("delete", key)


def _kv(verb: str, key: str, **fields: object) -> Operation:
    return {"KV": {"Verb": verb, "Key": key, **fields}}


def _b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def read_snapshot(listing: Listing, prefix: str, sessions: Container[str]) -> Snapshot:
    """Returns the keys below `prefix`; those that one of `sessions` holds are marked as `mine`.

    python-consul returns values as bytes, and empty ones as None. Invalid UTF-8 is replaced, so that another program's
    document cannot stop us.
    """
    index, entries = listing
    items = {}
    for entry in rows(entries):
        if key := str(entry.get("Key", "")).removeprefix(prefix):  # the prefix itself can be a key too
            value = entry.get("Value")
            text = value.decode("utf-8", "replace") if isinstance(value, bytes) else ""
            items[key] = Item(text, Revision(number(entry.get("ModifyIndex"))), mine=str(entry.get("Session")) in sessions)
    return Snapshot(items, Revision(number(index)))


def check_renewed(parsed: object, session: str) -> None:
    """Checks python-consul's result of a renewal, which is the session itself. Raises ValueError for anything else."""
    if not isinstance(parsed, dict) or parsed.get("ID") != session:
        raise ValueError("not the session")


def written_revision(reply: object) -> Revision:
    """Returns the revision of the last key that a transaction wrote; 0 if it only deleted. Raises ValueError."""
    if "Results" not in fields(reply):
        raise ValueError("not a transaction")
    written = [fields(entry["KV"]) for entry in rows(fields(reply)["Results"]) if "KV" in entry]
    return Revision(number(written[-1].get("ModifyIndex"))) if written else Revision(0)


def failure_reasons(body: str) -> RollbackReasons:
    """Returns why a transaction was rolled back, from the body of its status 409. Raises ValueError."""
    if not (errors := rows(fields(json.loads(body)).get("Errors"))):
        raise ValueError("no reason given")
    return tuple(_strip_forwarding(str(error.get("What", ""))) for error in errors)


def _strip_forwarding(text: str) -> str:
    """Returns an error as the server worded it, however many agents forwarded it."""
    return _FORWARDED.sub("", text.strip())


def lock_failed(reasons: Iterable[str]) -> bool:
    """Returns whether a rollback's reasons say that another session holds the key, or that its lock delay is running."""
    return any(reason.startswith("failed to lock") for reason in reasons)


def classify_error(status: int, text: str) -> RequestOutcome:
    """Classifies an error answer other than a rollback. The text takes precedence over the status."""
    lowered = _strip_forwarding(text).lower()
    if lowered.startswith("invalid session ttl"):
        return RequestOutcome.TTL_REFUSED
    is_session_missing = lowered.startswith("session id") and "not found" in lowered
    if lowered.startswith("invalid session") or is_session_missing:
        return RequestOutcome.LEASE_GONE
    if any(words in lowered for words in _NOT_DONE_TEXTS):
        return RequestOutcome.NOT_DONE
    if any(words in lowered for words in _REFUSED_TEXTS):
        return RequestOutcome.REFUSED
    return client_errors.outcome_of_status(status)


def refusal(status: int, text: str) -> NotSent | NoReply | Refusal:
    """Returns the exception for an error answer other than a rollback."""
    text = _strip_forwarding(text) or f"status {status}"
    return denial(text) or client_errors.error_for("Consul", text, classify_error(status, text))


def denial(text: str) -> Refusal | None:
    """Returns the exception for an error that is about the token; None for any other."""
    if any(words in text.lower() for words in _UNKNOWN_TOKEN_TEXTS):
        return client_errors.denial("Consul", text, "Check consul.token: it is mistyped, has expired or was revoked.")
    if "permission denied" in text.lower():
        return client_errors.denial("Consul", text, "Give consul.token a policy that allows it.")
    return None


def is_node_denied(text: str) -> bool:
    """Returns whether the refusal of a session says that the token may not use its node, or that the node is missing."""
    return any(words in text.lower() for words in _NODE_DENIED_TEXTS)


def read_ttl_bounds(text: str) -> TtlBounds | None:
    """Parses `Invalid Session TTL '3000000000', must be between [10s=24h0m0s]`; None for any other text."""
    parsed = re.search(r"between \[([^=\]]+)=([^\]]+)\]", text)
    if parsed is None:
        return None
    shortest = parse_duration(parsed[1])
    longest = parse_duration(parsed[2])
    return TtlBounds(shortest, longest) if shortest and longest else None


def parse_duration(text: str) -> Seconds | None:
    """Parses a duration in Go's spelling, such as `1m30s` or `500ms`. Returns None for any other text.

    Source: pkg.go.dev/time#ParseDuration.
    """
    amounts = re.findall(_DURATION_PART, text)
    if not amounts or "".join(amount + unit for amount, unit in amounts) != text:
        return None
    return Seconds(sum(float(amount) * _SECONDS_PER_UNIT[unit] for amount, unit in amounts))
