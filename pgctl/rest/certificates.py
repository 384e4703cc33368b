"""Reads the expiry of PEM certificates from their DER. The standard library reports it only for connections.

An idle agent polls the expiry of its certificate, so this does not use `cryptography`, which would stay in its memory.

Layout: RFC 5280, section 4.1. Certificate ::= SEQUENCE { tbsCertificate SEQUENCE { [0] version, serialNumber, signature,
issuer, validity SEQUENCE { notBefore, notAfter }, ... }, ... }
"""

import binascii
import re
from datetime import UTC, datetime
from functools import lru_cache
from typing import NamedTuple

NOT_YET_VALID = "not yet valid"
"""Part of OpenSSL's error for a certificate that was signed while the clock was ahead."""
SET_UP_AGAIN_HINT = (
    "If the clock of the first host was ahead during `pgctl setup`, start again there: "
    "systemctl stop pgctl-agent pgctl-etcd; rm /etc/pgctl/ca.* /etc/pgctl/host.*; pgctl setup"
)
"""The hint for a cluster of one member whose certificate is not yet valid. Following it does not touch the server's data."""
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----(.+?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION_TAG = 0xA0
_TIME_FORMATS = {0x17: "%y%m%d%H%M%SZ", 0x18: "%Y%m%d%H%M%SZ"}
"""The formats of UTCTime and GeneralizedTime, by their tags."""
_NOT_BEFORE = 0
_NOT_AFTER = 1


class _DerValue(NamedTuple):
    tag: int
    content: bytes


def expiry_times(text: str) -> tuple[datetime, ...]:
    """Returns when each certificate in a PEM file expires, in order. Raises ValueError if one cannot be read."""
    return tuple(_validity_time(binascii.a2b_base64(encoded), _NOT_AFTER) for encoded in _PEM.findall(text))


def start_times(text: str) -> tuple[datetime, ...]:
    """Returns when each certificate in a PEM file becomes valid, in order. Raises ValueError if one cannot be read."""
    return tuple(_validity_time(binascii.a2b_base64(encoded), _NOT_BEFORE) for encoded in _PEM.findall(text))


def split(text: str) -> tuple[str, ...]:
    """Returns each certificate of a PEM file as a text of its own, without what stands between them."""
    return tuple(match.group().replace("\r", "") + "\n" for match in _PEM.finditer(text))


@lru_cache(maxsize=8)
def _validity_time(der: bytes, index: int) -> datetime:
    """Returns the certificate's time at `_NOT_BEFORE` or `_NOT_AFTER`. Raises ValueError."""
    try:
        certificate = _split_der(der)[0]
        tbs_certificate = _split_der(certificate.content)[0]
        fields = _split_der(tbs_certificate.content)
        has_version = fields[0].tag == _VERSION_TAG
        validity = fields[4 if has_version else 3]  # it follows the optional version, serialNumber, signature and issuer
        time = _split_der(validity.content)[index]
        return datetime.strptime(time.content.decode("ascii"), _TIME_FORMATS[time.tag]).replace(tzinfo=UTC)
    except (IndexError, KeyError) as error:
        raise ValueError("not a certificate") from error


def _split_der(der: bytes) -> list[_DerValue]:
    """Splits consecutive DER values. Each consists of a tag, a length and the content."""
    values = []
    offset = 0
    while offset < len(der):
        tag = der[offset]
        length = der[offset + 1]
        offset += 2
        if length & 0x80:  # the long form: the other bits say how many of the next bytes hold the length
            length_bytes = length & 0x7F
            length = int.from_bytes(der[offset : offset + length_bytes], "big")
            offset += length_bytes
        values.append(_DerValue(tag, der[offset : offset + length]))
        offset += length
    return values
