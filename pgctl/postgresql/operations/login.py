"""Passes passwords to PostgreSQL's programs in temporary files, as every user can read a command line.

Source: PostgreSQL 15, 34.16 The Password File and 34.17 The Connection Service File.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from pgctl.config.sections import Credentials
from pgctl.postgresql import conninfo, files


@contextmanager
def files_for(hosts: Iterable[tuple[str, int]], role: Credentials) -> Iterator[dict[str, str]]:
    """Yields environment variables that name a password file and a service file. Raises ServerError.

    Both files exist only inside the block. The service file holds sslpassword, for which libpq has no variable;
    `conninfo.upstream_keywords` refers to it.
    """
    with (
        files.memory_file(conninfo.passfile_text(hosts, role)) as passfile,
        files.memory_file(conninfo.service_text(role)) as service,
    ):
        environment = {"PGPASSFILE": str(passfile)}
        if role.password:  # libpq prefers this variable, and the agent's own may be meant for another role
            environment["PGPASSWORD"] = ""
        if conninfo.service_text(role):
            environment["PGSERVICEFILE"] = str(service)
        yield environment
