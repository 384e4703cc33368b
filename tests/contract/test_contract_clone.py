"""Clones of a real server that meet an obstacle: an interruption, and a host without power."""

import os
import socket
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import conninfo
from pgctl.postgresql.operations import staging
from pgctl.primitives.errors import ServerError
from tests.contract.pg_fixtures import member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def pair(tmp_path, pg_bindir):
    """A primary, and a member without data."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        yield alpha.bootstrap(), beta


class PowerCut(BaseException):
    pass


def test_an_interrupted_clone_with_a_mapped_tablespace_is_repeated(pair, tmp_path, monkeypatch):
    alpha, beta = pair
    theirs, ours = tmp_path / "theirs", tmp_path / "our=s"
    theirs.mkdir()
    alpha.sql(f"CREATE TABLESPACE far LOCATION '{theirs}'")
    alpha.sql("CREATE TABLE public.t TABLESPACE far AS SELECT generate_series(1, 1000) AS n")
    (version,) = os.listdir(theirs)
    conf = beta.standby_conf(alpha, slot=False)
    mapping = {"tablespace-mapping": f"{theirs}/={tmp_path}/our\\=s"}
    conf = replace(conf, postgresql={**conf.postgresql, "basebackup": [mapping, "no-sync"]})

    def lose_power(staged):
        for link in (staged / "pg_tblspc").iterdir():  # pg_basebackup makes them after it has sent the tablespaces
            link.unlink()
        patch.setattr(staging, "discard", lambda data_dir, tablespaces: None)
        raise PowerCut

    with monkeypatch.context() as patch, pytest.raises(PowerCut):
        patch.setattr(staging, "finish", lose_power)
        beta.server.clone(alpha.upstream(), conf)
    assert os.listdir(ours)

    (foreign := ours / f"{version}0").mkdir()
    with pytest.raises(ServerError, match="holds files of a server of this version"):
        beta.server.clone(alpha.upstream(), conf)
    foreign.rename(ours / "PG_9.6_1")

    beta.server.clone(alpha.upstream(), conf)
    beta.server.start(conf, deadline=soon())
    assert beta.sql("SELECT count(*) FROM public.t") == alpha.sql("SELECT count(*) FROM public.t") == [(1000,)]
    assert set(os.listdir(ours)) == {version, "PG_9.6_1"}
    assert [link.readlink() for link in Path(beta.section.data_dir, "pg_tblspc").iterdir()] == [ours]


@contextmanager
def without_power(address):
    """Nothing answers at this address, not even with a refusal: Linux drops a SYN when the backlog is full."""
    with ExitStack() as stack:
        stack.enter_context(socket.create_server(address, backlog=0))
        stack.enter_context(socket.create_connection(address))
        with pytest.raises(TimeoutError):
            socket.create_connection(address, timeout=0.1)
        yield


def test_a_list_of_hosts_is_used_although_the_first_has_no_power(pair, monkeypatch):
    """The agent, pg_basebackup and the WAL receiver each connect in their own way."""
    monkeypatch.setattr(conninfo, "_NEXT_HOST_AFTER_S", 2)
    alpha, beta = pair
    remote = Upstream("remote", "127.0.0.2,127.0.0.1", alpha.section.port, None, remote=True)
    conf = replace(beta.standby_conf(alpha), upstream=remote)
    with without_power(("127.0.0.2", remote.port)):
        beta.server.clone(remote, conf)
        beta.server.start(conf, deadline=soon())
        alpha.sql("CREATE TABLE public.t ()")
        assert beta.caught_up(alpha, 60)
