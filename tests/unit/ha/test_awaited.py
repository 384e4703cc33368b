"""When a member whose server is down or starting tells the others how much WAL it has."""

import pytest

from pgctl.ha.failover import awaited
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd
from pgctl.model.wal.lsns import Lsn
from tests.scenarios import reader

END = WalEnd(1, Lsn(0x5000060))


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (['server down control "in production" ends 0/5000060'], END),
        (['server starting control "in archive recovery" ends 0/5000060', "job start"], END),
        (["server down"], UNKNOWN_END),  # an agent that has just begun
        (['server down control "in archive recovery"'], None),  # an incomplete copy
        (["server standby lsn 0/5000060"], None),
        (["server empty"], None),
        (['server down control "in production" ends 0/5000060', "memory failures 2"], END),
        (['server down control "in production" ends 0/5000060', "memory failures 3"], None),
        (['server starting control "in production" ends 0/5000060', "memory gave-up 60"], None),
        (['server down control "shut down" ends 0/5000060', "memory handover b"], None),
        (['server down control "in production" ends 0/5000060 restored'], None),
        (['server down control "in production" ends 0/5000060', "job rewind"], None),
    ],
)
def test_who_tells(lines: list[str], expected: WalEnd | None) -> None:
    assert awaited.reported_wal_end(reader.read(lines)) == expected
