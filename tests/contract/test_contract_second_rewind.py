"""A rewind that loses its source is finished with the next primary."""

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from pgctl.model.wal.timelines import Parting, Switch, TimelineHistory
from pgctl.postgresql.operations import rewind_undo
from pgctl.postgresql.process import rewinding
from pgctl.primitives.errors import ServerError
from tests.contract.pg_fixtures import member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 14")]


def promote(standby):
    standby.server.promote(deadline=soon(), point_of_no_return=lambda: True)
    standby.sql("CHECKPOINT")


def interrupt(_):
    raise ServerError("interrupted")


def test_nothing_of_the_first_source_remains(tmp_path, pg_bindir, monkeypatch):
    with ExitStack() as stack:
        alpha, beta, gamma = (stack.enter_context(member(tmp_path, name, pg_bindir)) for name in ("alpha", "beta", "gamma"))
        data_dir = Path(alpha.section.data_dir)
        alpha.bootstrap().sql("CREATE TABLE public.t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) n")
        alpha.sql("CREATE TABLE public.u WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) n")
        alpha.sql("VACUUM FREEZE public.t, public.u")
        alpha.sql("CREATE DATABASE kept")
        ((kept,),) = alpha.sql("SELECT oid FROM pg_database WHERE datname = 'kept'")
        gamma.clone_of(beta.clone_of(alpha))
        alpha.sql("CHECKPOINT")
        alpha.sql("SELECT pg_switch_wal()")
        assert beta.caught_up(alpha)
        promote(beta)
        assert gamma.caught_up(beta)
        promote(gamma)
        # No WAL of gamma overwrites these blocks, which the first rewind adds to a file and as a file.
        beta.sql("DELETE FROM public.t; DELETE FROM public.u")
        beta.sql("CHECKPOINT")
        ((path,),) = alpha.sql("SELECT pg_relation_filepath('public.t')")
        alpha.sql("DROP TABLE public.u")
        alpha.sql("DROP DATABASE kept")
        stop_fast(alpha)
        os.truncate(data_dir / path, 8192)  # as VACUUM may

        with monkeypatch.context() as patch, pytest.raises(ServerError, match="interrupted"):
            patch.setattr(rewinding, "unmark", interrupt)
            alpha.server.rewind(beta.upstream(), alpha.standby_conf(beta))
        for pattern in ("pg_wal/0*", "*.conf", f"base/{kept}/*"):
            for copied in data_dir.glob(pattern):
                os.truncate(copied, 0)  # as before pg_rewind fetches it

        shares_more_wal = TimelineHistory(3, (Switch(1, 1 << 40),))
        assert rewind_undo.parting(data_dir, shares_more_wal) is Parting.HALF_REWOUND
        assert rewind_undo.parting(data_dir, gamma.look().history) is Parting.SEEN_BY_REWIND
        conf = alpha.standby_conf(gamma, slot=False)
        alpha.server.rewind(gamma.upstream(), conf)
        alpha.server.start(conf, deadline=soon())
        assert alpha.caught_up(gamma)
        untouched = "SELECT count(*) FROM public.{} WHERE xmax = '0'"
        assert [alpha.sql(untouched.format(table)) for table in "tu"] == [[(1000,)]] * 2
        assert alpha.sql("SELECT current_database()", database="kept") == [("kept",)]
        assert not rewinding.undo_directory(data_dir).exists()
