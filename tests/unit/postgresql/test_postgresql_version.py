"""`version`: what majors can do."""

import pytest

from pgctl.postgresql import version
from pgctl.primitives.errors import ServerError


def test_majors_are_read_from_both_spellings() -> None:
    assert version.major_of(150018) == 15
    assert version.parse_major("17\n") == 17


def test_a_missing_version_is_not_taken_for_an_old_one() -> None:
    with pytest.raises(ServerError, match="PG_VERSION is missing"):
        version.parse_major("")


@pytest.mark.parametrize("text", ["9.6", "12", "x"])
def test_what_is_too_old_or_no_version_is_refused(text: str) -> None:
    with pytest.raises(ServerError, match="not supported"):
        version.parse_major(text)
