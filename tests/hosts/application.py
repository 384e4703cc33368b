"""An application that inserts one row after the other, each on a new connection, and notes which were acknowledged."""

import sys

from tests import writing
from tests.hosts import machines
from tests.hosts.shell import Failed, log, wait_for


class Application:
    """It gets the database `shop`, and writes until `stop` or the end of the test."""

    def __init__(self, hosts):
        self._client = hosts.client
        self._written = hosts.directory / "written"
        self._errors = hosts.directory / "errors"
        self._url = machines.url_in(hosts[2].run("pgctl setup --yes --database shop"))
        self._client.eventually(f"psql -qXc 'create table rows (n bigint)' '{self._url}'")
        self._errors.touch()
        program = f"{sys.executable} -m tests.writing --pause 0.2 --rows-a-session 1"
        insert = "insert into rows values (%s)"
        self._process = hosts.spawn(f"exec {program} '{self._url}' '{insert}' >>{self._written} 2>{self._errors}")

    def stop(self):
        machines.end(self._process)

    def acknowledged(self):
        return set(writing.read_printed(self._written))

    def stored(self):
        return set(self._client.probe(f"psql -qXAtc 'select n from rows' '{self._url}'").split())

    def await_writes(self):
        """Waits for rows that are written after this moment.

        A row takes three seconds if the first host of the connection string is the one that is lost.
        """
        enough = len(self.acknowledged()) + 3

        def has_written():
            if len(self.acknowledged()) < enough:
                raise Failed("\n".join(self._errors.read_text().splitlines()[-3:]))
            return True

        wait_for("rows to be written", has_written, within=60, every=0.2)
        log.info("rows are written")

    def check_rows(self):
        """Asserts that the database has all rows that were acknowledged up to this moment, and returns those."""
        acknowledged = self.acknowledged()
        if lost := acknowledged - self.stored():
            raise Failed(f"these rows were acknowledged, and are lost: {' '.join(sorted(lost, key=int))}")
        log.info("all %d rows are there", len(acknowledged))
        return acknowledged
