"""`parameter_check`: when `postgres -C` runs again. What it says of parameters is tried with real servers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import parameter_check
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

CLOCK = SystemClock()


class Program:
    """A `postgres` that takes every text, until it is told what to say; it notes each run."""

    def __init__(self, directory: Path) -> None:
        self._path, self._runs = directory / "postgres", directory / "runs"
        section = PostgresSection(str(directory / "data"), bin_dir=str(directory))
        self._instance = Instance(section, "main", "alpha", CLOCK, {"PATH": "/usr/bin:/bin"})
        self.says("", 0)

    def says(self, output: str, status: int) -> None:
        self._path.write_text(f"#!/bin/sh\necho run >> {self._runs}\necho '{output}'\nexit {status}\n")
        self._path.chmod(0o700)

    def read(self, text: str) -> tuple[str, ...]:
        return parameter_check.check_text(self._instance, text, Instant(CLOCK.now() + 60))

    def runs(self) -> int:
        return len(self._runs.read_text().splitlines())


@pytest.fixture
def program(tmp_path: Path) -> Iterator[Program]:
    parameter_check.clear_cache()
    yield Program(tmp_path)
    parameter_check.clear_cache()


def test_what_was_taken_is_not_asked_again(program: Program) -> None:
    assert (program.read("a = 1"), program.read("a = 2"), program.read("a = 1")) == ((), (), ())
    assert program.runs() == 2


def test_it_is_asked_again_once_a_start_has_failed_or_the_program_was_replaced(program: Program) -> None:
    program.read("a = 1")
    parameter_check.clear_cache()
    program.read("a = 1")
    assert program.runs() == 2
    program.says('unrecognized "a"; the file contains errors', 1)
    assert program.read("a = 1") == ('unrecognized "a"; the file contains errors',)


def test_a_fault_is_asked_for_each_time(program: Program) -> None:
    program.says("contains errors", 1)
    assert program.read("a = 1") == program.read("a = 1")
    assert program.runs() == 2
    program.says("no memory", 1)
    with pytest.raises(ServerError, match="no memory"):
        program.read("a = 1")
