"""A real server that opens no session for the agent is up, and what the agent cannot ask it tells by its files."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import psycopg2
import pytest

from pgctl.config.sections import Credentials
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.postgresql.server import Server
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, Member, all_connections_taken, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def alpha(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


@pytest.fixture
def pair(alpha: Member, tmp_path: Path, pg_bindir: Path) -> Iterator[tuple[Member, Member]]:
    with member(tmp_path, "beta", pg_bindir) as beta:
        yield alpha, beta.clone_of(alpha)


def first_look(of: Member, **section: object) -> ServerState:
    """That of an agent that has just been started."""
    server = Server(replace(of.section, **section), "test", CLOCK, name=of.name, environment=dict(os.environ))
    try:
        return server.probe(Seconds(60))
    finally:
        server.close()


def test_a_refused_session_does_not_make_a_server_silent(pair: tuple[Member, Member]) -> None:
    """Neither the one that the agent has, nor one that it cannot get."""
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.t ()")  # a WAL sender shows its position once it has sent something
    assert beta.caught_up(alpha)
    kept = {one.name: one.look() for one in pair}
    wrong = Credentials("postgres", "no")
    for one, phase in ((alpha, Phase.PRIMARY), (beta, Phase.STANDBY)):
        with all_connections_taken(one):
            assert (one.look().phase, one.look().problem) == (phase, "")
            full = first_look(one)
        refused = first_look(one, superuser=wrong)
        assert (full.phase, refused.phase) == (phase, phase)
        assert "too many clients" in full.problem and "password authentication failed" in refused.problem
        assert refused.system_identifier == kept[one.name].system_identifier
        assert (refused.timeline, refused.replication_state) == (1, kept[one.name].replication_state)
        assert (refused.lsn or 0) >= (kept[one.name].lsn or 0) > 0


def test_a_session_that_ended_is_made_up_for_by_the_last_look(pair: tuple[Member, Member]) -> None:
    alpha, _ = pair
    before = alpha.look()
    alpha.sql("ALTER USER postgres PASSWORD 'changed'")
    with psycopg2.connect(host="127.0.0.1", port=alpha.section.port, user="postgres", password="changed") as session:
        others = (
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'postgres' AND pid <> pg_backend_pid()"
        )
        session.cursor().execute(others)
    session.close()
    state = alpha.look()
    assert (state.phase, state.senders, state.postmaster) == (Phase.PRIMARY, before.senders, before.postmaster)
    assert "password authentication failed" in state.problem


def test_a_server_is_up_where_its_socket_is_gone(alpha: Member) -> None:
    sockets = Path(str(alpha.section.local["parameters"]["unix_socket_directories"]))
    (sockets / f".s.PGSQL.{alpha.section.port}").unlink()
    state = first_look(alpha, local={**alpha.section.local, "use_unix_socket": True})
    assert state.phase is Phase.PRIMARY and "No such file or directory" in state.problem


def test_a_server_that_serves_nobody_counts_as_starting(alpha: Member) -> None:
    """Its databases' catalogue cannot be read; where that is so in the agent's own database alone, the server is up."""
    ((own, shared),) = alpha.sql("SELECT pg_relation_filepath('pg_class'), pg_relation_filepath('pg_database')")
    stop_fast(alpha)
    data = Path(alpha.section.data_dir)
    (data / own).chmod(0)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert alpha.look().phase is Phase.PRIMARY
    stop_fast(alpha)
    (data / shared).chmod(0)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    state = alpha.look()
    assert state.phase is Phase.STARTING and "Permission denied" in state.problem


def test_the_timeline_is_known_without_a_replication_login(pair: tuple[Member, Member]) -> None:
    """After a switchover, and before a restartpoint has brought pg_control up to date; also when the upstream is gone."""
    alpha, beta = pair
    assert beta.caught_up(alpha, 60.0)
    stop_fast(alpha)
    assert beta.server.promote(deadline=soon(), point_of_no_return=lambda: True) == 2
    alpha.server.start(alpha.standby_conf(beta, slot=False), deadline=soon(60))
    beta.sql("CREATE TABLE public.t ()")
    assert alpha.caught_up(beta, 60.0), alpha.look()
    beta.server.kill()
    until = soon()
    while alpha.look().replication_state is not None and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.02))
    assert first_look(alpha, replication=Credentials("replicator", "no")).timeline == 2
    assert first_look(alpha, superuser=Credentials("postgres", "no")).timeline == 2


def test_a_standby_that_cannot_be_asked_knows_all_of_the_log_that_it_has(pair: tuple[Member, Member]) -> None:
    """Up to the last record of a primary that was shut down: else nobody could take over from it."""
    alpha, beta = pair
    assert beta.caught_up(alpha, 60.0)
    control = alpha.server.stop(StopMode.FAST, deadline=soon())
    assert control is not None
    assert (first_look(beta, superuser=Credentials("postgres", "no")).lsn or 0) > control.checkpoint_lsn


def test_a_standby_is_promoted_without_a_session(pair: tuple[Member, Member]) -> None:
    _, beta = pair
    with all_connections_taken(beta):
        assert beta.server.promote(deadline=soon(60), point_of_no_return=lambda: True) == 2
        state = first_look(beta)
    assert (state.phase, state.timeline) == (Phase.PRIMARY, 2) and "too many clients" in state.problem


@pytest.mark.pg(">= 16")
def test_the_rewind_role_may_use_reserved_connections(alpha: Member) -> None:
    assert alpha.sql("SELECT pg_has_role('rewinder', 'pg_use_reserved_connections', 'USAGE')") == [(True,)]
