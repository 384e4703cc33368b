"""Positions in the write-ahead log: a byte offset from 0/0, printed as two hexadecimal halves.

Source: PostgreSQL 15, 8.20 pg_lsn Type.
"""

import re
from typing import NewType

Lsn = NewType("Lsn", int)

_LSN_PATTERN = r"([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})\Z"

WAL_PAGE = 8192
"""Bytes in a page of WAL."""


def parse(text: str) -> Lsn:
    """Converts a text such as `0/5000060` to bytes. Raises ValueError."""
    match = re.match(_LSN_PATTERN, text.strip())
    if match is None:
        raise ValueError(f'"{text}" is not a WAL position')
    return Lsn(int(match[1], 16) << 32 | int(match[2], 16))


def show(lsn: int) -> str:
    """Returns the position as PostgreSQL prints it, such as `0/5000060`: in upper case, and without padding."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def lag(ahead: int, behind: int) -> int:
    """Returns by how many bytes `behind` lags `ahead`, or 0 if it does not."""
    return max(0, ahead - behind)
