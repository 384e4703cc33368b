"""How a new cluster's server comes up, from a backup above all: with its own pg_hba.conf, and open to nobody else."""

import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from pgctl.config.sections import BootstrapSection
from pgctl.model.server.server_state import Phase
from pgctl.postgresql import run
from pgctl.postgresql.config import settings_copy
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import BOOTSTRAP, CLOCK, DYNAMIC, Member, member, soon, stop_fast
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

OWN_HBA = ["local all all scram-sha-256", "host all all samehost scram-sha-256"]
LINE = "host replication replicator 10.1.2.0/24 scram-sha-256"


def without_hba(**parameters: object) -> dict[str, object]:
    """The cluster's settings, without pg_hba lines of theirs."""
    kept = {key: value for key, value in DYNAMIC.items() if key != "pg_hba"}
    return kept | {"parameters": {"shared_buffers": "16MB", **parameters}}


def restore(delta: Member, source: str, **method: object) -> None:
    """A new cluster from a copy of `source`, with few connections and a start that may take no time at all."""
    own = {"command": f"cp -a {source} {delta.section.data_dir}", "no_params": True, **method}
    section = BootstrapSection(method="mine", methods={"mine": own}, pg_hba=(LINE,))
    settings = without_hba(max_connections=30) | {"pg_ctl_timeout": 5}
    delta.server.bootstrap(section, delta.primary_conf(postgresql=settings))


def test_a_backup_of_another_cluster_is_restored(tmp_path: Path, pg_bindir: Path) -> None:
    """It had more connections, is slow to recover, and is to listen on an address that its pg_hba.conf does not name."""
    with (
        member(tmp_path, "alpha", pg_bindir) as alpha,
        member(tmp_path, "delta", pg_bindir, listen_hosts=("127.0.0.2",)) as delta,
    ):
        alpha.bootstrap()
        alpha.sql("CREATE TABLE public.t AS SELECT 7 AS n")
        alpha.sql("ALTER ROLE rewinder PASSWORD NULL")
        alpha.sql("ALTER ROLE postgres PASSWORD 'of the backup'")
        stop_fast(alpha)
        (Path(alpha.section.data_dir) / "pg_hba.conf").write_text("".join(f"{line}\n" for line in OWN_HBA))
        settings_copy.write(Path(alpha.section.data_dir), {"pause": True})
        recovery = {"restore_command": "sleep 3; false", "recovery_target_inclusive": False}
        restore(delta, alpha.section.data_dir, recovery_conf=recovery)
        state = delta.look()
        assert state.kept_settings is None
        assert (state.phase, state.timeline, state.pending_restart) == (Phase.PRIMARY, 2, ())
        assert delta.sql("SELECT n FROM public.t") == [(7,)]
        assert delta.sql("SHOW max_connections") == [("30",)]
        assert delta.sql("SELECT rolpassword LIKE 'SCRAM%%' FROM pg_authid WHERE rolname = 'rewinder'") == [(True,)]
        assert (Path(delta.section.data_dir) / "pg_hba.conf").read_text().splitlines() == [*OWN_HBA, LINE]
        assert any(line.startswith("replaying WAL") for line in delta.progress)


def test_a_recovery_pauses_at_its_target_where_that_is_asked_for(tmp_path: Path, pg_bindir: Path) -> None:
    with (
        member(tmp_path, "alpha", pg_bindir) as alpha,
        member(tmp_path, "beta", pg_bindir) as beta,
        member(tmp_path, "delta", pg_bindir) as delta,
    ):
        alpha.bootstrap()
        beta.clone_of(alpha)
        stop_fast(beta)
        (Path(beta.section.data_dir) / "standby.signal").unlink()
        alpha.sql("CREATE TABLE public.t AS SELECT 7 AS n")
        alpha.sql("SELECT pg_create_restore_point('here')")
        alpha.sql("DROP TABLE public.t")
        recovery = {
            "restore_command": f"cp {alpha.section.data_dir}/pg_wal/%f %p",
            "recovery_target_name": "here",
            "recovery_target_action": "pause",
        }
        with ThreadPoolExecutor() as pool:
            restored = pool.submit(restore, delta, beta.section.data_dir, recovery_conf=recovery)
            wait_for(lambda: restored.done() or "pg_wal_replay_resume" in "".join(delta.progress), what="the pause")
            said = [line for line in delta.progress if "pg_wal_replay_resume" in line]
            assert said, delta.progress
            *psql, resume = shlex.split(said[0].partition("to continue: ")[2])
            assert subprocess.check_output([*psql, "SELECT n FROM t", "-At"]) == b"7\n"
            assert delta.look().phase is not Phase.PRIMARY
            subprocess.check_output([*psql, resume])
            restored.result()
        assert delta.look().phase is Phase.PRIMARY
        assert delta.sql("SELECT n FROM public.t") == [(7,)]


