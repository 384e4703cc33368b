"""What the DCS records of each access file, and whether a token is valid. Pure.

An access file lets a person or a job use the REST API from another host.

It has a random token, and the DCS only its hash. A token that the DCS does not list is refused, so losing or damaging the
document lets nobody in. The token is no certificate, because etcd and PostgreSQL take every certificate of the cluster's CA
for a member's.
"""

import hashlib
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from pgctl.model.values import json_codec, json_values
from pgctl.primitives.units import Wall

TOKEN_PREFIX = "pgctl_"
"""Tells our tokens from those that a web proxy in front of the API may pass on."""
TOKEN_BYTES = 32


class Grant(NamedTuple):
    """One access file. `name` is the person or job, and `digest` the hash of the token."""

    name: str
    digest: str
    expires: Wall = Wall(0)
    may_operate: bool = False
    issued_by: str = ""

    @property
    def id(self) -> str:
        """Tells apart the files of one name."""
        return self.digest[:8]

    @property
    def right(self) -> str:
        return "operate" if self.may_operate else "read"

    def is_valid(self, now: Wall) -> bool:
        return now < self.expires

    @property
    def is_revoked(self) -> bool:
        return self.digest == self.id

    def revoked(self) -> "Grant":
        """Returns what is kept of a revoked file: its name and its ID, which matches no token.

        That tells a revocation that is repeated from one with a misspelt name.
        """
        return Grant(self.name, self.id)


def is_token(text: str) -> bool:
    return re.fullmatch(f"{TOKEN_PREFIX}[0-9a-f]{{{2 * TOKEN_BYTES}}}", text) is not None


def is_name(text: str) -> bool:
    """Returns whether the name fits into the header `From`, with which an agent hands a request on."""
    return re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._@+-]{0,63}", text) is not None


def digest(token: str) -> str:
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()


def find(grants: Iterable[Grant], token: str) -> Grant | None:
    """Returns the token's grant. The time of the comparison can reveal only a hash."""
    token_digest = digest(token)
    return next((grant for grant in grants if grant.digest == token_digest), None)


def refusal(grant: Grant | None, now: Wall) -> str | None:
    """Returns why a file with this grant is refused, or None if it is valid."""
    if grant is None:
        return "it was revoked, or this cluster does not know it"
    return None if grant.is_valid(now) else f"it expired on {datetime.fromtimestamp(grant.expires, UTC):%Y-%m-%d %H:%M} UTC"


def read(text: str) -> tuple[Grant, ...]:
    """Returns the document's grants, without unusable ones. Never raises."""
    rows = json_values.rows(json_values.fields(json_values.load(text)).get("files"))
    grants = (json_codec.read_stored(Grant, row) for row in rows)
    return tuple(grant for grant in grants if grant.digest and is_name(grant.name))


def write(grants: Iterable[Grant]) -> str:
    return json_values.dump({"files": [grant._asdict() for grant in grants]})
