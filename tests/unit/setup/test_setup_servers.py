"""A stopped server is found by the unit that would start it."""

import pytest

from pgctl.setup.system import servers
from pgctl.setup.system.facts import Server


def unit(command, **more):
    start = f"{{ path=/no/bin/{command.split()[0]} ; argv[]=/no/bin/{command} ; ignore_errors=no }}"
    return {"Id": "db.service", "UnitFileState": "enabled", "ExecStart": start, **more}


@pytest.mark.parametrize(
    ("command", "environment", "data_dir", "port"),
    [
        ("postgres -D ${PGDATA}", "PGDATA=/no/data/ OTHER=1", "/no/data", 5432),
        ("postmaster -D/no/data -c port=5433", "", "/no/data", 5433),
        ("pg_ctl start --pgdata=/no/data -o -p ${PORT} -w", "PORT=5434", "/no/data", 5434),
        ("pg_ctl start", '"PGDATA=/no/my data" PGPORT=5435', "/no/my data", 5435),
    ],
)
def test_the_command_and_the_variables_name_directory_and_port(command, environment, data_dir, port):
    found = servers.server_of_unit(unit(command, Environment=environment))
    assert found == Server(data_dir, port, "/no/bin", "db.service", starts_at_boot=True, has_user_data=False)


def test_a_file_of_variables_comes_last_whatever_its_comments_are(tmp_path):
    (tmp_path / "PG_VERSION").touch()
    (tmp_path / "variables").write_bytes(b"# caf\xe9\r\n; Jo's\r\n" + f'PGDATA="{tmp_path}"\r\n'.encode())
    files = f"{tmp_path}/variables (ignore_errors=yes)"
    found = servers.server_of_unit(unit("postgres", Environment="PGDATA=/no", EnvironmentFiles=files))
    assert (found.data_dir, found.has_user_data) == (str(tmp_path), True)


def test_another_program_is_no_server():
    assert servers.server_of_unit(unit("postgres_exporter", Environment="PGDATA=/no/data")) is None
