"""A tablespace inside the data directory, of which PostgreSQL only warns."""

from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server.server_config import Replacement
from pgctl.postgresql.operations import remove_data, set_aside
from tests.contract.pg_fixtures import DYNAMIC, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def tablespace_of(data):
    ((_, target),) = remove_data.linked_directories(data)
    assert list(target.glob("PG_*/*/*"))
    return target


@pytest.mark.parametrize("inner", ["spaces/first", "."])
def test_it_is_cloned_and_each_kept_copy_has_its_own(tmp_path, pg_bindir, inner):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        data = Path(beta.section.data_dir)
        theirs = Path(alpha.bootstrap().section.data_dir, inner)
        theirs.mkdir(parents=True, exist_ok=True)
        alpha.sql(f"CREATE TABLESPACE near LOCATION '{theirs}'")
        alpha.sql("CREATE TABLE public.t TABLESPACE near AS SELECT generate_series(1, 1000) AS n")
        options = [{"tablespace-mapping": f"{theirs}={data / inner}"}, "no-sync"]
        conf = replace(beta.standby_conf(alpha, slot=False), postgresql={**DYNAMIC, "basebackup": options})
        for replacing in (None, Replacement("requested"), Replacement("requested again")):
            beta.server.clone(alpha.upstream(), conf, replacing=replacing)
            beta.server.start(conf, deadline=soon())
            assert beta.sql("SELECT count(*) FROM public.t") == [(1000,)]
            stop_fast(beta)
        assert not list(data.rglob(".pgctl-clone*"))
        assert beta.server.plan_clone(alpha.upstream(), None, loss_accepted=False).refusal is None

        (replaced,) = data.parent.glob("data.replaced/kept-*")
        assert tablespace_of(replaced) == replaced / inner
        diverged = Path(beta.server.set_data_aside("diverged", required=True))
        assert tablespace_of(diverged) == diverged / inner
        set_aside.take_back(data, diverged)
        assert [link.readlink() for link in (data / "pg_tblspc").iterdir()] == [data / inner]


def test_the_plan_names_one_that_lies_behind_a_link(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        space = Path(alpha.bootstrap().section.data_dir, "space")
        (tmp_path / "volume").mkdir()
        space.symlink_to(tmp_path / "volume")
        alpha.sql(f"CREATE TABLESPACE near LOCATION '{space}'")
        assert f'the tablespace in "{space}"' in alpha.server.plan_clone(None, None, loss_accepted=False).refusal
