"""Runs shell commands on a host or beside the hosts, logs them with their output, and waits for them to succeed."""

import logging
import re
import subprocess
import time
from typing import NamedTuple

log = logging.getLogger("hosts")
log.setLevel(logging.INFO)

PATIENCE = 600
"""Seconds after which a command counts as hanging."""


class Failed(AssertionError):
    """A command has failed, or the cluster has not done what it should."""


def wait_for(what, condition, within=180, every=0.5):
    """Returns what `condition` returns, once that is true. A Failed that it raises is the reason if it never is."""
    deadline = time.monotonic() + within
    while True:
        try:
            if result := condition():
                return result
            reason = ""
        except Failed as error:
            reason = f": {error}"
        if time.monotonic() > deadline:
            raise Failed(f"waited {within} s for {what}{reason}")
        time.sleep(every)


class Result(NamedTuple):
    status: int
    stdout: str
    stderr: str

    @property
    def output(self):
        return "\n".join(filter(None, (self.stdout, self.stderr)))


class Shell:
    """`prefix` is the program, with its arguments, that runs the command line which follows them."""

    def __init__(self, name, prefix, environment):
        self.name = name
        self.prefix = prefix
        self.environment = environment

    def __repr__(self):
        return self.name

    def attempt(self, command, *, stdin=b"", patience=PATIENCE):
        """Returns the command's result, whatever its exit status."""
        log.info("%s# %s", self.name, command)
        result = self._execute(command, stdin, patience)
        _log_output(result)
        return result

    def run(self, command, **options):
        """Returns the standard output of a command that must succeed."""
        return self._checked(command, self.attempt(command, **options)).stdout

    def probe(self, command):
        """Does what `run` does, but logs nothing: it is for conditions that are polled."""
        return self._checked(command, self._execute(command)).stdout

    def succeeds(self, command):
        return self._execute(command).status == 0

    def refuses(self, command, pattern):
        """Asserts that the command fails, and that its output matches the regular expression."""
        result = self.attempt(command)
        if result.status == 0:
            raise Failed(f"this was not refused: {self.name}# {command}\n{result.output}")
        if not re.search(pattern, result.output):
            raise Failed(f'this did not say "{pattern}": {self.name}# {command}\n{result.output}')

    def eventually(self, command):
        """Repeats the command until it succeeds, and returns its standard output."""
        log.info("%s# until %s", self.name, command)
        result = wait_for("a command to succeed", lambda: self._checked(command, self._execute(command)), every=1)
        _log_output(result)
        return result.stdout

    def _execute(self, command, stdin=b"", patience=PATIENCE):
        words = [*self.prefix, command]
        # In a session of its own, no command can ask a question on our terminal.
        options = {"env": self.environment, "timeout": patience, "start_new_session": True}
        done = subprocess.run(words, input=stdin, capture_output=True, check=False, **options)
        return Result(done.returncode, *(each.decode(errors="replace").rstrip("\n") for each in (done.stdout, done.stderr)))

    def _checked(self, command, result):
        if result.status:
            raise Failed(f"{self.name}# {command}\n{result.output}\n... exits with status {result.status}")
        return result


def _log_output(result):
    if result.output:
        log.info("%s", result.output.replace("\n", "\n         "))
