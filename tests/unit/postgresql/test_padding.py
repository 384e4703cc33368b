"""How much of a WAL segment is filled before a stop, at 20 Mbit/s."""

import pytest

from pgctl.postgresql.wal import padding

SEGMENT = 16 * 1024**2
LINK = 2.5e6


@pytest.mark.parametrize("clients", [0, 0.5e6, 1.5e6])
@pytest.mark.parametrize("start", [100, SEGMENT // 2, SEGMENT - 900_000, SEGMENT - 100])
def test_the_rest_has_room_for_the_clients_and_crosses_the_link_briefly(start, clients):
    size = 256 * 1024
    filled = 0
    seconds = 0.0
    while size:
        filled += size
        seconds += size / (LINK - clients) + 0.03
        written = filled + int(clients * seconds)
        assert written < 2 * SEGMENT
        rest = -(start + written) % SEGMENT
        size = padding.next_portion(rest, written, filled, seconds)
    assert clients * 0.9 <= rest <= clients + LINK / 2
