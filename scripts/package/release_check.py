"""Runs what CI has no time for, and writes each result into docs/internals/test-results.md.

Without names it runs the parts that have not passed on this source, so a run that was interrupted, or that had a failure,
continues with what is left. "hosts" names all parts of tests/hosts. The output of each part is kept in build/release-check.
PYTEST_ARGS, IP and PLAY narrow a part, which is then not recorded. Most parts need root, and `make services`.
"""

import argparse
import ast
import fcntl
import os
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/internals/test-results.md"
LOGS = "build/release-check"
_RUN_PART = "scripts/package/release-part.sh"
_NARROWING_VARIABLES = ("PYTEST_ARGS", "IP", "PLAY")
_NOT_SOURCE = ("docs", "*.md", "tests", "bench", "Makefile", "scripts/develop", "scripts/hosts", "scripts/package/release*")
"""A correction of the manual, a test or its tools changes nothing that users run, so the results so far still hold."""
_SOURCE = ("--", ".", *(f":!{path}" for path in _NOT_SOURCE))

# How many processors a part is given. Parts run side by side as long as the machine has enough.
EVERY_PROCESSOR = float("inf")
TIMED = 2.0
"""A part that fails if writes pause for longer than the manual says."""
WAITING = 1.0
"""Hosts often wait for boots, leases and timeouts. With much less, their agents cannot renew a lease in time."""

_HEAD = """\
<!-- made by `make release-check`; do not edit -->

# Test results

{sources}
A row is the latest run of a part of [the release check](testing.md#the-release-check). Its commit is the last that changed
more than tests and manual, and a `+` means uncommitted changes. The latest part ran on {machine}.

| part | what it covers | result | time | commit |
|---|---|---|---|---|
"""


class Part(NamedTuple):
    name: str
    covers: str
    processors: float = EVERY_PROCESSOR


class Row(NamedTuple):
    """What the page says of a part's latest run."""

    result: str = "not run"
    time: str = ""
    commit: str = ""


def list_parts(root: Path) -> list[Part]:
    """Returns all parts. Those that can share a machine follow each other."""
    return [
        Part("lowest", "the command line and the DCS clients, with the oldest libraries that are allowed"),
        Part("slow", "300 simulated histories, and the other slow tests that start no cluster"),
        Part("sweep", "each step of failovers, failsafe mode, upgrades and pairs with each disturbance, in the simulator"),
        Part("e2e", "the slow tests of real clusters, on every DCS and every kind of backup repository"),
        Part("upgrades", "major upgrades, also of the database of PostgreSQL's regression tests"),
        Part("patroni", "clusters of pgctl together with real Patroni"),
        Part("deb", "the package under systemd: installation, crash, upgrade and removal", WAITING),
        *sorted(_host_parts(root), key=lambda part: part.processors),
        Part("chaos", "ten minutes of overlapping faults of power, disks, network and DCS", TIMED),
        *(
            Part(f"minor-{each}", f"PostgreSQL {each}: logical slots, and failovers from a dark and from a killed host")
            for each in ("17.0", "17.9", "18.0")  # 17.9 has a bug in its promotion that 17.0 does not have
        ),
        *(
            Part(f"bare-{each}", f"README's two commands on a minimal Debian {each}, as root and as a user")
            for each in (12, 13)
        ),
        *_version_parts(root),
    ]


def _host_parts(root: Path) -> Iterator[Part]:
    """Yields a part for each file of tests/hosts, which its first sentence describes."""
    for file in sorted((root / "tests/hosts").glob("test_*.py")):
        name = file.stem.removeprefix("test_").replace("_", "-")
        docstring = " ".join((ast.get_docstring(ast.parse(file.read_text())) or "").split())
        sentence = re.split(r"\. |\.$|: see ", docstring)[0]
        yield Part(f"hosts-{name}", sentence, TIMED if name.startswith("rehearsal") else WAITING)


