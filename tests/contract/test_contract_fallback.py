"""A real server that does not start after a change comes back with the parameters that it last ran with."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.members.member import PendingParameter
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.server import Server
from pgctl.primitives.errors import ServerError
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, member, soon, stop_fast
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

NO_START = {"huge_pages": "on", "shared_memory_type": "sysv"}
"""Each value is valid, and no host can start a server with both."""


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as one:
        one.bootstrap().look()
        yield one


def changed(one, **parameters):
    return one.primary_conf(postgresql={**DYNAMIC, "parameters": {**DYNAMIC["parameters"], **parameters}})


def failed_starts(one):
    return (Path(one.section.data_dir) / "log/server.log").read_text().count("huge pages not supported")


def pending(one):
    return {each.name for each in one.look().pending_restart}


def test_the_change_stays_pending_and_is_tried_again_only_by_insisting(alpha):
    conf = changed(alpha, **NO_START, max_connections=60, work_mem="7MB")
    alpha.server.restart(conf, deadline=soon())
    assert alpha.sql("SELECT current_setting('huge_pages'), current_setting('work_mem')") == [("try", "7MB")]
    failure = alpha.look().failed_start
    assert "huge pages not supported" in failure.reason
    assert failure.parameters == (
        PendingParameter("huge_pages", "", "on"),
        PendingParameter("max_connections", "50", "60"),
        PendingParameter("shared_memory_type", "", "sysv"),
    )
    wait_for(lambda: pending(alpha) == {*NO_START, "max_connections"}, what="the change to be pending")

    stop_fast(alpha)
    next_agent = Server(alpha.section, "test", CLOCK, name="alpha", environment={})
    next_agent.start(conf, deadline=soon())
    assert failed_starts(alpha) == 1 and alpha.look().failed_start == failure
    alpha.server.insist()
    alpha.server.restart(conf, deadline=soon())
    assert failed_starts(alpha) == 2 and alpha.look().failed_start == failure

    rest = changed(alpha, max_connections=60)
    alpha.server.write_conf(rest, reload=True)
    assert alpha.look().failed_start is None and pending(alpha) == {"max_connections"}
    alpha.server.restart(rest, deadline=soon())
    assert alpha.sql("SHOW max_connections") == [("60",)] and not pending(alpha)


def test_what_alter_system_has_set_falls_back_after_a_crash(alpha):
    for name, value in NO_START.items():
        alpha.sql(f"ALTER SYSTEM SET {name} = {value}")
    alpha.server.kill()
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert alpha.look().phase is Phase.PRIMARY
    assert alpha.look().failed_start.change == "huge_pages = on, shared_memory_type = sysv"
    alpha.sql("ALTER SYSTEM RESET ALL")
    assert alpha.look().failed_start is None and not pending(alpha)


def test_a_change_is_not_blamed_for_another_cause(alpha):
    conf = changed(alpha, max_connections=60)
    stop_fast(alpha)
    with socket.create_server(("127.0.0.1", alpha.section.port)), pytest.raises(ServerError, match="is in use"):
        alpha.server.start(conf, deadline=soon())
    assert alpha.look().failed_start is None
    alpha.server.start(conf, deadline=soon())
    assert alpha.sql("SHOW max_connections") == [("60",)]


def test_a_standby_falls_back_no_lower_than_its_primary(alpha, tmp_path, pg_bindir):
    with member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha).look()
        alpha.server.restart(changed(alpha, max_connections=60), deadline=soon())
        wait_for(lambda: pending(beta) or beta.look().phase is Phase.DOWN, what="the standby to meet the raised limit")
        conf = replace(beta.standby_conf(alpha), postgresql=changed(beta, **NO_START, max_connections=70).postgresql)
        beta.server.restart(conf, deadline=soon())
        assert beta.caught_up(alpha) and beta.look().failed_start is not None
        assert beta.sql("SHOW max_connections") == [("60",)]


def test_a_crashed_primary_is_rewound_whatever_is_pending(alpha, tmp_path, pg_bindir):
    with member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha).look()
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
        alpha.sql("CREATE TABLE public.diverged ()")
        alpha.server.kill()
        conf = replace(alpha.standby_conf(beta), postgresql=changed(alpha, **NO_START).postgresql)
        alpha.server.rewind(beta.upstream(alpha), conf)
        alpha.server.start(conf, deadline=soon())
        assert alpha.caught_up(beta) and alpha.look().failed_start is not None
