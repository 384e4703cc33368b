"""When a write downtime has begun, as far as one member can tell."""

from dataclasses import replace

import pytest

from pgctl.ha.reporting import downtime
from pgctl.ha.reporting.downtime import Outage
from pgctl.ha.types.jobs import Restart
from pgctl.ha.types.view import JobState
from tests.scenarios import reader


@pytest.mark.parametrize(("was_primary", "least"), [(True, 10.0), (False, 0.0)])
def test_only_the_stop_of_a_primary_begins_an_outage(was_primary, least):
    """The leader lock has expired while the server here was restarted."""
    view = reader.read(["host b", "server standby timeline 1 lsn 0/50"])
    restart = JobState(Restart(), view.now - 11, ended=True, ok=True, writes_refused_at=view.now - 10)
    view = replace(view, job=restart, memory=view.memory.put(Outage(view.now - 12, was_serving=was_primary)))
    assert downtime.ended_at(view, view.now).min_s == least