def _version_parts(root: Path) -> Iterator[Part]:
    """Yields a part for each end of a range of supported versions."""
    table = (root / "docs/reference/versions.md").read_text()
    for program, oldest, newest, covers in re.findall(r"^\| (\w+) \| ([\d.]+) \| ([\d.]+) \| (.*?) \|", table, re.MULTILINE):
        for version in dict.fromkeys((oldest, newest)):
            yield Part(f"{program.lower()}-{version}", covers, TIMED if program == "Debian" else EVERY_PROCESSOR)


def describe_result(status: int, output: str) -> str:
    """Returns the result of a part. It never says only "passed" if pytest has skipped a test."""
    counts: Counter[str] = Counter()
    for summary in re.findall(r"^=* ?(\d+ [a-z]+(?:, \d+ [a-z]+)*) in [\d.]+s", output, re.MULTILINE):
        counts.update({word.removesuffix("s"): int(number) for number, word in map(str.split, summary.split(", "))})
    failures = counts["failed"] + counts["error"]
    if status:
        result = f"**failed**: {failures} of {_show_tests(failures + counts['passed'])}" if failures else "**failed**"
    elif counts["skipped"] and not counts["passed"]:
        return f"**skipped**: {_show_tests(counts['skipped'])}"
    else:
        result = f"passed: {_show_tests(counts['passed'])}" if counts["passed"] else "passed"
    return f"{result}; **{counts['skipped']} skipped**" if counts["skipped"] else result


def _show_tests(count: int) -> str:
    return "1 test" if count == 1 else f"{count} tests"


def read_rows(page: str) -> dict[str, Row]:
    """Returns the rows of the page by the name of their part."""
    rows = re.findall(r"^\| `([\w.-]+)` \| .* \| (.*?) \| (.*?) \| (.*?) \|$", page, re.MULTILINE)
    return {name: Row(*cells) for name, *cells in rows}


def show_page(parts: Sequence[Part], rows: dict[str, Row], machine: str) -> str:
    lines = [f"| `{part.name}` | {part.covers} | {' | '.join(rows.get(part.name, Row()))} |\n" for part in parts]
    return _HEAD.format(
        sources=_describe_sources([rows.get(part.name, Row()) for part in parts]), machine=machine
    ) + "".join(lines)


def _describe_sources(rows: Sequence[Row]) -> str:
    commits = {row.commit for row in rows if row.commit}
    is_one_source = len(commits) == 1 and re.fullmatch("[0-9a-f]+", min(commits))
    sentence = (
        f"All results are of one source, {min(commits)}" if is_one_source else "The results are **not all of one source**"
    )
    return sentence + ("." if all(row.commit for row in rows) else ", and some parts have not run.")


