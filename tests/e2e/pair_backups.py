"""A pair of clusters that take backups."""

import shutil
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

import psycopg2

from pgctl.backup import repository as repositories
from tests.e2e.backups import LONG, backup, own_directory
from tests.e2e.pairs import await_ready


class Sites:
    def __init__(self, main, standby, directory):
        self.main = main
        self.standby = standby
        self.repository = directory / "repository"
        self.repository.mkdir()
        (directory / "passphrase").write_text("open sesame")
        self.named = (self.repository, "--passphrase-file", directory / "passphrase")
        self._data = directory / "restored"
        backup(main, "enable", *self.named)
        standby.wait("it has the keys", (own_directory(standby, "dr1") / repositories.KEYS_FILE).exists)
        await_ready(main)

    def by_pgctl(self, *options):
        backup(self.main, "bootstrap", *self.named, "--datadir", self._data, *options)
        return self._recovered_rows()

    def by_pgbackrest(self, *options):
        program = repositories.base_command(own_directory(self.main, "pg1"))
        subprocess.run([*program, f"--pg1-path={self._data}", *options, "restore"], check=True)
        return self._recovered_rows()

    def _recovered_rows(self):
        pg_ctl = [Path(self.main.plan.bin_dir, "pg_ctl"), "-D", self._data]
        with tempfile.TemporaryDirectory(dir="/tmp") as socket:
            Path(socket, "hba").write_text("local all all trust")
            options = f"-k {socket} -p 5432 --listen_addresses= --archive_mode=off --hba_file={socket}/hba"
            try:
                subprocess.run([*pg_ctl, "start", "-o", f"{options} --logging_collector=off --hot_standby=off"], check=True)
                self.main.wait("it has recovered", lambda: "\nready" in (self._data / "postmaster.pid").read_text(), LONG)
                with closing(psycopg2.connect(host=socket, port=5432, user="postgres")) as conn, conn.cursor() as cursor:
                    cursor.execute("SELECT what FROM told")
                    return {what for (what,) in cursor}
            finally:
                subprocess.run([*pg_ctl, "stop", "-m", "immediate"], check=False)
                shutil.rmtree(self._data)
