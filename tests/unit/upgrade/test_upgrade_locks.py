"""An upgrade to PostgreSQL 19 says that an explicit max_locks_per_transaction holds half as many locks."""

import pytest

from pgctl.upgrade.cli import checks
from pgctl.upgrade.cli.reading import Reading

EXPLICIT = {"max_locks_per_transaction": "256"}


@pytest.mark.parametrize(
    ("running", "to", "parameters", "warns"),
    [
        (15, 19, EXPLICIT, True),
        (18, 20, EXPLICIT, True),
        (15, 18, EXPLICIT, False),
        (19, 20, EXPLICIT, False),
        (15, 19, {}, False),
    ],
)
def test_only_an_explicit_value_that_crosses_version_19_is_reported(running, to, parameters, warns):
    reading = Reading("prod", to, "a", running * 10000, "logical", 0, (), (), (), {"a": "no answer"}, parameters=parameters)
    warnings = [each for each in checks.obstacles(reading) if "max_locks_per_transaction=512" in str(each.finding)]
    assert len(warnings) == warns and not any(each.is_error for each in warnings)
