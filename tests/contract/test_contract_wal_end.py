"""How far the WAL of a real server goes that is down or starting: by its files, and as its recovery then finds it."""

import os
from contextlib import suppress
from pathlib import Path

import pytest

from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase, WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import ServerError
from tests.contract.pg_fixtures import DYNAMIC, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_the_end_is_where_recovery_ends(tmp_path: Path, pg_bindir: Path) -> None:
    """After a crash, with recycled segments behind the last record, and while the server starts."""
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS i")
        for _ in range(4):
            alpha.sql("SELECT pg_switch_wal()")
            alpha.sql("INSERT INTO public.t SELECT generate_series(1, 1000)")
        alpha.sql("CHECKPOINT")
        origins = tmp_path / "alpha/data/pg_logical/replorigin_checkpoint"  # read at each start, before any replay
        for size in (1, 300, 20000):
            alpha.sql(f"INSERT INTO public.t SELECT generate_series(1, {size})")
            alpha.server.kill()
            down = alpha.look_until(Phase.DOWN)
            content = origins.read_bytes()
            origins.unlink()
            os.mkfifo(origins)
            with suppress(ServerError):  # it is left starting, until somebody writes there
                alpha.server.start(ServerConfig(standby=True, postgresql=DYNAMIC), deadline=soon(0.3))
            starting = alpha.look_until(Phase.STARTING)
            assert (starting.phase, starting.wal_end) == (Phase.STARTING, down.wal_end)
            origins.write_bytes(content)
            standby = alpha.look_until(Phase.STANDBY)
            assert (standby.phase, WalEnd(1, standby.replay_lsn or Lsn(0))) == (Phase.STANDBY, down.wal_end)
            stop_fast(alpha)
            origins.unlink()
            origins.write_bytes(content)
            alpha.server.start(alpha.primary_conf(), deadline=soon())


def test_a_segment_that_was_switched_is_used_up(tmp_path: Path, pg_bindir: Path) -> None:
    """As by archive_timeout, while nobody writes: the server says so, and a standby has as much."""
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        alpha.sql("CREATE TABLE public.t AS SELECT 1 AS i")
        alpha.sql("SELECT pg_switch_wal()")
        flushed = alpha.look().lsn
        alpha.server.kill()
        down = alpha.look_until(Phase.DOWN)
        assert flushed is not None and down.wal_end is not None and down.wal_end.timeline == 1
        assert 0 <= down.wal_end.lsn - flushed < 200  # the background writer may have logged the running transactions


def test_an_incomplete_copy_tells_no_end(tmp_path: Path, pg_bindir: Path) -> None:
    """It may never become a server."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        alpha.bootstrap()
        beta.server.clone(alpha.upstream(beta), beta.standby_conf(alpha))
        assert (beta.look().phase, beta.look().wal_end) == (Phase.DOWN, None)
        beta.server.start(beta.standby_conf(alpha), deadline=soon())
        alpha.sql("CREATE TABLE public.t AS SELECT 1 AS i")
        assert beta.caught_up(alpha)
        stop_fast(beta)
        down = beta.look()
        assert down.control and down.wal_end == WalEnd(1, down.control.minimum_recovery_lsn or Lsn(0))
