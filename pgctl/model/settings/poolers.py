"""The PgBouncers in front of the cluster, as `postgresql.poolers` names them: `host:port/database`. Pure."""

from typing import NamedTuple

from pgctl.model.values import addresses
from pgctl.primitives import quoting

PORT = 6432
"""PgBouncer's own default."""


class Pooler(NamedTuple):
    """One database of a PgBouncer, or all of them if `database` is empty."""

    host: str
    port: int = PORT
    database: str = ""

    def __str__(self) -> str:
        return addresses.join(self.host, self.port) + (f"/{self.database}" if self.database else "")


def read(text: object) -> Pooler | None:
    """Reads `host`, `host:port` or `host:port/database`. Returns None for anything else."""
    if not isinstance(text, str):
        return None
    address, slash, database = text.strip().partition("/")
    host_and_port = addresses.split(address, PORT)
    if host_and_port is None or (slash and not database):
        return None
    return Pooler(*host_and_port, database)


def error(text: object) -> str | None:
    """Returns what is wrong with an entry; None if nothing is."""
    if read(text):
        return None
    return f'"{quoting.without_secrets(str(text))}" is not a pooler: write host:port/database, such as 192.0.2.20:6432/app'
