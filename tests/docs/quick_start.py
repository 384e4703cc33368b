"""Plays the quick start on a new demo, as a reader would: on a terminal, answering each question with y.

    scripts/run.sh python -m tests.docs.quick_start > page.md && mv page.md docs/guide/quick-start.md

records the output. A command with the comment `until "WORDS"` is repeated until its output has them.
"""

import os
import re
import subprocess
import sys
import tempfile
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests import isolation
from tests.docs.pages import DOCS

PAGE = DOCS / "guide/quick-start.md"
TABLE_BEFORE_QUESTION = re.compile(r"^(\$ pgctl (?:switchover|restart).*\n)(?:[+|].*\n)+", re.MULTILINE)
"""These commands begin with the table of members, which the page has just shown."""
COMMAND = re.compile(r'^(\$ (.*?)(?: +# until "(.*)")?\n)(?:(?!\$ |```).*\n)*', re.MULTILINE)
_PATIENCE = 60.0


class Shell:
    """Keeps its variables from one command to the next."""

    def __init__(self, place: Path) -> None:
        demo, file = str(place / "demo"), str(place / "pgctl.yaml")
        self._saved = place / "variables"
        self._variables = os.environ | {"demo": demo, "PGCTL_DEMO_DIR": demo, "PGCTL_DEMO_CONFIG": file}
        self._variables |= {"PGCTL_CONFIG_FILE": file, "NO_COLOR": "1", "TERM": "xterm"}

    def type(self, command: str) -> tuple[int, str]:
        """The exit status, and what stays on the screen."""
        ours, theirs = os.openpty()
        termios.tcsetwinsize(theirs, (50, 110))
        script = f"set -a; trap 'env -0 > {self._saved}' EXIT; {command}"
        with subprocess.Popen(
            ["bash", "-c", script], env=self._variables, stdin=theirs, stdout=theirs, stderr=theirs
        ) as shell:
            os.close(theirs)
            screen = b""
            with suppress(OSError):  # EIO: the other end is closed
                while chunk := os.read(ours, 4096):
                    screen += chunk
                    if screen.endswith(b"[y/N]: "):
                        os.write(ours, b"y\n")
        os.close(ours)
        self._variables = dict(each.split("=", 1) for each in self._saved.read_text().split("\0") if each)
        lines = re.sub(r"\x1b\[[\d;?]*[A-Za-z]", "", screen.decode()).split("\r\n")
        return shell.returncode, "\n".join(line.rpartition("\r")[2].rstrip() for line in lines)

    def output(self, command: str, until: str | None = None) -> str:
        """Of a run that succeeds."""
        deadline = time.monotonic() + _PATIENCE
        while True:
            status, screen = self.type(command)
            if status == 0 and (until or "") in screen:
                return screen
            assert until and time.monotonic() < deadline, f"$ {command}\n{screen}(exit status {status})"
            time.sleep(0.5)


@contextmanager
def demo(place: Path) -> Iterator[Shell]:
    shell = Shell(place)
    try:
        shell.output("pgctl demo --detach > /dev/null 2>&1")
        yield shell
    finally:
        shell.output("pgctl demo stop")


def played(shell: Shell) -> str:
    """The page with this run's output below each command."""
    page = COMMAND.sub(lambda found: found[1] + shell.output(found[2], found[3]), PAGE.read_text())
    return TABLE_BEFORE_QUESTION.sub(r"\1...\n", page)


if __name__ == "__main__":
    isolation.isolate()
    with tempfile.TemporaryDirectory() as directory, demo(Path(directory)) as opened:
        sys.stdout.write(played(opened))
