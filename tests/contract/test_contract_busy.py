"""Real servers with more WAL than they retain, and with checkpoints that take long."""

import os
import select
import signal
from dataclasses import replace

import pytest

from pgctl.model.server.server_state import Phase
from pgctl.postgresql.process.progress import CHECKPOINTER, ProgressDeadline
from tests.contract.lab_real import SMALL_SEGMENTS
from tests.contract.pg_fixtures import DYNAMIC, member, soon, stop_fast
from tests.contract.services import PATIENCE
from tests.unit.agent.fakes import FakeClock

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]
RECYCLING = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "wal_keep_size": 0, "recovery_init_sync_method": "syncfs"}}


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as found:
        yield found.bootstrap(SMALL_SEGMENTS, postgresql=RECYCLING)


def pid_of(server, backend_type):
    return server.sql(f"SELECT pid FROM pg_stat_activity WHERE backend_type = '{backend_type}'")[0][0]


@pytest.mark.parametrize("ending", ["power cut", "shutdown"])
def test_a_primary_with_much_wal_since_its_checkpoint_is_rewound(alpha, tmp_path, pg_bindir, ending):
    with member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha)
        alpha.sql("CREATE TABLE public.kept AS SELECT generate_series(1, 100000)")
        assert beta.caught_up(alpha)
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
        beta.sql("CHECKPOINT")
        alpha.sql("DELETE FROM public.kept WHERE generate_series < 10")
        if ending == "shutdown":
            stop_fast(alpha)
        else:
            alpha.server.kill()
            for lock in (alpha.server.instance.pid_file, *tmp_path.glob("alpha/sockets/.s.*.lock")):
                lock.write_text("")
                os.utime(lock, (0, 0))

        conf = replace(alpha.standby_conf(beta), postgresql=RECYCLING)
        alpha.server.rewind(beta.upstream(), conf)
        alpha.server.start(conf, deadline=soon())

        assert alpha.caught_up(beta)
        assert alpha.sql("SELECT count(*) FROM public.kept") == [(100000,)]
        assert any("fetching the WAL" in line for line in alpha.progress) == (ending == "shutdown")


def test_a_deadline_starts_over_while_the_checkpointer_writes(alpha):
    clock = FakeClock()
    deadline = ProgressDeadline(replace(alpha.server.instance, clock=clock), CHECKPOINTER, clock.now() + 30, "writing")
    for _ in range(4):
        alpha.sql("CHECKPOINT")
        clock.sleep(20)
        assert not deadline.has_passed()
    assert "writing" in alpha.progress

    checkpointer = pid_of(alpha, "checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    try:
        assert not alpha.server.checkpoint(deadline=soon(3))
    finally:
        os.kill(checkpointer, signal.SIGCONT)


def test_the_crash_of_one_process_wakes_the_agent(alpha):
    state = alpha.look()
    descriptor = alpha.server.postmaster_fd()
    assert state.phase is Phase.PRIMARY and not select.select([descriptor], [], [], 0)[0]
    os.kill(pid_of(alpha, "walwriter"), signal.SIGKILL)
    assert select.select([descriptor], [], [], PATIENCE)[0]
    assert not alpha.server.has_died(state.postmaster)
    assert not select.select([alpha.server.postmaster_fd()], [], [], 0)[0]
    alpha.server.kill()
    assert alpha.server.has_died(state.postmaster)
