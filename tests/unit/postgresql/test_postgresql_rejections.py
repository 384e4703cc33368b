"""What PostgreSQL cannot take of its parameters, read from its own words."""

import pytest

from pgctl.model.members.member import RejectedParameter
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import rejections


@pytest.mark.parametrize(
    ("output", "reason", "used"),
    [
        ('LOG:  unrecognized configuration parameter "X" in file "/a" line 5', rejections.UNKNOWN, ""),
        ('2026 [7] LOG:  10 s is outside the valid range for parameter "x" (30 .. 86400)',
         "10 s is outside the valid range (30 .. 86400)", "30"),
        ('LOG:  90000 s is outside the valid range for parameter "x" (30 s .. 86400 s)',
         "90000 s is outside the valid range (30 s .. 86400 s)", "86400"),
        ('LOG:  invalid value for parameter "x": "v"\nHINT:  Available values: on, off.',
         "not a valid value; available values: on, off", ""),
        ('LOG:  parameter "x" requires a Boolean value', "requires a Boolean value", ""),
        ('LOG:  parameter "x" cannot be changed', "cannot be changed", ""),
    ],
)  # fmt: skip
def test_a_message_is_read(output: str, reason: str, used: str) -> None:
    text = 'LOG:  skipping missing configuration file "/y"\n' + output + '\nFATAL:  configuration file "/a" contains errors'
    expected = RejectedParameter("x", "v", reason, used, unknown="unrecognized" in output)
    assert rejections.parse_messages(text.splitlines(), {"x": "v", "y": "1"}) == (expected,)


def test_an_unknown_name_gets_the_nearest_but_not_a_far_one() -> None:
    names = ("work_men", "stats_temp_directory")
    rejected = [RejectedParameter(name, "1", rejections.UNKNOWN, unknown=True) for name in names]
    reasons = [each.reason for each in rejections.with_suggestions(rejected, ("work_mem", "data_directory"))]
    assert reasons == [f'{rejections.UNKNOWN} (did you mean "work_mem"?)', rejections.UNKNOWN]


def test_what_needs_no_server_to_tell() -> None:
    given = {
        "max_connections": 3,
        "max_wal_senders": 20,
        "wal_keep_size": "1kB",
        "log_line_prefix": {"db=%d": None},
        "search_path": ["a", "b"],
        "work mem": 3,
    }
    found = rejections.find_without_server(pg_options.merge({}, {"parameters": given}).parameters, managed=True)
    assert [f"{each}, {each.used}" for each in found] == [
        'log_line_prefix = "db=%d:": YAML took it apart: write the value in quotes, ',
        'work mem = "3": no name that PostgreSQL can read, ',
        'max_connections = "3": must be 25 to 262143, 100',
        'wal_keep_size = "1kB": must be 0, or 16MB or more, 128MB',
    ]


def test_what_may_hold_a_secret_is_not_told() -> None:
    """Members publish what they reject."""
    (found,) = rejections.find_without_server({"archive_command": {"push --password": "hush"}}, managed=False)
    assert str(found) == "archive_command = (hidden): YAML took it apart: write the value in quotes"


def test_a_set_of_parameters_is_corrected_by_itself() -> None:
    """What a replica's own value is does not touch the one for all."""
    options = pg_options.merge({}, {"parameters": {"a": 1, "b": 2, "c": 3}, "parameters_replica": {"b": 9}})
    rejected = {"parameters": (RejectedParameter("a", "1", ""), RejectedParameter("b", "2", "", "5"))}
    found = rejections.apply(options, rejected)
    assert found.parameters == {"b": "5", "c": 3}
    assert found.role_parameters["replica"] == {"b": 9}
