"""Settings and connections of real servers between which logical replication runs."""

from pgctl.postgresql import conninfo, pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.upgrade.postgresql.sessions import Connect
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, PASSWORDS, Member, soon

LOGICAL = {**DYNAMIC, "parameters": {"max_connections": 50, "shared_buffers": "16MB", "wal_level": "logical"}}
LOGICAL["parameters"] |= {"log_statement": "all"}


def dsn(one: Member, database: str) -> str:
    keywords = {"host": "127.0.0.1", "port": one.section.port, "dbname": database}
    return conninfo.text({**keywords, "user": "postgres", "password": PASSWORDS["postgres"]})


def open_on(one: Member) -> Connect:
    return lambda database: connection.local(instance_of(one), "test", soon(), database=database)


def instance_of(one: Member) -> Instance:
    options = pg_options.merge(one.section.local, LOGICAL)
    return Instance(one.section, "test", one.name, CLOCK, {}, options=options)
