"""The tokens that let another host join: their validity, and their document in the DCS. Pure.

A token has 64 hexadecimal digits. The first half comes from the fingerprint of the cluster's CA, and lets the new host
verify the member it asks. The second half is the secret that admits the host. The DCS holds only a hash of the secret.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from pgctl.model.values import json_codec, json_values
from pgctl.primitives.units import Wall, is_in_future

LIFETIME = 3600.0
"""Seconds in which a token can be used."""
_KEPT_AFTER_EXPIRY = 86400.0
"""Seconds for which an expired token is kept, so that a host that presents it learns why it is refused."""
_HALF_LENGTH = 32


class JoinToken(NamedTuple):
    """A token as stored, with only the hash of its `secret`.

    `used_by` is the host that has used it, and `request` the hash of its certificate request. The same host may ask again,
    in case the answer did not reach it.
    """

    secret: str
    expires: Wall
    used_by: str = ""
    request: str = ""

    @property
    def id(self) -> str:
        """The name by which users refer to it."""
        return self.secret[:8]

    @property
    def is_revoked(self) -> bool:
        return self.secret == self.id

    def revoked(self, now: Wall) -> "JoinToken":
        """Returns what is kept of a revoked token: its ID, which matches no secret, and tells it from a misspelt one."""
        return self if self.is_revoked else JoinToken(self.id, now)


def write_token(fingerprint: str, secret: str) -> str:
    """Returns the token's text. `fingerprint` is the CA's SHA-256, half of which is as hard to guess as the secret."""
    return fingerprint.lower()[:_HALF_LENGTH] + secret


def read_token(token: str) -> tuple[str, str] | None:
    """Splits a token into the half fingerprint and the secret; None if the text is not a complete token."""
    text = token.strip().lower()
    return (text[:_HALF_LENGTH], text[_HALF_LENGTH:]) if re.fullmatch(f"[0-9a-f]{{{2 * _HALF_LENGTH}}}", text) else None


def refusal(token: JoinToken | None, request: str, now: Wall) -> str | None:
    """Returns why this token does not admit the host with this request; None if it does."""
    advice = "Make another one there: pgctl token new"
    if token is None:
        return f"this token is not known: it was copied wrongly, was revoked, or expired days ago. {advice}"
    if token.used_by and token.request != request:
        return f"this token was used by {token.used_by}, and is valid only once. {advice}"
    if is_in_future(token.expires - LIFETIME, now):
        return f"this token is dated in the future, so a member's clock is or was wrong. {advice}"
    return f"this token has expired: it is valid for an hour. {advice}" if now >= token.expires else None


def with_token(tokens: Iterable[JoinToken], token: JoinToken, now: Wall) -> tuple[JoinToken, ...]:
    """Returns the tokens with the present state of `token`, without those that expired long ago."""
    others = (other for other in tokens if other.secret != token.secret and now < other.expires + _KEPT_AFTER_EXPIRY)
    return (*others, token)


def read_tokens(text: str) -> tuple[JoinToken, ...]:
    """Returns the valid tokens of the document; other items are dropped."""
    listed = json_values.fields(json_values.load(text)).get("tokens")
    tokens = (json_codec.read_stored(JoinToken, row) for row in json_values.rows(listed))
    return tuple(token for token in tokens if token.secret)


def write_tokens(tokens: Iterable[JoinToken]) -> str:
    rows = [{name: value for name, value in token._asdict().items() if value} for token in tokens]
    return json_values.dump({"tokens": rows})
