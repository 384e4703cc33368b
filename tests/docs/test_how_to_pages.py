"""Lines and output of the how-to that need no cluster to be checked."""

import re
import subprocess
from datetime import UTC, datetime

from pgctl.backup.cli import backup
from pgctl.cli.output import formats, times
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, BackupState, Ordinal, RepositoryState, Run
from tests.docs.pages import DOCS

SOURCES = {
    "sources.list.d/debian.sources": "Suites: bookworm bookworm-updates\n",
    "sources.list.d/pgdg.sources": "Suites: bookworm-pgdg\n",
    "sources.list.d/pgdg.list": "deb https://apt.postgresql.org/pub/repos/apt bookworm-pgdg main\n",
}


def test_every_source_of_apt_gets_the_new_release(tmp_path) -> None:
    (line,) = re.findall(r"db3# (.*s/bookworm/.*)", (DOCS / "how-to/upgrades.md").read_text())
    (tmp_path / "sources.list.d").mkdir()
    for sources in (SOURCES, SOURCES | {"sources.list": "deb http://deb.debian.org/debian bookworm main\n"}):
        for name, text in sources.items():
            (tmp_path / name).write_text(text)
        subprocess.run(["sh", "-c", line.replace("/etc/apt", str(tmp_path))], check=True)
        for name, text in sources.items():
            assert (tmp_path / name).read_text() == text.replace("bookworm", "trixie")


def test_the_recorded_list_of_backups_has_the_form_that_the_command_prints(monkeypatch) -> None:
    """The rehearsal renews the figures, so only the form is compared."""
    monkeypatch.setattr(times, "local_time", lambda wall: datetime.fromtimestamp(wall, UTC))
    start = 1896112800
    full = Run(FULL, started=start, ended=start + 1, label="20300131-180000F", size=30 * 2**20)
    incremental = full._replace(kind=INCREMENTAL, label=f"{full.label}_20300131-180500I")
    test = Run(RESTORE_TEST, "db2", start, start + 2)
    state = RepositoryState(
        "s3://bucket/prod", start, restorable_from=start, restorable_to=start, last_backup=incremental, last_test=test
    )
    output = backup.render(BackupState(state), {Ordinal.FIRST: [full, incremental]})
    printed = formats.format_output(output, formats.Format.PRETTY, colours=False)
    page = (DOCS / "how-to/back-up-and-restore.md").read_text()
    (shown,) = re.findall(r"db1# pgctl backup list\n(.*?)```", page, re.DOTALL)
    assert form(shown) == form(printed)


def form(text):
    """Returns the words of each distinct line, without the figures and the width of the columns."""
    return {re.sub(r"[\d. -]+", " ", line) for line in text.strip().splitlines()}
