"""Reads the expiry of PEM certificates from their DER. The standard library reports it only for connections.

An idle agent polls the expiry of its certificate, so this does not use `cryptography`, which would stay in its memory.

Layout: RFC 5280, section 4.1. Certificate ::= SEQUENCE { tbsCertificate SEQUENCE { [0] version, serialNumber, signature,
issuer, validity SEQUENCE { notBefore, notAfter }, ... }, ... }
"""

import binascii
import re
from datetime import UTC, datetime
from functools import lru_cache

NOT_YET_VALID = "not yet valid"
"""Part of OpenSSL's error for a certificate that was signed while the clock was ahead."""
SET_UP_AGAIN_HINT = (
    "If the clock of the first host was ahead during `pgctl setup`, start again there: "
    "systemctl stop pgctl-agent pgctl-etcd; rm /etc/pgctl/ca.* /etc/pgctl/host.*; pgctl setup"
)
"""The hint for a cluster of one member. Its server keeps its data."""
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----(.+?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION = 0xA0
_FORMATS = {0x17: "%y%m%d%H%M%SZ", 0x18: "%Y%m%d%H%M%SZ"}
"""Tag → format, of UTCTime and GeneralizedTime."""


def expiry_times(text: str) -> tuple[datetime, ...]:
    """The expiry of each certificate in a PEM file, in order. Raises ValueError if one cannot be read."""
    return tuple(_date(binascii.a2b_base64(found), 1) for found in _PEM.findall(text))


def start_times(text: str) -> tuple[datetime, ...]:
    """As `expiry_times`, for the moment from which each is valid."""
    return tuple(_date(binascii.a2b_base64(found), 0) for found in _PEM.findall(text))


def split(text: str) -> tuple[str, ...]:
    """Each certificate of a PEM file, without what stands between them."""
    return tuple(found.group().replace("\r", "") + "\n" for found in _PEM.finditer(text))


@lru_cache(maxsize=8)
def _date(der: bytes, index: int) -> datetime:
    try:
        fields = _values(_values(_values(der)[0][1])[0][1])
        validity = fields[4 if fields[0][0] == _VERSION else 3][1]
        tag, value = _values(validity)[index]
        return datetime.strptime(value.decode("ascii"), _FORMATS[tag]).replace(tzinfo=UTC)
    except (IndexError, KeyError) as error:
        raise ValueError("not a certificate") from error


def _values(der: bytes) -> list[tuple[int, bytes]]:
    """Splits consecutive DER values into (tag, content)."""
    found, at = [], 0
    while at < len(der):
        tag, size, at = der[at], der[at + 1], at + 2
        if size & 0x80:
            length = size & 0x7F
            size, at = int.from_bytes(der[at : at + length], "big"), at + length
        found.append((tag, der[at : at + size]))
        at += size
    return found
