"""Rules of pg_hba.conf that lock a member out are named, and those that might work are not."""

import pytest

from pgctl.config.sections import Credentials, PostgresSection
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import lockout

SECTION = PostgresSection(
    data_dir="/data",
    listen_hosts=("*",),
    connect_address="192.0.2.1:5432",
    superuser=Credentials("postgres"),
    replication=Credentials("replicator"),
    rewind=Credentials("postgres"),
)
OPEN = ["host all all all md5", "host replication all all md5"]


def locked_out(lines, before=OPEN, key="pg_hba", **more):
    now, new = pg_options.merge({}, {"pg_hba": before, "use_pg_rewind": True, **more}), pg_options.merge({}, {key: lines})
    return [each.reason.split(" out ")[1].split(" (")[0] for each in lockout.locked_out(SECTION, now, new)]


@pytest.mark.parametrize(
    ("lines", "who"),
    [
        (OPEN, []),
        ([], []),
        (["host shop shop all md5"], ["the agent", "replication", "pg_rewind"]),
        (OPEN[:1], ["replication"]),
        ([OPEN[0], 'host "replication" all all md5'], ["replication"]),
        ([OPEN[0], "host replication all 192.0.2.0 255.255.255.0 md5"], []),
        ([OPEN[0], "host replication all 198.51.100.0/24 md5", "# " + OPEN[1]], ["replication"]),
        (["host all postgres 192.0.2.0/24 reject", *OPEN], ["pg_rewind"]),
        (["hostnossl all all all reject", *OPEN], []),
        (["hostssl all, replication all all cert"], ["the agent", "replication", "pg_rewind"]),
        (["host all +ops all reject", "host all,replication +all samenet md5"], []),
        (["host all all ::1/128 md5", "host replication replicator db1.example.com md5"], ["pg_rewind"]),
        (["include other.conf"], []),
        (["host all", "host all all 198.51.100.1", '"'], ["the agent", "replication", "pg_rewind"]),
    ],
)
def test_who_is_locked_out(lines, who):
    assert locked_out(lines) == who


def test_the_way_that_the_agent_takes_counts():
    assert locked_out(OPEN, ["local all all peer", *OPEN], use_unix_socket=True) == ["the agent"]
    assert len(locked_out(["hostssl all,replication all all md5"], parameters={"ssl": "off"})) == 3
    assert locked_out(OPEN[:1], key="pg_hba_replica") == ["replication"]


def test_a_login_that_seems_locked_out_already_comes_another_way():
    assert locked_out([*OPEN[:1], "local all all peer"], before=OPEN[:1]) == []