def test_what_an_interrupted_initdb_leaves_is_no_data_directory(tmp_path: Path, pg_bindir: Path) -> None:
    """A power cut: initdb has written pg_control already, and tidies nothing up."""

    def cut(line: str) -> None:
        if "running bootstrap script" in line:
            raise KeyboardInterrupt

    with member(tmp_path, "alpha", pg_bindir) as alpha:
        unclean = BOOTSTRAP._replace(initdb=(*BOOTSTRAP.initdb, "no-clean"))
        with pytest.raises(KeyboardInterrupt):
            alpha.server.for_job(cut, bool).bootstrap(unclean, alpha.primary_conf())
        assert list(Path(alpha.section.data_dir).glob("*/global/pg_control")) and alpha.look().phase is Phase.EMPTY
        alpha.bootstrap(own_initdb=True)
        assert alpha.look().phase is Phase.PRIMARY and not list(Path(alpha.section.data_dir).glob("*/global/pg_control"))


def test_the_first_pg_hba_lines_are_in_the_file_in_use(tmp_path: Path, pg_bindir: Path) -> None:
    """With config_dir that is not the one that initdb writes."""
    etc = tmp_path / "etc"
    etc.mkdir()
    (etc / "postgresql.conf").write_text("work_mem = 7MB\n")
    (etc / "pg_hba.conf").write_text("\n".join(OWN_HBA))
    with member(tmp_path, "alpha", pg_bindir, config_dir=str(etc)) as alpha:
        section = BootstrapSection(initdb=({"locale": "C"}, {"auth": "scram-sha-256"}), pg_hba=(LINE,))
        alpha.server.bootstrap(section, alpha.primary_conf(postgresql=without_hba()))
        assert (etc / "pg_hba.conf").read_text().splitlines() == [*OWN_HBA, LINE]
        assert alpha.sql("SHOW work_mem") == [("7MB",)]
        assert alpha.sql("SHOW hba_file") == [(str(etc / "pg_hba.conf"),)]


def test_an_adopted_server_keeps_its_files_where_they_are(tmp_path: Path, pg_bindir: Path) -> None:
    """As Debian lays them out, without config_dir: a reload takes what is written, and the archive's command stays."""
    etc = tmp_path / "etc"
    etc.mkdir()
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        stop_fast(alpha)
        data = Path(alpha.section.data_dir)
        for name in ("postgresql.conf", "postgresql.base.conf"):
            (data / name).unlink()
        (data / "pg_hba.conf").rename(etc / "pg_hba.conf")
        (etc / "pg_ident.conf").touch()
        own = f"hba_file = '{etc}/pg_hba.conf'\nident_file = '{etc}/pg_ident.conf'\nwork_mem = 7MB\n"
        own += (
            f"archive_mode = on\narchive_command = 'true my archive'\nunix_socket_directories = '{tmp_path}/alpha/sockets'\n"
        )
        own += f"port = {alpha.section.port}\n"
        (etc / "postgresql.conf").write_text(own)
        command = [str(pg_bindir / "postgres"), "-D", str(data), "-c", f"config_file={etc}/postgresql.conf"]
        run.detach(command, tmp_path / "start.log", clock=CLOCK, environment={}, until=soon(30))
        assert alpha.look_until(Phase.PRIMARY, 60).phase is Phase.PRIMARY

        conf = alpha.primary_conf(postgresql=without_hba(maintenance_work_mem="99MB"))
        assert alpha.server.write_conf(conf, reload=True)
        until = soon(30)
        while alpha.sql("SHOW maintenance_work_mem") != [("99MB",)] and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.05))
        for _ in range(2):
            assert alpha.sql("SHOW maintenance_work_mem") == [("99MB",)]
            assert alpha.sql("SHOW archive_command") == [("true my archive",)]
            assert alpha.sql("SHOW config_file") == [(str(etc / "postgresql.conf"),)]
            assert alpha.sql("SHOW hba_file") == [(str(etc / "pg_hba.conf"),)]
            alpha.server.restart(conf, deadline=soon(60))
        assert (etc / "postgresql.base.conf").read_text() == own
        assert not (data / "postgresql.conf").exists()
