"""Which files a list of hot pages names, and where reading them ends."""

import pytest

from pgctl.model.server.hot_pages import CHUNK_BYTES, MAX_REGIONS, REGION_BYTES, Region
from pgctl.postgresql.operations.prewarm import read_into_cache
from pgctl.postgresql.run import never
from pgctl.primitives.errors import ServerError
from pgctl.primitives.net import json_body
from pgctl.rest import schema

ALL = 2**32 - 1
TABLE = Region(1663, 5, 100, 0, 0, 0, ALL)


def make(path, size):
    path.parent.mkdir(parents=True)
    path.write_bytes(bytes(size))


@pytest.mark.parametrize(
    ("region", "path"),
    [
        (TABLE, "base/5/100"),
        (TABLE._replace(fork=2, segment=12), "base/5/100_vm.12"),
        (TABLE._replace(tablespace=1664, database=0), "global/100"),
        (TABLE._replace(tablespace=20000), "pg_tblspc/20000/PG_15_202209061/5/100"),
    ],
)
def test_a_file_is_read_to_its_end_and_a_missing_one_is_skipped(tmp_path, region, path):
    (tmp_path / "PG_VERSION").write_text("15\n")
    make(tmp_path / "pg_tblspc/20000/PG_14_202107181/5/100", 8192)
    make(tmp_path / path, CHUNK_BYTES + 8192)
    regions = [region._replace(filenode=101), region._replace(tablespace=7), region._replace(number=ALL), region]
    assert read_into_cache(tmp_path, regions, ALL, never) == (CHUNK_BYTES + 8192, True)


def test_reading_ends_when_it_is_cancelled_or_the_memory_is_full(tmp_path):
    make(tmp_path / "base/5/100", REGION_BYTES)
    assert read_into_cache(tmp_path, [TABLE], ALL, lambda: True) == (2**20, False)
    assert read_into_cache(tmp_path, [TABLE], 2**21, never) == (2**21, False)


def test_an_unreadable_file_is_named(tmp_path):
    (tmp_path / "base/5/100").mkdir(parents=True)
    with pytest.raises(ServerError, match="base/5/100"):
        read_into_cache(tmp_path, [TABLE], ALL, never)


def test_the_longest_list_fits_into_a_request():
    longest = Region(ALL, ALL, ALL, 3, 32767, 255, ALL)
    assert len(json_body({"timeout": 1 / 3, "regions": [longest] * MAX_REGIONS})) < schema.BODY_LIMIT