class Check:
    """The release check of the checkout at `root`."""

    def __init__(self, root: Path, processors: int) -> None:
        self._root = root
        self._processors = processors
        self._is_narrowed = any(map(os.environ.get, _NARROWING_VARIABLES))
        self.parts = list_parts(root)
        self._installed = {part for part in _version_parts(root) if self._is_installed(part)}
        """CI and the other parts use these versions, so their parts run only if they are named."""

    def _is_installed(self, part: Part) -> bool:
        return subprocess.run([_RUN_PART, "--is-installed", part.name], cwd=self._root, check=False).returncode == 0

    def find_open_parts(self) -> list[Part]:
        """Returns the parts that have not passed on this source, without those for a version that is installed here."""
        rows = read_rows(self._read_page())
        open_parts = []
        for part in self.parts:
            row = rows.get(part.name, Row())
            if row.result.startswith("passed") and self._has_source_of(row.commit):
                say(f"{part.name} has passed already")
            elif part not in self._installed:
                open_parts.append(part)
        return open_parts

    def run(self, parts: Sequence[Part]) -> list[str]:
        """Runs the parts in their order, as many at once as there are processors for. Returns those that did not pass."""
        waiting = list(parts)
        running: dict[Future[Row], Part] = {}
        failed = []
        with ThreadPoolExecutor(len(parts) or 1) as pool:
            while waiting or running:
                while waiting and self._has_room_for(waiting[0], list(running.values())):
                    part = waiting.pop(0)
                    running[pool.submit(self._run_part, part)] = part
                for future in wait(running, return_when=FIRST_COMPLETED).done:
                    part, row = running.pop(future), future.result()
                    self._record(part, row)
                    if not row.result.startswith("passed"):
                        failed.append(part.name)
        return failed

    def _has_room_for(self, part: Part, running: Sequence[Part]) -> bool:
        return not running or sum(each.processors for each in (part, *running)) <= self._processors

    def _run_part(self, part: Part) -> Row:
        log = self._root / LOGS / f"{part.name}.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        commit = self._name_commit()
        say(f"{part.name} begins, and writes to {log.relative_to(self._root)}")
        environment = {**os.environ, "HOSTS": f"{os.environ.get('HOSTS', os.getpid())}-{self.parts.index(part)}"}
        begun = time.monotonic()
        with log.open("w") as output:
            options = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, "env": environment}
            status = subprocess.run([_RUN_PART, part.name], cwd=self._root, check=False, **options).returncode
        return Row(
            describe_result(status, log.read_text(errors="replace")), f"{(time.monotonic() - begun) / 60:.1f} min", commit
        )

    def _record(self, part: Part, row: Row) -> None:
        say(f"{part.name} {row.result.replace('*', '')}" + (f", after {row.time}" if row.time else ""))
        if self._is_narrowed:
            return
        with (self._root / _RUN_PART).open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another run in this checkout may end a part at the same time
            rows = read_rows(self._read_page()) | {part.name: row}
            new_page = self._root / f"{PAGE}.new"
            shown = [each for each in self.parts if each.name in rows or each not in self._installed]
            new_page.write_text(show_page(shown, rows, f"{self._processors} cores of {_name_processor()}"))
            new_page.replace(self._root / PAGE)

    def _read_page(self) -> str:
        return (self._root / PAGE).read_text() if (self._root / PAGE).exists() else ""

    def _name_commit(self) -> str:
        """Returns the last commit that has changed the source."""
        commit = self._git("log", "-1", "--format=%h", "--abbrev=8", *_SOURCE).stdout.strip()
        if not commit:
            return "unknown"
        return commit if self._has_source_of(commit) else f"{commit}+"

    def _has_source_of(self, commit: str) -> bool:
        """Returns whether the checkout has the source of that commit."""
        is_same = self._git("diff", "--quiet", commit or "unknown", *_SOURCE).returncode == 0
        return is_same and not self._git("ls-files", "--others", "--exclude-standard", *_SOURCE).stdout

    def _git(self, *words: str) -> subprocess.CompletedProcess[str]:
        # Under sudo the checkout belongs to somebody else.
        command = ["git", "-c", f"safe.directory={self._root}", *words]
        return subprocess.run(command, cwd=self._root, capture_output=True, text=True, check=False)


def _name_processor() -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return re.sub(r"\((R|TM)\)", "", model[1]) if model else os.uname().machine


def say(text: str) -> None:
    sys.stderr.write(f"{time.strftime('%X')} release-check: {text}\n")


def fail(message: str, hint: str) -> SystemExit:
    return SystemExit(f"error: {message}\nHINT: {hint}")


def choose(parts: Sequence[Part], names: Sequence[str]) -> list[Part]:
    """Returns the parts with these names, each once. Raises SystemExit for an unknown name."""
    chosen = []
    for name in names:
        named = [part for part in parts if part.name == name or (name == "hosts" and part.name.startswith("hosts-"))]
        if not named:
            raise fail(f'there is no part "{name}"', f"The parts are: {' '.join(part.name for part in parts)}.")
        chosen += named
    return list(dict.fromkeys(chosen))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="PART")
    names = parser.parse_args().names
    if not names and os.geteuid() != 0:
        raise fail("only root can make the hosts that some parts need", "Run it by sudo, or name parts.")
    check = Check(ROOT, len(os.sched_getaffinity(0)))
    try:
        failed = check.run(choose(check.parts, names) if names else check.find_open_parts())
    except KeyboardInterrupt:  # the parts have heard it too, and have tidied up
        raise SystemExit(130) from None
    if failed:
        raise fail(f"these parts did not pass: {' '.join(failed)}", f"Their output is in {LOGS}.")


if __name__ == "__main__":
    main()
