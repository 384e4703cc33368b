"""Where a record of WAL ends."""

import struct
from types import SimpleNamespace

import pytest

from pgctl.model.server.server_state import WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.wal import waldump


@pytest.mark.parametrize(
    ("begin", "length", "expected"),
    [
        (0x3000028, 50, 0x3000060),  # aligned to 8 bytes
        (0x3001F00, 0x100, 0x3002000),  # up to the end of its page
        (0x3017FF8, 16, 0x3018020),  # beyond it, after the next page's header
        (0x3017FF8, 8 + 2 * (8192 - 24) + 8, 0x301C020),  # over two pages more
        (0x3FFFFF8, 16, 0x4000030),  # into the next segment, whose header is longer
    ],
)
def test_the_headers_of_pages_lie_within_a_record(begin: int, length: int, expected: int) -> None:
    assert waldump.end_of_record(Lsn(begin), length, 16 * 1024**2, 8192) == expected


@pytest.mark.parametrize(
    ("end", "length", "previous", "expected"),
    [
        (0x301F00, 0x200, 0x301E00, 0x302118),  # the record has begun, and reaches into the next page
        (0x301F00, 0x100, 0x301E00, None),  # it ends with its page
        (0x301F00, 0x200, 0x101E00, None),  # left over from before the segment was recycled
        (0x301F00, 0, 0, None),
        (0x301FF8, 0x200, 0x301E00, 0x302028),  # only its length is on this page: no record is shorter than a header
        (0x302000, 0x2000, 0x301E00, 0x304030),  # it begins after a page's header
    ],
)
def test_the_record_after_the_last_one(tmp_path, end, length, previous, expected):
    size, content = 2**20, bytearray(2**20)
    struct.pack_into("=HHIQI4xQII", content, 0, 0, 0, 1, 0x300000, 0, 7, size, 8192)
    struct.pack_into("=I4xQ", content, end % size + (0 if end % 8192 else 24), length, previous)
    (tmp_path / "000000010000000000000003").write_bytes(content)
    assert waldump.next_record_end(SimpleNamespace(wal_dir=tmp_path), WalEnd(1, Lsn(end))) == expected
