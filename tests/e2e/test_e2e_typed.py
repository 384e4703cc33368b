"""What people type and paste, on real servers."""

import re

import pytest

from tests.e2e import archive

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite"), pytest.mark.slow]


def test_a_time_from_the_log_recovers_the_table_that_was_dropped_then(build, tmp_path):
    cluster = build(nodes=2, settings=archive.settings(tmp_path / "archive")).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    archive.back_up(cluster, leader, tmp_path / "archive/backups/monday")
    parameters = ("log_timezone=Asia/Tokyo", "log_line_prefix=%m ", "log_statement=ddl")
    assert cluster.pgctl("edit-config", "-y", *(f"--pg={each}" for each in parameters)).returncode == 0
    cluster.wait("statements are logged", lambda: cluster.query(leader, "SHOW log_statement") == [("ddl",)])
    cluster.query(leader, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    cluster.query(leader, "SELECT pg_sleep(0.01)")  # the log has only milliseconds
    cluster.query(leader, "DROP TABLE lost")

    def logged():
        logs = "".join(path.read_text(errors="replace") for path in tmp_path.rglob("*.log"))
        return re.search(r"(\S+ \S+ JST) LOG:  statement: DROP TABLE lost", logs + cluster.log(leader))

    cluster.wait("the statement is in the log", lambda: logged() is not None)
    done = cluster.pgctl("recover", "--to", logged()[1], "--member", standby, "--only", "-y")
    assert done.returncode == 0, done
    assert cluster.query(standby, "SELECT count(*) FROM lost") == [(100,)]


def test_cron_mails_that_it_has_restarted_the_servers_while_a_member_was_down(build):
    cluster = build().start()
    leader, (left, lost) = cluster.leader(), cluster.replicas()
    cluster.wait("the leader keeps the slot", lambda: lost in cluster.read().status.retain_slots)
    cluster.lose_host(lost)
    cluster.end_lease(lost)
    stored = cluster.pgctl("edit-config", "-qy", "-p", "max_files_per_process=500").stdout
    assert f"{' and '.join(sorted((leader, left)))} need a restart" in stored and f"{lost} did not say" in stored
    cluster.wait("a restart is pending", lambda: all(member.pending_restart for member in cluster.read().members))
    done = cluster.pgctl("restart", "--pending", "--force", timeout=120)
    assert (done.returncode, done.stdout) == (0, "")
    assert done.stderr.startswith(f"warning: {lost} is unreachable. {left} is the only standby left")
