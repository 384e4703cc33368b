"""The command line of the postmaster."""

import subprocess
from dataclasses import replace

from pgctl.config.sections import Credentials
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import login
from pgctl.postgresql.process import postmasters, start
from pgctl.primitives.units import Instant


def test_the_postmasters_command_line(instance: Instance) -> None:
    words = start.command(instance, ServerConfig())
    assert words[:4] == [
        "/pg/bin/postgres-wrapped",
        "-D",
        instance.section.data_dir,
        f"--config-file={instance.section.data_dir}/postgresql.conf",
    ]
    assert "--max_connections=100" in words and "--cluster_name=main" in words
    assert not [word for word in words if word.startswith("--wal_keep")]


def test_a_role_with_a_password_does_not_use_that_of_the_environment(instance: Instance) -> None:
    """It may be meant for another one."""
    here = replace(instance, environment={"PGPASSWORD": "another", "PATH": "/bin"})
    assert start.server_environment(here) == {"PATH": "/bin"}
    without = replace(here, section=replace(here.section, replication=Credentials("rep")))
    assert start.server_environment(without)["PGPASSWORD"] == "another"
    for role, counts in ((here.section.replication, False), (Credentials("rep"), True)):
        with login.files_for([("b", 5432)], role) as variables:
            assert ({**here.environment, **variables}["PGPASSWORD"] == "another") is counts


def test_a_file_of_the_last_server_with_the_same_pid_does_not_say_that_this_one_is_ready(instance: Instance) -> None:
    """As after the restart of a container, where pids begin at 1 again."""

    def told_ready(*, by_itself: bool) -> bool:
        with subprocess.Popen(["sleep", "0.1"]) as server:
            rows = [str(server.pid), instance.section.data_dir, "1700000000", "5432", "/tmp", "*", "", "ready   "]
            instance.pid_file.write_text("\n".join(rows) + "\n")
            before = postmasters.read_pid_file(instance.pid_file)
            if by_itself:
                instance.pid_file.write_text("\n".join([*rows[:2], "1700000009", *rows[3:]]) + "\n")
            deadline = Instant(instance.clock.now() + 20)
            return start.wait_until_ready(instance, server.pid, before, deadline, None)

    assert told_ready(by_itself=True)
    assert not told_ready(by_itself=False)
