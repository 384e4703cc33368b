"""How often an agent looks while its promotion waits for synchronous replication."""

import pytest

from pgctl.ha.actions import sync
from tests.scenarios import reader


@pytest.mark.parametrize(("login", "seconds"), [("", sync.AT_ONCE), ("refuses", 1.0)])
def test_a_refused_login_is_not_tried_twenty_times_a_second(login, seconds):
    server = f"server standby lsn 0/5000060 {login}"
    view = reader.read(["host b", "sync on strict published b,a", "leader b leased", server, "lease 27"])
    assert sync.prepare_promotion(view).wake_in == seconds
