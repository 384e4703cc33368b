"""Data that cannot become consistent any more: what real servers and pg_rewind leave, and what is made of it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from pgctl.config.sections import Credentials
from pgctl.model.server.observations import Trial
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.operations import trials
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, Member, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_copy_that_lacks_its_first_wal_names_it(tmp_path: Path, pg_bindir: Path) -> None:
    """It takes no session, so its processes are looked at."""
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        parameters = {**DYNAMIC["parameters"], "wal_keep_size": "16MB"}
        alpha.server.write_conf(alpha.primary_conf(postgresql={**DYNAMIC, "parameters": parameters}), reload=True)
        program = f"{pg_bindir}/pg_basebackup -h 127.0.0.1 -p {alpha.section.port} -U replicator -X none -c fast"
        local = {
            "parameters": {"unix_socket_directories": str(tmp_path / "beta" / "sockets"), "fsync": "off"},
            "create_replica_methods": ["bare"],
            "bare": {"command": f"{program} -D {tmp_path}/beta/data", "no_params": True},
        }
        with member(tmp_path, "beta", pg_bindir, local=local) as beta:
            conf = beta.standby_conf(alpha, slot=False)
            beta.server.clone(alpha.upstream(), conf)
            for number in range(5):
                alpha.sql(f"CREATE TABLE public.t{number} ()")
                alpha.sql("SELECT pg_switch_wal()")
                alpha.sql("CHECKPOINT")
            with pytest.raises(ServerError, match="did not accept connections"):
                beta.server.start(conf, deadline=soon(2))
            assert beta.look().phase is Phase.STARTING
            until, found = soon(), ""
            while not found and CLOCK.now() < until:
                found = beta.server.missing_wal(alpha.upstream(), Lsn(0), Seconds(60))
                CLOCK.sleep(Seconds(0.1))
            label = (tmp_path / "beta" / "data" / "backup_label").read_text()
            assert found and found in label.partition("\n")[0]
            while found not in beta.look().problem and CLOCK.now() < until:
                CLOCK.sleep(Seconds(0.1))
            assert found in beta.look().problem


@pytest.fixture
def half_rewound(tmp_path: Path, pg_bindir: Path) -> Iterator[tuple[Member, Member]]:
    """A member whose rewind was cut short and that is not started, and its source."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap())
        assert beta.caught_up(alpha)
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
        alpha.sql("CREATE TABLE public.own AS SELECT generate_series(1, 1000)")
        stop_fast(alpha)
        conf = alpha.standby_conf(beta)
        # pg_rewind copies in the order of the paths: it fails here, after the files of base/ and before those of pg_wal/.
        obstacle = Path(alpha.section.data_dir, "global", "pg_filenode.map")
        obstacle.chmod(0o400)
        with pytest.raises(ServerError, match="pg_filenode.map"):
            alpha.server.rewind(beta.upstream(), conf)
        obstacle.chmod(0o600)
        with pytest.raises(ServerError, match="a rewind of the data was cut short"):
            alpha.server.start(conf, deadline=soon())
        yield alpha, beta


@pytest.mark.pg(">= 14")
def test_a_rewind_that_was_cut_short_is_not_started_and_can_be_done_again(half_rewound: tuple[Member, Member]) -> None:
    alpha, beta = half_rewound
    conf = alpha.standby_conf(beta)
    alpha.server.rewind(beta.upstream(), conf)
    alpha.server.start(conf, deadline=soon())
    assert alpha.caught_up(beta)
    alpha.server.stop(StopMode.FAST, deadline=soon())


def test_a_rewind_that_left_no_pg_control_is_named_as_the_cause(half_rewound: tuple[Member, Member]) -> None:
    """pg_rewind 13 does so by itself: it empties each file before it fetches any."""
    alpha, _ = half_rewound
    Path(alpha.section.data_dir, "global", "pg_control").write_bytes(b"")
    found = alpha.look()
    assert found.phase is Phase.UNREADABLE and "an interrupted rewind" in found.problem and "reinitialize" in found.problem


def test_a_role_without_a_password_is_no_reason_to_wait_for_a_rewind(tmp_path: Path, pg_bindir: Path) -> None:
    """Debian's file for Patroni has no such password. The failure must count, so that a clone follows."""
    without = Credentials("rewinder")
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir, rewind=without) as beta:
        beta.clone_of(alpha.bootstrap())
        with pytest.raises(ServerError, match="the role rewinder has no password") as failure:
            beta.server.rewind(alpha.upstream(), beta.standby_conf(alpha))
        assert not isinstance(failure.value, NotBegun)
        assert trials.try_rewind(beta.server.configured(), alpha.upstream()).trial == Trial.NO_REWIND


def test_obstacles_to_a_rewind_are_not_taken_for_broken_data(tmp_path: Path, pg_bindir: Path) -> None:
    """A source that refuses a login or a query; then defaults of users' choice, and a directory that the group may write."""
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap())
        assert beta.caught_up(alpha)
        beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
        alpha.sql("CREATE TABLE public.own AS SELECT generate_series(1, 1000)")
        alpha.server.kill()
        conf = alpha.standby_conf(beta)
        with pytest.raises(NotBegun, match="not permitted to log in"):
            alpha.server.rewind(beta.upstream(), conf, before=lambda: beta.sql("ALTER ROLE rewinder NOLOGIN"))
        beta.sql("ALTER ROLE rewinder LOGIN")
        privilege = "EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean)"
        with pytest.raises(NotBegun, match="pg_rewind could not read"):
            alpha.server.rewind(beta.upstream(), conf, before=lambda: beta.sql(f"REVOKE {privilege} FROM rewinder"))
        beta.sql(f"GRANT {privilege} TO rewinder")

        defaults = {"default_transaction_read_only": "on", "default_transaction_isolation": "serializable"}
        defaults |= {"role": "pg_monitor", "intervalstyle": "iso_8601", "statement_timeout": "1"}
        defaults |= {"idle_session_timeout": "1s"} if beta.sql("SHOW server_version_num") >= [("140000",)] else {}
        beta.sql("; ".join(f"ALTER DATABASE postgres SET {name} = '{value}'" for name, value in defaults.items()))
        Path(alpha.section.data_dir).chmod(0o2770)
        alpha.server.rewind(beta.upstream(), conf)
        alpha.server.start(conf, deadline=soon())
        assert alpha.caught_up(beta) and alpha.look().phase is Phase.STANDBY
        assert all(alpha.sql(f"SHOW {name}") != [(value,)] for name, value in defaults.items())
