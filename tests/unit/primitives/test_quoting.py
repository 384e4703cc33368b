"""A quote keeps the line with the error, wherever a program has printed it."""

import pytest

from pgctl.primitives import quoting

PROGRESS = [f"{done}/900 kB ({done // 9}%) copied" for done in range(90)]
CHATTER = [f"step {number} of a long script {'.' * 150}" for number in range(20)]


@pytest.mark.parametrize(
    "error",
    [
        'pg_rewind: error: could not open target file "/data/server.key": Permission denied',
        "ERROR: [045]: WAL file '000000010000000000000003' already exists in the repo1 archive with a different checksum",
        "ASSERT: [025]: no WAL files to process",
        "WARN: unable to check pg1: [DbConnectError] unable to connect",
        "ssh: connect to host ipmi port 22: Connection refused",
        "KeyError: 'region'",
    ],
)
@pytest.mark.parametrize("around", [PROGRESS, CHATTER])
def test_the_error_outlasts_what_surrounds_it(error, around):
    quote = quoting.failure_summary([*around[:10], error, *around[10:]])
    assert error in quoting.clean(f'the program on "db1" failed: {quote}')
    assert "copied" not in quote


def test_without_a_marked_error_the_last_lines_are_quoted():
    assert quoting.failure_summary(["one", "two", "three", "", "the share is gone"]) == "two; three; the share is gone"
    assert quoting.failure_summary([]) == ""


def test_pgbackrest_is_quoted_beyond_its_first_line_but_without_its_request():
    output = """2026-01-01 10:00:00.123 P00   INFO: archive-push command begin 2.45: --log-level-stderr=error
2026-01-01 10:00:00.124 P00  ERROR: [103]: unable to find a valid repository:
       repo1: [ProtocolError] HTTP request failed with 403 (Forbidden):
       *** Path/Query ***:
       GET /bucket/archive.info
       *** Response Content ***:
       <Error><AWSAccessKeyId>s3cr3t</AWSAccessKeyId></Error>"""
    assert quoting.failure_summary(output.splitlines()) == (
        "ERROR: [103]: unable to find a valid repository; repo1: [ProtocolError] HTTP request failed with 403 (Forbidden)"
    )


def test_statements_traces_and_secrets_are_left_out():
    output = ["ERROR:  no token=s3cr3t for our-s3cr3t", "LINE 1: SELECT 's3cr3t'", "   ^", "+ login s3cr3t"]
    assert quoting.failure_summary(output, ["our-s3cr3t"]) == "ERROR: no token=(hidden) for (hidden)"


def test_a_long_line_keeps_its_reason_however_often_it_is_cleaned():
    quote = quoting.clean(f"could not open {'x' * 9999}: Permission denied")
    assert quote == quoting.clean(quote) and len(quote) <= quoting.MAX_LENGTH
    assert quote.startswith("could not open") and quote.endswith("Permission denied")
