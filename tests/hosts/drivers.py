"""psql, JDBC and node-postgres write through the virtual address, each with the string that `pgctl dsn` gives it."""

import time
from pathlib import Path

from tests.hosts.machines import script
from tests.hosts.shell import PATIENCE, Failed, log, wait_for

_PROGRAMS = Path(__file__).with_name("writers")
_PSQL = """n=0; while n=$((n + 1)) && [ ! -e {place}/stop ]; do
psql -qX '{string}' -c "insert into rows values ('psql$n')" && echo "psql$n $(date +%s.%N)"; sleep 0.2; done"""


class Drivers:
    """Each client prints the name and the time of every acknowledged row. `place` has the cluster's ca.crt."""

    def __init__(self, hosts, place):
        self._hosts = hosts
        self._place = place
        self._processes = {}
        self._share = Path(script("scripts/develop/drivers.sh all"), "debian/usr/share")

    def string(self, driver):
        dsn = f"pgctl dsn --database shop --username shop --sslrootcert {self._place}/ca.crt --for {driver}"
        return self._hosts[1].run(dsn)

    def start(self):
        place = self._place
        share = self._share
        java = f"java -XX:TieredStopAtLevel=1 -cp {share}/java/postgresql.jar"
        commands = {
            "psql": _PSQL.format(place=place, string=self.string("libpq")),
            "jdbc": f"{java} {_PROGRAMS}/Writer.java '{self.string('jdbc --pooler')}' {place}",
            "node": f"NODE_PATH={share}/nodejs node {_PROGRAMS}/writer.js '{self.string('node --pooler')}' {place}",
        }
        for driver, command in commands.items():
            with (place / f"commits-{driver}").open("w") as commits, (place / f"errors-{driver}").open("w") as errors:
                self._processes[driver] = self._hosts.spawn(command, stdout=commits, stderr=errors)

    def stop(self):
        """Returns the rows that were acknowledged to any client."""
        (self._place / "stop").touch()
        for process in self._processes.values():
            process.wait(PATIENCE)
        return {row for driver in self._processes for row, _ in self._commits(driver)}

    def errors(self, driver):
        return (self._place / f"errors-{driver}").read_text().splitlines()

    def await_commits(self, event, moment=None):
        """Waits until each client has committed after the event, which happened at that moment or else just now."""
        moment = moment or time.time()
        for driver in self._processes:
            first = wait_for(f"{driver} to write", lambda driver=driver: self._first_commit(driver, moment))
            log.info("%s commits %.1f s after %s", driver, first - moment, event)

    def _first_commit(self, driver, after):
        for _, at in self._commits(driver):
            if at > after:
                return at
        raise Failed("\n".join(self.errors(driver)[-3:]))

    def _commits(self, driver):
        *whole_lines, _ = (self._place / f"commits-{driver}").read_text().split("\n")
        return [(row, float(at)) for row, at in map(str.split, whole_lines)]
