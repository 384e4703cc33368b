"""A primary sends the rest of its WAL segment ahead of a shutdown."""

import pytest

from pgctl.model.failover import holdups
from pgctl.postgresql.wal import padding
from tests.contract.pg_fixtures import DYNAMIC, member, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

PARAMETERS = {**DYNAMIC["parameters"], "wal_level": "logical", "archive_mode": "on", "archive_command": "true"}
MEGABYTE = 1024**2


def test_a_shutdown_has_little_left_to_send_and_a_consumer_gets_no_filling(tmp_path, pg_bindir, monkeypatch):
    monkeypatch.setattr(holdups, "BRIEF_ROUND_S", 0.0)  # so that any link is a narrow one
    monkeypatch.setattr(padding, "_SECONDS_UNTIL_STOP", 0.0)
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap(postgresql={**DYNAMIC, "parameters": PARAMETERS}))
        alpha.sql("SELECT pg_switch_wal(), pg_create_logical_replication_slot('feed', 'test_decoding')")
        alpha.server.send_padding_ahead("absent")
        assert alpha.look().lsn % (16 * MEGABYTE) < MEGABYTE

        alpha.server.send_padding_ahead("beta")
        sent = alpha.look().lsn
        assert alpha.sql("SELECT lsn FROM pg_logical_slot_get_changes('feed', NULL, NULL) WHERE data ~ 'message'") == []
        stop_fast(alpha)
        assert 0 < beta.look().lsn - sent < MEGABYTE
