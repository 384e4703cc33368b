"""A cluster that replaces a plain server gets the parameters that were set there, as a replication login sees them."""

import subprocess

import pytest

from pgctl.cli import session
from pgctl.pair.cli import source_parameters
from tests.contract import services

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

COPIED = {"work_mem": "9MB", "statement_timeout": "1min", "search_path": "shop, public", "random_page_cost": "1.1"}
LEFT = {"archive_command": "false", "shared_buffers": "20MB", "synchronous_commit": "off", "fsync": "off"}


def test_what_was_set_is_copied_unless_it_belongs_to_the_old_host(tmp_path, bin_dir):
    data = tmp_path / "data"
    control = [bin_dir / "pg_ctl", "-s", "-D", data]
    subprocess.run([*control, "init", "-o", "-N -A trust -U tester --no-locale -E UTF8"], check=True)
    (data / "postgresql.conf").write_text("".join(f"{name} = '{value}'\n" for name, value in (COPIED | LEFT).items()))
    (port,) = services.free_ports(1)
    subprocess.run([*control, "start", "-l", data / "log", "-o", f"-p {port} -h 127.0.0.1 -k ''"], check=True)
    try:
        with session.Session("127.0.0.1", port, session.Login("tester", None, "postgres")) as superuser:
            superuser.run("CREATE ROLE mover LOGIN REPLICATION")
        with session.Session("127.0.0.1", port, session.Login("mover", None, options={"replication": "true"})) as source:
            shown = source_parameters.read_shown(source, 30)
    finally:
        subprocess.run([*control, "stop", "-m", "immediate"], check=True)
    defaults = source_parameters.read_defaults(str(bin_dir), int(shown["server_version_num"]) // 10000)
    copied = source_parameters.to_copy(shown, defaults)
    assert copied.items() >= COPIED.items() and not copied.keys() & {*LEFT, "port", "max_connections", "enable_seqscan"}
